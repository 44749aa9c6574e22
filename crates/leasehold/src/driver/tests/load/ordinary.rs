//! Loads that resemble an overload, and that backpressure must not harm.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    MILLISECOND, SECOND,
    case::{Case, Run},
    cases, floors,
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
async fn rare_calls_succeed_while_all_others_go_to_a_dead_shard() {
    assert_each_grants_all(cases::rare_calls(), WAIT).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_keeps_granting_after_an_outage() {
    let cases = [
        vec![cases::outage_of_a_slow_store()],
        cases::latency_near_the_timeout(),
        cases::outage_with_jitter(),
    ];
    for case in cases.concat() {
        floors::run(&case, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_with_room_keeps_granting_although_some_attempts_time_out() {
    for case in [cases::timeouts_in_the_tail(), cases::mostly_timeouts()] {
        floors::run(&case, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn grants_resume_after_a_spike() {
    let cases = [
        vec![cases::slow_after_a_spike()],
        [4, 8, 20].map(cases::spike).to_vec(),
        cases::long_spike(),
    ];
    for case in cases.concat() {
        floors::run(&case, 0).await;
    }
}
