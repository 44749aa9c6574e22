//! Hosts switch one at a time between a released CLI with `--once-per`, and `--cron`.

use std::{
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_testkit::{
    on_deployments,
    servers::{RELEASED_COMMITS, released_cli},
};

use super::Cli;
use crate::kit::{Running, Store};

fn minute() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
        / 60
}

/// Each release has a job of its own, and each minute another order of the two hosts.
fn switch(store: &Store, first: u64) {
    for (minute, old_is_first) in (first..).zip([true, false, false, true]) {
        let due = UNIX_EPOCH + Duration::from_secs(minute * 60);
        thread::sleep(due.duration_since(SystemTime::now()).unwrap());
        let call = |commit: &str, is_old: bool| {
            let mut command = match is_old {
                true => old(commit).command(store, "run --once-per 1m"),
                false => Cli::current().command(store, "run --timezone UTC --cron"),
            };
            command.args((!is_old).then_some("* * * * *"));
            Running::start(command.args([commit, "--ttl", "10s", "--", "echo", "ran"]))
        };
        for (is_old, output) in [(old_is_first, "ran\n"), (!old_is_first, "")] {
            let start = |commit| call(commit, is_old);
            // SeaweedFS delays clients that connect together beyond their connect timeout.
            let results = match store.url().starts_with("s3:") {
                true => RELEASED_COMMITS.map(|commit| start(commit).end()),
                false => RELEASED_COMMITS.map(start).map(Running::end),
            };
            for said in results {
                let context = format!("{} {} {is_old}: {said:?}", store.url(), minute - first);
                assert_eq!(
                    (said.code(), said.stdout.as_str()),
                    (0, output),
                    "{context}"
                );
            }
        }
        let check = old("0436469").ask(store, "jobs --check 0436469");
        assert_eq!(check.code(), 0, "{check:?}");
    }
}

fn old(commit: &str) -> Cli {
    Cli(released_cli(commit))
}

on_deployments! {
    #[ignore = "deep: takes five minutes, and needs builds of the released CLIs"]
    hosts_switch_between_a_released_period_and_a_cron_schedule_in_both_orders: jobs => |kind| {
        let store = &Store::on(kind);
        switch(store, minute() + 1);
    };
    except: kubernetes => "the first two releases lack it";
}

#[test]
#[ignore = "deep: needs builds of the released CLIs"]
fn a_released_reader_knows_when_a_cron_job_is_due_also_after_a_manual_run() {
    let store = &Store::new();
    let ran = Cli::current().ask(
        store,
        "run job --cron @monthly --timezone UTC --now -- true",
    );
    assert_eq!(ran.code(), 0, "{ran:?}");
    let next = Cli::current().ask(store, "schedule @monthly --timezone UTC --json");
    let next = next.json()["occurrences"][0]["at"]
        .as_str()
        .unwrap()
        .replace('Z', ".000Z");
    let said = old("0436469").ask(store, "jobs --check --json job");
    assert_eq!(
        (said.code(), &said.json()["jobs"][0]["due_at"]),
        (0, &next.into())
    );
}
