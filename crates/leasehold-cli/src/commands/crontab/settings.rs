//! Which store a crontab uses. Options, the environment and the file must agree on it.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    io,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    process::Command,
    time::Duration,
};

use leasehold::{
    Client, Ttl,
    backend::{Cause, PREFIX_IS_EMPTY, store_of},
};
use nix::unistd::{User, geteuid};

use super::file::Crontab;
use crate::{
    cli::{Global, Internal},
    env,
    exit::Problem,
    os,
    output::{Format, escape},
    store,
};

/// The longest default TTL of any store.
pub(super) const BUCKET_TTL: Duration = Duration::from_secs(60);

/// The `LEASEHOLD_*` variables of a crontab.
pub(super) struct Settings {
    /// Those that the runner's child processes get.
    variables: BTreeMap<OsString, OsString>,
    /// The command to run for each failure. No child gets it, because it may contain a secret.
    pub(super) on_failure: Option<OsString>,
    /// The URL needs a password, and no option gives one.
    lacks_password: bool,
}

impl Settings {
    pub(super) fn of(crontab: &Crontab, global: &Global) -> Result<Self, Problem> {
        let options = [
            (env::URL, "--url", &global.url),
            (env::PREFIX, "--prefix", &global.prefix),
        ];
        let options = options.into_iter().filter_map(|(name, option, value)| {
            Some((name.into(), value.as_ref()?.into(), option.to_owned()))
        });
        let lines = (crontab.settings.iter()).map(|it| {
            (
                it.name.clone(),
                it.value.clone(),
                format!("line {}", it.line),
            )
        });
        let mut settings = BTreeMap::<OsString, (OsString, String)>::new();
        for (name, value, source) in options.chain(lines) {
            let inherited = env::get(&name).map(|it| (it, "the environment".to_owned()));
            if let Some((other, earlier)) = settings.get(&name).or(inherited.as_ref())
                && *other != value
            {
                let name = escape(&name.to_string_lossy());
                let message = format!("{earlier} and {source} disagree about {name}");
                return Err(Problem::usage(message).hint("set it in one place only"));
            }
            settings.insert(name, (value, source));
        }
        for (line, hidden) in &crontab.hidden_settings {
            let given = settings
                .get(OsStr::new(&hidden.name))
                .map(|it| it.0.clone());
            let effective = given.or_else(|| env::get(&hidden.name));
            if !hidden.repeats(effective.unwrap_or_default().as_bytes()) {
                let mut problem = hidden.problem.clone();
                problem.message = format!("line {line}: {problem}");
                return Err(problem);
            }
        }
        let mut variables =
            BTreeMap::from_iter(settings.into_iter().map(|(name, it)| (name, it.0)));
        let on_failure = variables.remove(OsStr::new(env::ON_FAILURE));
        let on_failure = on_failure.or_else(|| env::get(env::ON_FAILURE));
        let mut settings = Self {
            variables,
            on_failure: on_failure.filter(|it| !it.is_empty()),
            lacks_password: false,
        };
        // `--prefix ''` is explicit.
        if let Some(prefix) = settings.get(env::PREFIX)
            && global.prefix.as_deref() != Some("")
        {
            env::check_prefix(&prefix)?;
        }
        if let Some(url) = settings.get(env::URL) {
            store::check_url(&url)?;
            settings.lacks_password = needs_password(&url)?
                && global.password_file.is_none()
                && global.password_command.is_none();
            if let store @ ("redlock" | "redlocks" | "zookeeper" | "zookeepers") = &*store_of(&url)
            {
                let message = format!("a {store}: store does not support scheduled jobs");
                return Err(Problem::usage(message)
                    .hint("use another store, such as Redis, PostgreSQL or etcd"));
            }
        }
        Ok(settings)
    }

    /// Refuses the implicit local store, with which every host would run every job.
    pub(super) fn require_store(&self) -> Result<(), Problem> {
        self.get(env::URL).map(drop).ok_or_else(|| {
            Problem::usage("no store is given").hint(
                "put a line such as LEASEHOLD_URL=redis://locks.internal into the file, or set it \
                 in the environment; for a single host, use LEASEHOLD_URL=file:",
            )
        })
    }

