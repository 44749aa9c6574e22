//! Hosts switch one at a time between the previous release with `--once-per`, and this one.

use std::{
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use leasehold_testkit::on_deployments;

use super::Cli;
use crate::kit::{Store, finish};

fn minute() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
        / 60
}

/// Each minute has another order of the two hosts.
fn switch(store: &Store, first: u64) {
    for (minute, old_is_first) in (first..).zip([true, false, false, true]) {
        let due = UNIX_EPOCH + Duration::from_secs(minute * 60);
        thread::sleep(due.duration_since(SystemTime::now()).unwrap_or_default());
        for (is_old, output) in [(old_is_first, "ran\n"), (!old_is_first, "")] {
            let mut command = match is_old {
                true => Cli::previous().command(store, "run --once-per 1m"),
                false => Cli::current().command(store, "run --timezone UTC --cron"),
            };
            command.args((!is_old).then_some("* * * * *"));
            let said = finish(command.args(["job", "--ttl", "10s", "--", "echo", "ran"]));
            let context = format!("{} {} {is_old}: {said:?}", store.url(), minute - first);
            assert_eq!(
                (said.code(), said.stdout.as_str()),
                (0, output),
                "{context}"
            );
        }
        let check = Cli::previous().ask(store, "jobs --check job");
        assert_eq!(check.code(), 0, "{check:?}");
    }
}

on_deployments! {
    #[ignore = "release"]
    hosts_switch_between_a_released_period_and_a_cron_schedule_in_both_orders: jobs => |kind| {
        let store = &Store::on(kind);
        switch(store, minute() + 1);
    };
}

on_deployments! {
    #[ignore = "release"]
    released_and_new_hosts_run_each_period_once_in_both_orders: jobs => |kind| share(&Store::on(kind));
}

fn share(store: &Store) {
    let began = Instant::now();
    for (period, old_is_first) in (0..).zip([true, false, false, true]) {
        thread::sleep((Duration::from_secs(20) * period).saturating_sub(began.elapsed()));
        for (is_old, output) in [(old_is_first, "ran\n"), (!old_is_first, "")] {
            let cli = if is_old {
                Cli::previous()
            } else {
                Cli::current()
            };
            let said = cli.ask(store, "run job --once-per 20s --ttl 8s -- echo ran");
            assert_eq!(
                (said.code(), &*said.stdout),
                (0, output),
                "{period} {is_old}: {said:?}"
            );
        }
        let listing = Cli::previous().ask(store, "list").stdout;
        assert!(!listing.contains("leasehold-run"), "{listing}");
    }
}

on_deployments! {
    #[ignore = "release"]
    released_and_new_versions_share_a_record_with_an_acknowledgement: jobs => |kind| {
        acknowledge(&Store::on(kind));
    };
}

/// The previous release notes the acknowledged occurrences as missed, and keeps their note.
fn acknowledge(store: &Store) {
    let cron = crate::jobs::acks::overdue(store);
    let (old, new) = (Cli::previous(), Cli::current());
    assert_eq!(new.ask(store, "jobs --ack job").code(), 0);
    let mut run = old.command(store, "run job --timezone UTC --cron");
    assert_eq!(finish(run.args([&cron, "--", "false"])).code(), 1);
    let said = new.ask(store, "jobs --ack job --json").json();
    assert_eq!(
        said["changed"][0]["misses"],
        serde_json::json!([]),
        "{said}"
    );
    let said = new.ask(store, "jobs --check --history job");
    let rows = said.stdout.matches("; acknowledged by ").count();
    assert_eq!((said.code(), rows), (0, 2), "{said:?}");
    let said = old.ask(store, "jobs --history --json job").json();
    assert_eq!(said["jobs"][0]["history"].as_array().unwrap().len(), 3);
}
