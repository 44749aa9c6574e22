//! How an operator hears of a failure: the mail of `--once`, and `LEASEHOLD_ON_FAILURE`.

use std::fs;

use leasehold_testkit::platform::require_linux;
use nix::sys::signal::Signal;

use super::{ask, command, due_now, job, write};
use crate::kit::{Marker, Running, Store, wait_until};

const HOOK: &str = "LEASEHOLD_ON_FAILURE=cat > $LEASEHOLD_NAME.input; \
                    echo $LEASEHOLD_NAME $LEASEHOLD_STATUS $A $LEASEHOLD_OCCURRENCE >> told; echo sent\n";

#[test]
fn the_mail_names_a_job_that_fails_without_output_or_dies_of_its_own_alarm() {
    let (store, due) = (&Store::new(), &due_now());
    let lines = [
        ("silent", "false"),
        ("alarm", "kill -ALRM $$"),
        ("fine", "true"),
    ];
    write(store, &lines.map(|it| job(it.0, due, it.1)).concat());
    let said = ask(store, "crontab run --once");
    let mut mail = Vec::from_iter(said.stderr.lines());
    mail.sort_unstable();
    let expected = [
        "error: alarm: failed (status 142, SIGALRM)",
        "error: silent: failed (status 1)",
    ];
    assert_eq!((said.code(), &*mail), (1, &expected[..]));
}

#[test]
fn the_hook_is_told_of_each_failure_with_the_end_of_its_output() {
    for mode in ["crontab run", "crontab run --once"] {
        let (store, due) = (&Store::new(), &due_now());
        store.ask("acquire disk --ttl 1h".split(' '));
        let lines = [
            format!("{HOOK}A=b\n"),
            job(
                "fails",
                due,
                "echo $LEASEHOLD_OCCURRENCE > at; seq 5000; printf end; exit 3",
            ),
            job("gives-up --also disk --wait 0s", due, "true"),
            job("skips --also disk --skip-if-busy", due, "true"),
            job("succeeds", due, "echo fine >&2"),
        ];
        write(store, &lines.concat());
        let runner = Running::start(&mut command(store, mode));
        wait_until("both are told", || {
            runner.stdout().matches("sent\n").count() == 2
        });
        if !mode.ends_with("--once") {
            assert!(runner.stdout().contains("gives-up: sent\n"));
            runner.signal(Signal::SIGTERM);
        }
        let said = runner.end();
        assert!(said.stdout.contains("1\n") && said.stderr.contains("fails: failed (status 3)"));
        let read = |name: &str| fs::read_to_string(store.path().join(name)).unwrap();
        let (told, at) = (read("told"), read("at"));
        let mut told = Vec::from_iter(told.split_inclusive('\n'));
        told.sort_unstable();
        assert_eq!(
            told,
            [format!("fails 3 b {at}"), format!("gives-up 124 b {at}")]
        );
        let input = read("fails.input");
        assert!(
            input.len() == 4096 && input.ends_with("4999\n5000\nend"),
            "{input}"
        );
        assert!(read("gives-up.input").contains("is blocked by"));
    }
}

#[test]
fn with_a_hook_a_background_process_still_reaches_the_mail_after_the_runners_end() {
    let store = &Store::new();
    let script = format!("({}; echo out; echo err >&2) &", store.script());
    write(
        store,
        &(HOOK.to_owned() + &job("a --allow-overlap", &due_now(), &script)),
    );
    let mut runner = Running::start(&mut command(store, "crontab run --once"));
    wait_until("the runner has ended", || runner.has_ended());
    store.let_end();
    let said = runner.end();
    assert_eq!(
        (said.code(), &*said.stdout, &*said.stderr),
        (0, "out\n", "err\n")
    );
}

/// Starts a runner whose hook hangs, and returns when another job has run beside that.
fn start_hanging_hook(store: &Store, hook: &Marker) -> Running {
    require_linux();
    let (due, lease) = (
        &due_now(),
        store.ask("acquire disk --ttl 1h".split(' ')).stdout,
    );
    let lines = [
        format!("LEASEHOLD_ON_FAILURE={}\n", hook.script("").trim()),
        job("fails", due, "false"),
        job("next --also disk", due, "echo ran"),
    ];
    write(store, &lines.concat());
    let runner = Running::start(&mut command(store, "crontab run"));
    hook.wait_alive(2);
    store.ask(["release", lease.trim()]);
    wait_until("the next has run", || {
        runner.stderr().contains("next: succeeded")
    });
    runner.signal(Signal::SIGTERM);
    wait_until("it stops", || runner.stderr().contains("stopping when"));
    assert_eq!(hook.alive(), 2);
    runner
}

#[test]
fn a_hook_that_hangs_delays_no_job_and_ends_with_the_second_signal() {
    let (store, hook) = (&Store::new(), Marker::new());
    let runner = start_hanging_hook(store, &hook);
    runner.signal(Signal::SIGTERM);
    let said = runner.end();
    assert!(
        said.stderr
            .contains("fails: LEASEHOLD_ON_FAILURE failed (status 143)"),
        "{said:?}"
    );
    hook.wait_alive(0);
}

#[test]
#[ignore = "slow"]
fn a_hook_that_hangs_is_killed_after_a_minute() {
    let (store, hook) = (&Store::new(), Marker::new());
    let runner = start_hanging_hook(store, &hook);
    // The kit waits for a minute at most.
    std::thread::sleep(std::time::Duration::from_secs(30));
    assert_eq!(hook.alive(), 2);
    let said = runner.end();
    assert!(
        said.stderr
            .contains("LEASEHOLD_ON_FAILURE was killed after 1 m"),
        "{said:?}"
    );
    hook.wait_alive(0);
}
