//! The exit status, the record and the next call, for each way that a command ends.

use std::{fs, os::unix::fs::PermissionsExt};

use nix::sys::signal::Signal;

use super::{cron::Daily, record};
use crate::kit::Store;

/// Each with its exit status, and the summary of its record.
const ENDINGS: [(&str, i32, &str); 8] = [
    ("success", 0, "succeeded"),
    ("failure", 3, "failed (status 3)"),
    ("shell's 127", 127, "failed (status 127)"),
    ("signal", 143, "terminated"),
    ("signal, then 0", 0, "terminated"),
    ("max hold", 123, "terminated"),
    ("no program", 127, "failed to start (status 127)"),
    ("no interpreter", 127, "failed (status 127)"),
];

/// Checks each ending, and returns those after which the next call runs the job.
fn repeated_endings(options: &[&str]) -> Vec<&'static str> {
    let mut repeated = Vec::new();
    for (ending, status, summary) in ENDINGS {
        let store = &Store::new();
        let start = |rest: &[&str]| store.start([&["run", "job"], options, rest].concat());
        let program = store.path().join("program");
        if ending == "no interpreter" {
            fs::write(&program, "#!/missing/interpreter\n").unwrap();
            fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let run = match ending {
            "success" => start(&["-c", "true"]),
            "failure" => start(&["-c", "exit 3"]),
            "shell's 127" => start(&["-c", "true; /missing/program"]),
            "signal" => start(&["-c", &store.script()]),
            "signal, then 0" => start(&["-c", &format!("trap 'exit 0' TERM; {}", store.script())]),
            "max hold" => start(&["--max-hold", "100ms", "-c", "exec sleep 300"]),
            _ => start(&["--", program.to_str().unwrap()]),
        };
        if ending.starts_with("signal") {
            store.wait_begun();
            run.signal(Signal::SIGTERM);
        }
        let said = run.end();
        assert_eq!(said.code(), status, "{ending}: {said:?}");
        assert_eq!(record(store)["summary"], summary, "{ending}");
        let next = start(&["-c", "echo ran"]).end();
        assert_eq!((next.code(), &*next.stderr), (0, ""), "{ending}");
        repeated.extend((next.stdout == "ran\n").then_some(ending));
    }
    repeated
}

fn on_each_timing(options: &[&str], repeated: &[&str]) {
    let daily = Daily::minutes_ago(1).expression;
    for timing in [
        &["--cron", &daily, "--timezone=UTC"][..],
        &["--once-per=1d"],
        &["--once-per=1d", "--unaligned"],
    ] {
        let options = [timing, options].concat();
        assert_eq!(repeated_endings(&options), repeated, "{timing:?}");
    }
}

#[test]
fn only_a_command_that_never_started_is_left_to_the_next_call() {
    on_each_timing(&[], &["no program", "no interpreter"]);
}

#[test]
fn with_retries_only_status_0_uses_up_the_occurrence() {
    let failures = ENDINGS.iter().filter(|it| it.1 != 0).map(|it| it.0);
    on_each_timing(&["--retry-failed"], &Vec::from_iter(failures));
}

#[test]
fn an_overlapping_run_that_has_started_is_never_repeated() {
    let daily = Daily::minutes_ago(1).expression;
    let options = ["--cron", &daily, "--timezone=UTC", "--allow-overlap"];
    let repeated = repeated_endings(&options);
    assert_eq!(repeated, ["no program", "no interpreter"]);
}
