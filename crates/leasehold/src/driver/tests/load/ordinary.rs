//! Loads that resemble an overload, and that backpressure must not harm.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    MILLISECOND, SECOND,
    case::{Case, Run},
    cases,
    service::{Calls, Service, WAIT, free},
};

#[track_caller]
fn assert_all_granted(case: &str, calls: &Calls, within: Duration) {
    let failed = calls.errors().count();
    let longest = calls.longest();
    eprintln!("{case}: {failed} failed, and the longest call took {longest:.2?}");
    assert_eq!(failed, 0, "{case}");
    assert!(longest <= within, "{case}");
}

async fn assert_each_grants_all(cases: Vec<Case>, within: Duration) {
    for case in cases {
        assert_all_granted(&case.name, &case.run(0).await.calls, within);
    }
}

/// Every call is granted that begins over so many `seconds` after the last change.
async fn assert_recovers(case: &Case, seed: u64, seconds: u32) {
    let mut calls = case.run(seed).await.calls;
    let recovered_at = case.settled_at() + seconds * SECOND;
    calls.0.retain(|it| it.began > recovered_at);
    assert_all_granted(&case.name, &calls, WAIT);
}

#[tokio::test(start_paused = true)]
async fn a_burst_may_use_its_whole_wait() {
    assert_each_grants_all(cases::bursts(), WAIT).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_shorter_than_the_wait_fails_no_call() {
    assert_each_grants_all(cases::short_outage(), WAIT).await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_store_is_not_throttled() {
    assert_each_grants_all(vec![cases::distant()], SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_slow_but_not_full_is_not_throttled() {
    for case in cases::slow() {
        let Run { service, calls, .. } = case.run(0).await;
        let within = service.store.state().slowest_acquire() + 300 * MILLISECOND;
        assert_all_granted(&case.name, &calls, within);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_shard_or_a_hung_name_delays_no_other_call() {
    assert_each_grants_all(cases::dead_names(), 5 * MILLISECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_with_few_calls_is_never_held_back() {
    for case in cases::few_calls() {
        let calls = case.run(0).await.calls;
        let mut messages = calls.errors().map(ToString::to_string);
        assert_eq!(messages.find(|it| it.contains("overloaded")), None);
        assert!(
            calls.normal_after(SECOND / 2) < 100 * SECOND,
            "{}",
            case.name
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_without_a_limit_is_never_shed() {
    assert_each_grants_all(vec![cases::unlimited_waits()], WAIT + 4 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_on_an_overloaded_client() {
    let service = Service::start(1).await;
    service.store.set_capacity(50);
    let jobs = async {
        let mut runs = 0;
        for number in 0..10 {
            sleep(2 * SECOND).await;
            let lock = service.clients[0].lock(format!("job-{number}"));
            let run = lock.once_per(3600 * SECOND).call().await;
            runs += usize::from(matches!(run, Ok(crate::JobCall::Run(_))));
        }
        runs
    };
    let (_, runs) = tokio::join!(biased; service.offer(100.0, 60, free), jobs);
    eprintln!("{runs} of 10 jobs ran");
    assert_eq!(runs, 10);
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_serves_every_call_after_an_outage() {
    assert_recovers(&cases::outage_of_a_slow_store(), 0, 7).await;
}

#[tokio::test(start_paused = true)]
async fn rare_calls_succeed_while_all_others_go_to_a_dead_shard() {
    assert_each_grants_all(cases::rare_calls(), WAIT).await;
}

#[tokio::test(start_paused = true)]
async fn a_latency_near_the_timeout_needs_no_ramp_up_after_an_outage() {
    for case in cases::latency_near_the_timeout() {
        assert_recovers(&case, 0, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_in_the_tail_of_the_latency_throttle_nothing() {
    let calls = cases::timeouts_in_the_tail().run(0).await.calls;
    assert!((30..90).contains(&calls.errors().count()));
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_with_jitter_is_not_throttled_after_an_outage() {
    for case in cases::outage_with_jitter() {
        assert_recovers(&case, 0, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_stays_slow_after_a_spike_is_not_throttled() {
    assert_recovers(&cases::slow_after_a_spike(), 0, 8).await;
}

#[tokio::test(start_paused = true)]
async fn throttling_ends_if_it_does_not_lower_the_latency() {
    let calls = cases::mostly_timeouts().run(0).await.calls;
    let goodput = calls.goodput(90..150);
    assert!(goodput >= 3.5, "{goodput}");
}

/// A spike may cost the two round trips that tell it from a backlog, if it ends during them.
#[tokio::test(start_paused = true)]
async fn throttling_ends_within_two_round_trips_of_a_spike() {
    for (seconds, recovery) in [(4, 2), (8, 3), (20, 0)] {
        assert_recovers(&cases::spike(seconds), 0, recovery).await;
    }
}

#[tokio::test(start_paused = true)]
async fn every_call_is_served_soon_after_a_long_spike() {
    for case in cases::long_spike() {
        for seed in 0..3 {
            assert_recovers(&case, seed, 15).await;
        }
    }
}