    /// Refuses a URL with which no job could log in.
    pub(super) fn require_password(&self) -> Result<(), Problem> {
        if !self.lacks_password {
            return Ok(());
        }
        Err(
            Problem::usage("the store's URL has a user, but no password is given")
                .hint("add --password-file PATH or --password-command COMMAND"),
        )
    }

    /// Refuses another user than the one that the file names.
    pub(super) fn require_user(&self) -> Result<(), Problem> {
        let Some(name) = self.get(env::USER) else {
            return Ok(());
        };
        if User::from_name(&name).is_ok_and(|it| it.is_some_and(|it| it.uid == geteuid())) {
            return Ok(());
        }
        let message = format!("the crontab is for the user {}", escape(&name));
        Err(Problem::usage(message).hint(format!("run it as that user, or change {}", env::USER)))
    }

    pub(super) fn has_store_of(&self, other: &Self) -> bool {
        self.variables == other.variables
    }

    /// The least TTL that the store gives a job by default.
    pub(super) fn default_ttl(&self) -> Duration {
        match &*self.store() {
            "s3" | "gs" | "az" => BUCKET_TTL,
            _ => Ttl::DEFAULT.get(),
        }
    }

    pub(super) fn is_sql(&self) -> bool {
        matches!(
            &*self.store(),
            "postgres" | "postgresql" | "mysql" | "mariadb"
        )
    }

    /// Whether this process has them in its own environment.
    pub(super) fn are_inherited(&self) -> bool {
        self.variables.keys().all(|it| env::get(it).is_some())
    }

    /// This program, with the settings.
    pub(super) fn program(&self) -> io::Result<Command> {
        let mut command = Command::new(os::program()?);
        command.arg0("leasehold").envs(&self.variables);
        // Only `--prefix ''` leaves it empty. The commands' own calls would take that for a slip.
        if self.get(env::PREFIX).is_some_and(|it| it.is_empty()) {
            command.env(PREFIX_IS_EMPTY, "1");
        }
        Ok(command)
    }

    /// A child process of the runner, with the settings and the global options.
    pub(super) fn child(
        &self,
        subcommand: &str,
        global: &Global,
        format: Format,
    ) -> io::Result<Command> {
        let mut command = self.program()?;
        command.args([
            Internal::ARGUMENT,
            subcommand,
            "--log-format",
            format.word(),
        ]);
        for (option, timeout) in [
            ("connect", global.connect_timeout),
            ("call", global.call_timeout),
        ] {
            command.arg(format!("--{option}-timeout={}ms", timeout.as_millis()));
        }
        command.args(global.prefix.iter().map(|it| format!("--prefix={it}")));
        if let Some(path) = &global.password_file {
            command.arg("--password-file").arg(path);
        }
        if let Some(script) = &global.password_command {
            command.arg("--password-command").arg(script);
        }
        command.args(global.quiet.then_some("-q"));
        command.args((0..global.verbose).map(|_| "-v"));
        // Ctrl-C must reach only the runner.
        command.process_group(0);
        Ok(command)
    }

    fn store(&self) -> String {
        store_of(&self.get(env::URL).unwrap_or_default())
    }

    fn get(&self, name: &str) -> Option<String> {
        let value = self.variables.get(&OsString::from(name)).cloned();
        Some(value.or_else(|| env::get(name))?.to_string_lossy().into())
    }
}

/// Validates `url`, and says whether it is valid only with a password from elsewhere.
fn needs_password(url: &str) -> Result<bool, Problem> {
    // The calls apply the prefix and the token base, and this client takes no lock.
    match Client::builder().variables(|_| None).connect_lazy(url) {
        Ok(_) => Ok(false),
        Err(error) if error.is_caused_by(Cause::MissingPassword) => Ok(true),
        Err(error) => Err(error.into()),
    }
}
