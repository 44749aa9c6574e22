//! Calls after an occurrence's own minute, and what a minute costs.

use leasehold_testkit::{
    on_deployments,
    servers::{RedisServer, refusing_address},
};

use super::{ask, command, deploy, due_now, job, minutes_ago, seconds, write};
use crate::kit::{Running, Store, finish, wait_until};

pub(super) fn run_by_hand(store: &Store, name: &str, schedule: &str) {
    let mut run = store.command(["run", name, "--cron", schedule]);
    let said = finish(run.args(["--timezone", "UTC", "--now", "--", "true"]));
    assert_eq!(said.code(), 0, "{said:?}");
}

/// Leaves only the record of a run.
fn add_record(store: &Store, name: &str, schedule: &str) {
    run_by_hand(store, name, schedule);
    for lock in [name, &format!("leasehold-run.{name}")] {
        store.ask(["release", "--force", lock, "--all", "--yes"]);
    }
}

/// The same, for a run an hour ago.
pub(super) fn add_history(server: &RedisServer, store: &Store, name: &str, schedule: &str) {
    add_old_run(server, store, name, schedule, 1);
}

/// The same, so many `hours` ago. Readers date a run by the time that its entries have left.
pub(super) fn add_old_run(
    server: &RedisServer,
    store: &Store,
    name: &str,
    schedule: &str,
    hours: i64,
) {
    let shift = (-hours * 3_600_000).to_string();
    add_record(store, name, schedule);
    let key = server.cli(&["KEYS", &format!("*~held:leasehold-job.{name}")]);
    for entry in server.cli(&["ZRANGE", key.trim(), "0", "-1"]).lines() {
        server.cli(&["ZINCRBY", key.trim(), &shift, entry]);
    }
}

#[test]
fn a_late_start_needs_the_record_of_a_run_on_the_same_schedule() {
    let server = &RedisServer::start();
    let (store, schedule) = (&Store::at(&server.url()), minutes_ago(2));
    for name in ["missed", "unrecorded", "too-late", "blocked"] {
        add_history(server, store, name, &schedule);
    }
    add_history(server, store, "edited", &minutes_ago(3));
    add_record(store, "emptied-during-the-run", &schedule);
    run_by_hand(store, "done", &schedule);
    assert_eq!(store.ask("acquire other --ttl 1h".split(' ')).code(), 0);
    let lines = [
        "imported",
        "edited",
        "emptied-during-the-run",
        "done",
        "unrecorded --no-record",
        "too-late --deadline 1m",
        "blocked --also other",
        "missed",
    ];
    let lines = lines.map(|it| format!("# leasehold: {it}\n{schedule} echo $LEASEHOLD_NAME\n"));
    write(store, &lines.concat());
    for output in ["missed\n", ""] {
        let said = ask(store, "crontab run --once");
        assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, output, ""));
    }
}

#[test]
fn an_outage_is_silent_after_the_occurrences_own_minute() {
    let store = &Store::at(&format!("redis://{}", refusing_address()));
    write(store, &format!("# leasehold: a\n{} true", minutes_ago(2)));
    let said = ask(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, "", ""));
}

#[test]
fn a_late_call_reports_no_outage_that_begins_after_the_question() {
    let mut server = RedisServer::start();
    let (store, schedule) = (&Store::at(&server.url()), minutes_ago(2));
    add_history(&server, store, "a", &schedule);
    // The call waits for this lease to be renewed or to expire.
    assert_eq!(store.ask("acquire other --ttl 5m".split(' ')).code(), 0);
    write(store, &job("a --also other", &schedule, "true"));
    let runner = Running::start(&mut command(store, "crontab run --once -v"));
    wait_until("the call has begun", || {
        runner.stderr().contains("using redis")
    });
    server.kill();
    let said = runner.end();
    assert!(
        said.code() == 0 && !said.stderr.contains("error"),
        "{said:?}"
    );
}

on_deployments! {
    #[ignore = "soak"]
    a_line_skips_a_live_holder_at_once_and_never_starts_late: jobs => |kind| skip(&Store::on(kind));
    short: file;
    slow: postgres etcd;
}

fn skip(store: &Store) {
    let (due, late) = (due_now(), minutes_ago(2));
    // The entry of yesterday's run, for as long as this process holds it.
    let start = (seconds() / 60 - 24 * 60 - 3) * 60_000;
    let entry =
        format!("job1,succeeded,token=1,start={start},elapsed=0,period=86400000,cron={late} UTC");
    let history = "run leasehold-job.late --shared --label".split(' ');
    let _history = store.start(history.chain([&*entry, "-c", &store.script()]));
    store.wait_begun();
    let lease = store.ask("acquire disk --ttl 1h".split(' ')).stdout;
    let line = |name, schedule| {
        job(
            &format!("{name} --also disk --skip-if-busy"),
            schedule,
            "echo ran",
        )
    };
    write(store, &(line("late", &late) + &line("due", &due)));
    let said = ask(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stdout), (0, ""), "{said:?}");
    store.ask(["release", lease.trim()]);
    write(store, &line("late", &late));
    assert_eq!(ask(store, "crontab run --once").stdout, "");
}

#[test]
fn jobs_that_are_not_due_need_no_connection_and_those_that_have_run_share_one() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    let total = || {
        let info = server.cli(&["INFO", "stats"]);
        let mut lines = info.lines();
        let count = lines.find_map(|it| it.strip_prefix("total_connections_received:"));
        count.unwrap().trim().parse::<u32>().unwrap()
    };
    let connections = |jobs: u32, schedule: &str| {
        super::avoid_the_full_hour();
        let line = |it| format!("# leasehold: job-{it}\n{schedule} echo ran\n");
        // A file that has just changed costs one more, to store the ages of its lines.
        deploy(store, &String::from_iter((0..jobs).map(line)), 1);
        let before = total();
        let said = ask(store, "crontab run --once");
        assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, "", ""));
        total() - before - 1
    };
    assert_eq!(connections(200, &minutes_ago(120)), 0);
    let schedule = minutes_ago(2);
    (0..5).for_each(|it| run_by_hand(store, &format!("job-{it}"), &schedule));
    assert_eq!(connections(5, &schedule), 1);
}
