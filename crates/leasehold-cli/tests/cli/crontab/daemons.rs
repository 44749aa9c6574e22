//! Which processes of a line outlive its lock.

use leasehold_testkit::platform::{IS_POSIX, require_root, require_that};
use nix::sys::signal::Signal;

use super::{ask, command, job, write};
use crate::kit::{Marker, Running, Store, wait_until};

/// Whether the process that `line` leaves behind as `WORK` keeps the job's lock.
fn keeps_lock(options: &str, line: &str) -> bool {
    require_that(!IS_POSIX, "the Linux implementation");
    let (store, work) = (&Store::new(), Marker::new());
    let line = line.replace("WORK", &format!("sleep {} >&- 2>&-", work.text()));
    write(store, &job(&format!("a{options}"), "@daily", &line));
    let mut runner = Running::start(&mut command(store, "crontab run --now a"));
    wait_until("it ends or waits", || {
        runner.has_ended() || runner.stderr().contains("holding the lock")
    });
    work.wait_alive(1);
    let is_held = store.is_held("a");
    work.kill();
    runner.end();
    is_held
}

#[test]
fn a_line_that_times_out_or_is_killed_keeps_its_lock_until_its_work_has_ended() {
    for (options, ending, expected) in [
        ("", "timeout 0.1 sleep 60", true),
        ("", "timeout --preserve-status 0.1 sleep 60; exit", true),
        ("", "kill -KILL $$", true),
        ("", "true", false),
        ("", "exit 3", false),
        ("", "exit 255", false),
        (" --leave-daemons", "timeout 0.1 sleep 60", false),
    ] {
        let line = format!("setsid --fork WORK; {ending}");
        assert_eq!(keeps_lock(options, &line), expected, "{options} {ending}");
    }
}

#[test]
#[ignore = "needs root"]
fn work_under_timeout_and_su_keeps_its_lines_lock() {
    require_root();
    assert!(keeps_lock(
        "",
        "timeout 3 su nobody -s /bin/sh -c 'WORK; true'"
    ));
}

#[test]
fn a_line_that_the_runner_terminates_leaves_its_earlier_daemon() {
    require_that(!IS_POSIX, "the Linux implementation");
    let (store, daemon) = (&Store::new(), Marker::new());
    let line = format!(
        "setsid --fork sleep {} >&- 2>&-; {}",
        daemon.text(),
        store.script()
    );
    write(store, &job("a", "@daily", &line));
    let runner = Running::start(&mut command(store, "crontab run --now a"));
    daemon.wait_alive(1);
    store.wait_begun();
    runner.signal(Signal::SIGTERM);
    assert_eq!((runner.end().code(), daemon.alive()), (143, 1));
}

#[test]
fn the_advice_for_a_final_ampersand_gives_a_job_that_ends() {
    let store = &Store::new();
    let watchdog = |launcher: &str| format!("test -e alive || {launcher} WORK");
    write(store, &job("a", "@daily", &(watchdog("") + " &")));
    let said = ask(store, "crontab check");
    let (_, advice) = said.stderr.split_once("start a daemon with ").unwrap();
    let line = watchdog(advice.split_once(" instead").unwrap().0);
    write(store, &job("a", "@daily", &line));
    assert_eq!(ask(store, "crontab check").code(), 0);
    assert!(!keeps_lock("", &line));
}
