//! CLI processes, each with the boot id and host name of a new machine, as pods and CI jobs have.

use std::{
    env, fmt,
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    thread::sleep,
};

use serde_json::Value;
use tempfile::TempDir;

use super::{
    history::{Hold, Incident, now, parse_uptime},
    shared::{LIMIT, Role, Shared, TICK, Worker},
};

const BOOT: &str =
    r#"mount -n --bind boot_id /proc/sys/kernel/random/boot_id && hostname "$0" && exec "$@""#;

/// Prints heartbeats until the file `stop` exists.
const JOB: &str = r#"
beat() { read now _ </proc/uptime; echo "$LEASEHOLD_FENCING_TOKEN $now"; }
beat
while sleep 0.1; beat; [ ! -e stop ]; do :; done
: >finished"#;

/// The findings of `leasehold doctor`.
pub(crate) struct Report(Vec<Value>);

impl Report {
    /// The distinct risks and dangers, sorted. Latency is left out: it depends on the machine.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let text = |it: &Value, field| it[field].as_str().unwrap().to_owned();
        let mut warnings: Vec<String> = (self.0.iter())
            .filter(|it| it["verdict"] == "risk" || it["verdict"] == "danger")
            .filter(|it| it["topic"] != "speed")
            .map(|it| format!("{}: {}", text(it, "verdict"), text(it, "topic")))
            .collect();
        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// What the first finding about `topic` observed.
    pub(crate) fn seen(&self, topic: &str) -> &str {
        let finding = self.0.iter().find(|it| it["topic"] == topic);
        let finding = finding.unwrap_or_else(|| panic!("no {topic:?} in {self:?}"));
        finding["seen"].as_str().unwrap()
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |it: &Value| write!(f, "\n  {} {} {}", it["verdict"], it["topic"], it["seen"]);
        self.0.iter().try_for_each(line)
    }
}

/// Runs `leasehold doctor`, and repeats a run whose findings may come from its 5 s timeouts.
pub(crate) fn doctor(url: &str) -> Report {
    let has_failed = |it: &Value| it["verdict"] == "danger" || it["topic"] == "store";
    let end = now() + LIMIT;
    loop {
        let (begun, report) = (now(), doctor_once(url));
        if (now() - begun).as_secs() < 5 || !report.0.iter().any(has_failed) || now() > end {
            return report;
        }
    }
}

fn doctor_once(url: &str) -> Report {
    let (mut command, _home) = on_new_machine(url);
    let output = command.args(["doctor", "--json"]).output().unwrap();
    let json: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let findings = json["findings"].as_array();
    Report(findings.unwrap_or_else(|| panic!("{output:?}")).clone())
}

pub(super) fn work(shared: &Shared, worker: Worker, url: &str) {
    while !shared.is_stopping() {
        if shared.is_active(worker) {
            attempt(shared, worker, url);
        }
        sleep(shared.pause);
    }
}

fn attempt(shared: &Shared, worker: Worker, url: &str) {
    let (mut command, home) = on_new_machine(url);
    let path = |name| home.path().join(name);
    let wait = match worker.role {
        Role::Prober => "--no-wait".into(),
        _ => format!("--wait={}ms", shared.wait().as_millis()),
    };
    let ttl = format!("--ttl={}ms", shared.ttl.as_millis());
    command.args(["run", worker.lock, &ttl, &wait, "--", "sh", "-c", JOB]);
    command.stdout(File::create(path("beats")).unwrap());
    command.stderr(File::create(path("stderr")).unwrap());
    let requested = now();
    let mut child = command.spawn().unwrap();
    let status = loop {
        if worker.role != Role::Holder || shared.is_stopping() {
            File::create(path("stop")).unwrap();
        }
        if shared.aborted.load(Ordering::Relaxed) {
            child.kill().unwrap();
        }
        let status = child.try_wait().unwrap();
        let beats = fs::read_to_string(path("beats")).unwrap();
        let lines = beats.split_inclusive('\n');
        let mut beats = lines.filter_map(|it| it.strip_suffix('\n')?.split_once(' '));
        if let Some((token, first)) = beats.next() {
            shared.history().record(Hold {
                worker: worker.name,
                lock: worker.lock,
                token: token.parse().unwrap(),
                requested,
                first: parse_uptime(first),
                last: parse_uptime(beats.next_back().map_or(first, |it| it.1)),
            });
        }
        match status {
            Some(status) => break status,
            None => sleep(TICK),
        }
    };
    let stderr = fs::read_to_string(path("stderr")).unwrap();
    let incident = match status.code() {
        _ if stderr.contains("panicked") => Incident::Bug,
        Some(0) if path("finished").exists() => return,
        Some(122) => Incident::Error,
        Some(123) => Incident::Loss,
        Some(124) => return,
        _ => Incident::Bug,
    };
    shared.report(worker, incident, &format!("{status}: {stderr}"));
}

/// The CLI under test. Every row must get it here, so that `LEASEHOLD_CLI` applies to all.
pub(crate) fn program() -> PathBuf {
    match env::var_os("LEASEHOLD_CLI") {
        Some(path) => fs::canonicalize(path).expect("LEASEHOLD_CLI names a file"),
        None => env!("CARGO_BIN_EXE_leasehold").into(),
    }
}

/// The CLI in namespaces of its own, and its working directory.
pub(crate) fn on_new_machine(url: &str) -> (Command, TempDir) {
    static MACHINES: AtomicU64 = AtomicU64::new(0);
    let machine = MACHINES.fetch_add(1, Ordering::Relaxed);
    let home = TempDir::new().unwrap();
    let boot_id = format!("00000000-0000-4000-8000-{machine:012x}\n");
    fs::write(home.path().join("boot_id"), boot_id).unwrap();
    let mut command = leasehold_testkit::platform::unshare("--mount --uts");
    command
        .args(["sh", "-c", BOOT])
        .arg(format!("machine-{machine}"))
        .arg(program())
        .env_clear()
        .env("PATH", env::var_os("PATH").unwrap_or_default())
        .env("LEASEHOLD_URL", url)
        .current_dir(home.path())
        .stdin(Stdio::null());
    (command, home)
}

/// The CLI of the previous release, with its working directory.
pub(crate) fn previous(url: &str) -> (Command, TempDir) {
    let mut command = Command::new(leasehold_testkit::servers::previous_cli());
    let home = tempfile::tempdir().unwrap();
    (command.env_clear().env("LEASEHOLD_URL", url)).current_dir(&home);
    command.env("PATH", env::var_os("PATH").unwrap());
    (command, home)
}
