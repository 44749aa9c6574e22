//! What becomes of a blocked occurrence when the runner restarts, and who reports its loss.

use std::{fs, thread, time::Duration};

use leasehold_testkit::servers::RedisServer;
use nix::sys::signal::Signal;

use super::{ask, command, daily, due_now, job, late::add_history, seconds, without_times, write};
use crate::kit::{Running, Said, Store, wait_until};

const HOOK: &str = "LEASEHOLD_ON_FAILURE=echo $LEASEHOLD_NAME $LEASEHOLD_STATUS >> reports\n";

fn start(store: &Store, calls: usize) -> Running {
    let runner = Running::start(&mut command(store, "crontab run -v"));
    wait_until("the calls have begun", || {
        runner.stderr().matches("using ").count() >= calls
    });
    runner
}

fn stop(runner: Running) -> Said {
    runner.signal(Signal::SIGTERM);
    let said = runner.end();
    assert_eq!(said.code(), 0, "{said:?}");
    said
}

fn reports(store: &Store) -> String {
    fs::read_to_string(store.path().join("reports")).unwrap_or_default()
}

#[test]
fn a_stop_logs_each_waiting_or_queued_call_and_runs_no_hook() {
    let store = &Store::new();
    store.ask("acquire disk --ttl 1h".split(' '));
    let due = due_now();
    let lines = (0..20).map(|it| job(&format!("job-{it} --also disk"), &due, "true"));
    write(store, &(HOOK.to_owned() + &lines.collect::<String>()));
    let said = stop(start(store, 1));
    let cancelled = said.stderr.matches(": cancelled before its start").count();
    assert_eq!((cancelled, &*reports(store)), (20, ""), "{said:?}");
}

#[test]
fn under_cron_a_stop_logs_its_cancelled_calls_only_when_verbose() {
    let store = &Store::new();
    store.ask("acquire disk --ttl 1h".split(' '));
    write(store, &job("job --also disk", &due_now(), "true"));
    let runner = Running::start(&mut command(store, "crontab run --once -v"));
    wait_until("the call has begun", || runner.stderr().contains("using "));
    let log = stop(runner).stderr;
    assert!(log.contains("job: cancelled before its start"), "{log}");
    assert!(log.lines().all(|it| it.starts_with("info: ")), "{log}");
}

#[test]
fn a_late_call_that_waits_gives_up_and_reports_when_the_record_is_gone() {
    let server = &RedisServer::start();
    let (store, schedule) = (&Store::at(&server.url()), &daily(seconds() / 60 - 2));
    add_history(server, store, "job", schedule);
    store.ask("acquire disk --ttl 1h".split(' '));
    let line = job("job --also disk", schedule, "true");
    write(store, &(HOOK.to_owned() + &line));
    let runner = start(store, 1);
    store.ask("release --force leasehold-job.job --all --yes".split(' '));
    wait_until("the host reports", || reports(store) == "job 124\n");
    let log = stop(runner).stderr;
    assert!(log.contains("the job's record is gone"), "{log}");
    for useless in ["a late start may follow", "--skip-if-busy"] {
        assert!(!log.contains(useless), "{log}");
    }
}

#[test]
#[ignore = "slow"]
fn after_a_restart_each_host_reports_a_lost_occurrence_but_none_that_was_run_or_skipped() {
    let server = &RedisServer::start();
    let store = &Store::at(&server.url());
    let minute = seconds() / 60 - 2;
    let schedule = &daily(minute);
    for name in ["lost", "freed", "skipped"] {
        add_history(server, store, name, schedule);
    }
    store.ask("acquire disk --ttl 1h".split(' '));
    let lease = store.ask("acquire tape --ttl 1h".split(' ')).stdout;
    let deadline = seconds() - minute * 60 + 45;
    let lines = [
        "lost --also disk --wait 1s",
        "freed --also tape",
        "skipped --also disk --skip-if-busy --wait 1h",
    ];
    let lines = lines.map(|it| {
        job(
            &format!("{it} --deadline {deadline}s"),
            schedule,
            "echo ran",
        )
    });
    write(store, &(HOOK.to_owned() + &lines.concat()));
    stop(start(store, 3));
    let hosts = [start(store, 2), start(store, 2)];
    let cron = ask(store, "crontab run --once");
    assert_eq!((cron.code(), &*cron.stderr, &*reports(store)), (0, "", ""));

    store.ask(["release", lease.trim()]);
    wait_until("both hosts report", || reports(store).lines().count() >= 2);
    let [first, second] = hosts.map(stop);
    assert_eq!(reports(store), "lost 124\nlost 124\n");
    assert_eq!(
        without_times(&(first.stdout + &second.stdout)),
        "freed: ran\n"
    );
    assert!(first.stderr.contains("lost: not started (status 124)"));
}

#[test]
#[ignore = "slow"]
fn without_a_restart_a_lost_occurrence_is_reported_once() {
    let server = &RedisServer::start();
    let store = &Store::at(&server.url());
    store.ask("acquire disk --ttl 1h".split(' '));
    let due = &due_now();
    let end = (seconds() + 15) / 60 * 60 + 85;
    add_history(server, store, "short", due);
    let lines = ["short --wait 0s --deadline 75s", "long --deadline 1m"];
    let lines = lines.map(|it| job(&format!("{it} --also disk"), due, "true"));
    write(store, &(HOOK.to_owned() + &lines.concat()));
    let runner = start(store, 2);
    thread::sleep(Duration::from_secs(end - seconds()));
    let log = stop(runner).stderr;
    assert_eq!(log.matches("short: info: using ").count(), 2, "{log}");
    assert_eq!(reports(store), "short 124\nlong 124\n", "{log}");
    assert_eq!(log.matches("a late start may follow").count(), 1, "{log}");
}
