//! The shipped and the documented systemd units.

use std::{fs, process::Command};

use leasehold_testkit::servers::require;
use tempfile::TempDir;

use crate::kit::finish;

#[test]
#[ignore = "deep: needs systemd-analyze"]
fn the_units_are_valid_and_leave_signalling_the_command_to_leasehold() {
    let page = include_str!("../../../../../docs/scheduled-jobs.md");
    let documented = page.split("```").find_map(|it| it.strip_prefix("ini\n"));
    let folder = TempDir::new().unwrap();
    let mut verify = Command::new(require("systemd-analyze"));
    verify.args(["verify", "--man=no"]);
    for (name, unit) in [
        (
            "leasehold@.service",
            include_str!("../../../../../packaging/leasehold@.service"),
        ),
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
