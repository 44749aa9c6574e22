//! Hosts switch one at a time between the previous release with `--once-per`, and `--cron`.

use std::{
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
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
        thread::sleep(due.duration_since(SystemTime::now()).unwrap());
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
    #[ignore = "deep: takes five minutes, and needs the previous release"]
    hosts_switch_between_a_released_period_and_a_cron_schedule_in_both_orders: jobs => |kind| {
        let store = &Store::on(kind);
        switch(store, minute() + 1);
    };
}
