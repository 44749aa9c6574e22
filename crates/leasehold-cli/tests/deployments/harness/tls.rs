//! A table of TLS settings, each tried with Leasehold and with the vendor's client.
//!
//! Both must connect or both must refuse, unless the case gives the reason for a difference.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use super::{cli::on_new_machine, history::now, shared::LIMIT};

/// The CLI's exit code for an outage.
const UNAVAILABLE: i32 = 122;

/// What Leasehold does in a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Connects,
    /// It fails with this text in its message, and does not report an outage.
    Refused(&'static str),
}

/// One row of the table.
#[must_use]
pub(crate) struct Case {
    pub(crate) url: String,
    /// For a vendor's client that takes no URL.
    pub(crate) vendor_args: Vec<String>,
    name: &'static str,
    outcome: Outcome,
    variables: Vec<(&'static str, PathBuf)>,
    home_files: Vec<(&'static str, PathBuf)>,
    warning: Option<&'static str>,
    difference: Option<&'static str>,
}

impl Case {
    pub(crate) fn new(name: &'static str, url: impl Into<String>, outcome: Outcome) -> Self {
        Self {
            url: url.into(),
            vendor_args: Vec::new(),
            name,
            outcome,
            variables: Vec::new(),
            home_files: Vec::new(),
            warning: None,
            difference: None,
        }
    }

    /// An environment variable for both clients.
    pub(crate) fn env(mut self, name: &'static str, value: impl AsRef<Path>) -> Self {
        self.variables.push((name, value.as_ref().into()));
        self
    }

    /// A private copy of `source` at `path` in the home directory of both clients.
    pub(crate) fn home_file(mut self, path: &'static str, source: impl AsRef<Path>) -> Self {
        self.home_files.push((path, source.as_ref().into()));
        self
    }

    pub(crate) fn vendor_args(mut self, args: impl IntoIterator<Item: Into<String>>) -> Self {
        self.vendor_args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Leasehold prints a warning with this text.
    pub(crate) const fn warns(mut self, text: &'static str) -> Self {
        self.warning = Some(text);
        self
    }

    /// The vendor's client does the opposite, and Leasehold differs for this reason.
    pub(crate) const fn differs(mut self, reason: &'static str) -> Self {
        self.difference = Some(reason);
        self
    }

    fn output(&self, command: &mut Command, home: &Path) -> Output {
        for (path, source) in &self.home_files {
            let path = home.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::copy(source, &path).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
        }
        command.env("HOME", home).envs(self.variables.clone());
        command.stdin(Stdio::null()).output().unwrap()
    }

    /// Repeats a run that timed out on a busy machine.
    fn leasehold(&self, lock: &str) -> Output {
        let end = now() + LIMIT;
        loop {
            let (mut command, home) = on_new_machine(&self.url);
            command.args(["run", "-v", lock, "--no-wait", "--", "true"]);
            let output = self.output(&mut command, home.path());
            if !String::from_utf8_lossy(&output.stderr).contains("timed out") || now() > end {
                return output;
            }
        }
    }

    fn vendor(&self, template: &Command) -> Output {
        let home = tempfile::tempdir().unwrap();
        let mut command = Command::new(template.get_program());
        let variables = template.get_envs();
        command
            .args(template.get_args())
            .env_clear()
            .env("PATH", env::var_os("PATH").unwrap_or_default())
            .envs(variables.filter_map(|(name, value)| Some((name, value?))));
        self.output(&mut command, home.path())
    }

    fn mismatches(&self, lock: &str, vendor: &Command) -> Vec<String> {
        let Self { name, outcome, .. } = self;
        let mut mismatches = Vec::new();
        let ours = self.leasehold(lock);
        let (status, stderr) = (ours.status, String::from_utf8_lossy(&ours.stderr));
        let is_expected = match outcome {
            Outcome::Connects => status.success(),
            Outcome::Refused(text) => {
                !status.success() && status.code() != Some(UNAVAILABLE) && stderr.contains(text)
            }
        };
        if !is_expected {
            mismatches.push(format!("{name}: not {outcome:?}: {status}: {stderr}"));
        }
        if let Some(text) = self.warning.filter(|text| !stderr.contains(text)) {
            mismatches.push(format!("{name}: no warning {text:?}: {stderr}"));
        }
        let theirs = self.vendor(vendor);
        let agrees = theirs.status.success() == (*outcome == Outcome::Connects);
        match self.difference {
            None if !agrees => mismatches.push(format!("{name}: the vendor differs: {theirs:?}")),
            Some(reason) if agrees => {
                mismatches.push(format!("{name}: no difference ({reason}): {theirs:?}"));
            }
            _ => {}
        }
        mismatches
    }
}

/// The cases, and how to run the vendor's client for one. It exits with 0 if it has connected.
#[must_use]
pub(crate) struct Table<V> {
    vendor: V,
    cases: Vec<Case>,
}

impl<V: Fn(&Case) -> Command> Table<V> {
    pub(crate) const fn new(vendor: V) -> Self {
        let cases = Vec::new();
        Self { vendor, cases }
    }

    pub(crate) fn case(mut self, case: Case) -> Self {
        self.cases.push(case);
        self
    }

    /// Runs all cases, and fails with all mismatches.
    pub(crate) fn run(self) {
        let check = |(at, case): (usize, &Case)| {
            case.mismatches(&format!("tls-{at}"), &(self.vendor)(case))
        };
        let mismatches: Vec<String> = self.cases.iter().enumerate().flat_map(check).collect();
        assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    }
}
