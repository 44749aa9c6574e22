//! The shipped and the documented systemd units.

use std::{fs, process::Command};

use leasehold_testkit::servers::require;
use tempfile::TempDir;

use crate::kit::{Store, finish};

const PAGE: &str = include_str!("../../../../../docs/scheduled-jobs.md");
const HOURLY: &str = include_str!("../../../../../packaging/leasehold@.service");

#[test]
fn a_second_start_of_the_hourly_unit_is_skipped_and_the_documented_command_runs_the_job() {
    let store = &Store::new();
    let call = |line: &str, program: &str| {
        let (_, arguments) = line.split_once("leasehold ").unwrap();
        let arguments = arguments.replace("/etc/leasehold/report", program);
        store.ask(arguments.split_whitespace())
    };
    let start_unit = |options: &str, program: &str| {
        let line = HOURLY.lines().find(|it| it.starts_with("ExecStart="));
        let line = line.unwrap().replace("%i", "report");
        let line = line.replace("${PERIOD}", "1h").replace("$OPTIONS", options);
        call(&line, program)
    };
    assert_eq!(start_unit("", "false").code(), 1);
    assert!(PAGE.contains("`Environment=OPTIONS=-v`"));
    for (options, is_logged) in [("", false), ("-q", false), ("-v", true)] {
        let said = start_unit(options, "echo ran");
        assert_eq!((said.code(), &*said.stdout), (0, ""), "{said:?}");
        assert_eq!(
            said.stderr.contains("already started"),
            is_logged,
            "{said:?}"
        );
    }
    let by_hand = PAGE
        .lines()
        .find(|it| it.starts_with("$ sudo LEASEHOLD_URL="));
    assert_eq!(call(by_hand.unwrap(), "echo ran").stdout, "ran\n");
}

#[test]
#[ignore = "needs systemd-analyze"]
fn the_units_are_valid_and_leave_signalling_the_command_to_leasehold() {
    let documented = PAGE.split("```").find_map(|it| it.strip_prefix("ini\n"));
    let folder = TempDir::new().unwrap();
    let mut verify = Command::new(require("systemd-analyze"));
    verify.args(["verify", "--man=no"]);
    for (name, unit) in [
        ("leasehold@.service", HOURLY),
        (
            "leasehold@.timer",
            include_str!("../../../../../packaging/leasehold@.timer"),
        ),
        (
            "leasehold-crontab@.service",
            include_str!("../../../../../packaging/leasehold-crontab@.service"),
        ),
        ("report.service", documented.unwrap()),
    ] {
        assert_eq!(
            unit.contains("\nKillMode=mixed\n"),
            name.ends_with(".service"),
            "{name}"
        );
        let unit = unit.replace("/usr/bin/leasehold", env!("CARGO_BIN_EXE_leasehold"));
        fs::write(folder.path().join(name), unit).unwrap();
        verify.arg(folder.path().join(name.replace('@', "@report")));
    }
    // An invalid setting is only a warning. Those about the host's own units do not count.
    let said = finish(&mut verify);
    assert_eq!(said.code(), 0, "{said:?}");
    assert!(
        !said.stderr.contains("leasehold@")
            && !said.stderr.contains("crontab@")
            && !said.stderr.contains("report."),
        "{said:?}"
    );
}
