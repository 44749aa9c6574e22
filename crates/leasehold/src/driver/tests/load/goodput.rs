//! A slow store slows a service down, and never stops it.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    SECOND,
    case::Run,
    cases, floors,
    service::{Calls, Service, WAIT},
};
use crate::ErrorKind;

/// The wait, the last attempt's second, and the call timeout for its withdrawal.
const LONGEST_CALL: Duration = Duration::from_millis(11_010);

async fn assert_unharmed(service: &Service, calls: &Calls) {
    assert_eq!(service.lost(), 0, "long locks were lost");
    assert!(calls.longest() <= LONGEST_CALL, "{:?}", calls.longest());
    sleep(WAIT).await;
    assert_eq!(service.owners(), 0, "ended calls are remembered");
}

async fn overload(factor: u32) {
    for case in cases::overload(factor) {
        let Run { service, calls, .. } = floors::run(&case, 0).await;
        assert!(calls.errors().all(|it| it.kind() != ErrorKind::Busy));
        let is_shed = |it: &&crate::Error| it.to_string().contains("overloaded");
        let shed = Vec::from_iter(calls.errors().filter(is_shed));
        assert!(shed.len() > calls.errors().count() / 2);
        assert!(shed.iter().all(|it| it.kind() == ErrorKind::Unavailable));
        assert_unharmed(&service, &calls).await;
    }
}

#[tokio::test(start_paused = true)]
async fn twice_the_capacity_keeps_the_goodput() {
    overload(2).await;
}

#[tokio::test(start_paused = true)]
async fn ten_times_the_capacity_keeps_the_goodput() {
    overload(10).await;
}

#[tokio::test(start_paused = true)]
async fn a_latency_above_a_second_keeps_the_goodput() {
    for case in cases::latency_above_a_second() {
        let Run { service, calls, .. } = floors::run(&case, 0).await;
        assert_unharmed(&service, &calls).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_fleet_recovers_from_an_outage_with_little_spare_capacity() {
    for case in cases::little_spare_capacity() {
        let Run { service, calls, .. } = floors::run(&case, 0).await;
        assert_unharmed(&service, &calls).await;
    }
}

#[tokio::test(start_paused = true)]
async fn retried_withdrawals_do_not_keep_a_store_full_after_an_outage() {
    let case = cases::costly_withdrawals();
    for seed in 0..4 {
        assert_eq!(floors::run(&case, seed).await.service.lost(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hot_name_keeps_granting_while_waits_expire() {
    for case in cases::hot_name() {
        let Run { service, calls, .. } = floors::run(&case, 0).await;
        assert!(calls.errors().all(|it| it.kind() == ErrorKind::Busy));
        assert!(calls.longest() <= WAIT + SECOND);
        assert_unharmed(&service, &calls).await;
    }
}

/// Neither an acquire with fewer round trips nor a prompt renewal proves that a slow acquire hangs.
#[tokio::test(start_paused = true)]
async fn replies_out_of_order_keep_the_goodput() {
    for case in cases::out_of_order() {
        floors::run(&case, 0).await;
    }
}

/// No attempt is answered in time and nothing is renewed, so only a probe finds the store alive.
#[tokio::test(start_paused = true)]
async fn a_store_that_returns_overloaded_from_a_stall_grants_again() {
    floors::run(&cases::overload_after_a_stall(), 0).await;
}

#[tokio::test(start_paused = true)]
async fn short_and_mixed_waits_keep_the_goodput() {
    for case in [cases::short_waits(), cases::mixed_waits()] {
        for seed in 0..2 {
            floors::run(&case, seed).await;
        }
    }
}
