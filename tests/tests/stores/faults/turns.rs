//! Any one of several names, and a rate limit, among processes that are killed.

use std::time::Duration;

use leasehold_testkit::{deployments::Kind, on_deployments};
use leasehold_tests::chaos::Workload;

use super::chaos::{check, start};

fn with_kills(kind: Kind, name: &str, grants: usize) {
    let servers = kind.start();
    let workload = Workload {
        names: &[name],
        processes: 4,
        tasks: 4,
        cycles: 0,
        ttl: Duration::from_secs(5),
        hold_ms: Some(100),
    };
    let mut actors = start(&servers.url(), workload);
    for grants in [grants, 2 * grants] {
        actors.wait_for_grants(grants);
        actors.kill_one();
    }
    check(actors);
}

on_deployments! {
    #[ignore = "soak"]
    callers_of_any_name_keep_apart_and_leave_nothing: any
        => |kind| with_kills(kind, "a|b|c|d", 24);
    short: redis;
    slow: etcd postgres;
}

on_deployments! {
    #[ignore = "soak"]
    a_rate_limit_holds_in_every_window: jobs => |kind| with_kills(kind, "rate", 6);
    short: redis;
    slow: etcd postgres;
}
