//! Loads that resemble an overload, and that backpressure must not harm.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    MILLISECOND, SECOND,
    service::{Calls, Service, WAIT, free},
    store::{DEAD, OUTAGES, Outage, Store},
};
use crate::Client;

#[track_caller]
fn assert_all_granted(case: &str, calls: &Calls, within: Duration) {
    let failed = calls.errors().count();
    let longest = calls.longest();
    eprintln!("{case}: {failed} failed, and the longest call took {longest:.2?}");
    assert_eq!(failed, 0, "{case}");
    assert!(longest <= within, "{case}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_may_use_its_whole_wait() {
    let service = Service::start(1).await;
    service.store.set_capacity(10_000);
    let calls = service.run(vec![Duration::ZERO; 50_000], free).await;
    assert_all_granted("a burst", &calls, WAIT);
    let service = Service::start(1).await;
    service.store.state().latency = 1200 * MILLISECOND;
    let calls = service.run(vec![Duration::ZERO; 256], free).await;
    assert_all_granted("a burst on a slow store", &calls, WAIT);
}

#[tokio::test(start_paused = true)]
async fn an_outage_shorter_than_the_wait_fails_no_call() {
    for clients in [1, 8] {
        for outage in [Outage::Stall, Outage::Refusal] {
            let service = Service::start(clients).await;
            service.store.set_capacity(300);
            service.store.fail(outage, 3 * SECOND);
            let calls = service.offer(100.0, 10, free).await;
            assert_all_granted(&format!("{clients} clients, {outage:?}"), &calls, WAIT);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_store_is_not_throttled() {
    let store = Store::new();
    store.state().latency = 300 * MILLISECOND;
    let calls = Service::on(store, 1).await.offer(500.0, 10, free).await;
    assert_all_granted("a distant store", &calls, SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_slow_but_not_full_is_not_throttled() {
    for (latency, jitter, rate) in [(800, 0, 60.0), (1000, 2000, 20.0), (4500, 0, 8.0)] {
        let service = Service::start(1).await;
        service.store.state().latency = latency * MILLISECOND;
        service.store.state().jitter = jitter * MILLISECOND;
        let calls = service.offer(rate, 30, free).await;
        let within = (latency + jitter + 300) * MILLISECOND;
        assert_all_granted(&format!("{latency} ms of latency"), &calls, within);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_shard_or_a_hung_name_delays_no_other_call() {
    for (names, dead_rate, rate) in [
        (usize::MAX, 33.0, 67.0),
        (1, 8.0, 0.1),
        (30, 8.0, 0.1),
        (usize::MAX, 14.0, 0.3),
    ] {
        let service = Service::start(1).await.without_long_locks();
        let dead = |client: &Client, number| {
            let name = format!("{DEAD}-{}", number % names);
            client.lock(name).with_wait(WAIT)
        };
        let (_, calls) = tokio::join!(biased;
            service.offer(dead_rate, 60, dead),
            service.offer(rate, 60, free),
        );
        assert_all_granted("beside dead names", &calls, 5 * MILLISECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_few_calls_is_never_held_back() {
    for outage in OUTAGES {
        let service = Service::start(1).await.without_long_locks();
        service.store.fail(outage, 100 * SECOND);
        let arrivals = (0..110).map(|it| it * SECOND).collect();
        let calls = service.run(arrivals, free).await;
        let mut messages = calls.errors().map(ToString::to_string);
        assert_eq!(messages.find(|it| it.contains("overloaded")), None);
        assert!(calls.normal_after() < 100 * SECOND, "{outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_without_a_limit_is_never_shed() {
    let service = Service::start(1).await;
    service.store.state().latency = 3 * SECOND;
    let patient = |client: &Client, number| client.lock(format!("patient-{number}"));
    let (_, calls) = tokio::join!(biased;
        service.offer(100.0, 40, free),
        service.offer(1.0, 40, patient),
    );
    assert_all_granted("unlimited waits", &calls, WAIT + 4 * SECOND);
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
            let run = lock.once_per(3600 * SECOND).acquire().await;
            runs += usize::from(matches!(run, Ok(Some(_))));
        }
        runs
    };
    let (_, runs) = tokio::join!(biased; service.offer(100.0, 60, free), jobs);
    eprintln!("{runs} of 10 jobs ran");
    assert_eq!(runs, 10);
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_serves_every_call_after_an_outage() {
    let service = Service::start(1).await;
    service.store.state().latency = 800 * MILLISECOND;
    service.store.state().jitter = 1500 * MILLISECOND;
    service.offer(30.0, 10, free).await;
    service.store.fail(Outage::Silence, 8 * SECOND);
    let mut calls = service.offer(30.0, 40, free).await;
    calls.0.retain(|it| it.began > 15 * SECOND);
    assert_all_granted("after an outage of a slow store", &calls, WAIT);
}

#[tokio::test(start_paused = true)]
async fn rare_calls_succeed_while_all_others_go_to_a_dead_shard() {
    for (dead_rate, stall) in [(14.0, 0), (40.0, 0), (20.0, 8)] {
        let mut service = Service::start(1).await;
        if stall == 0 {
            service = service.without_long_locks();
        }
        service.store.fail(Outage::Stall, stall * SECOND);
        let dead = |client: &Client, it| client.lock(format!("{DEAD}-{it}")).with_wait(WAIT);
        let arrivals = [15, 20, 60].map(|it| it * SECOND).to_vec();
        let (_, calls) = tokio::join!(biased;
            service.offer(dead_rate, 65, dead),
            service.run(arrivals, free),
        );
        assert_all_granted("rare calls beside a dead shard", &calls, WAIT);
    }
}

#[tokio::test(start_paused = true)]
async fn a_latency_near_the_timeout_needs_no_ramp_up_after_an_outage() {
    for outage in OUTAGES {
        for (before, seconds) in [(4 * SECOND, 8), (4 * SECOND, 45), (MILLISECOND, 15)] {
            let service = Service::start(1).await;
            service.store.state().latency = before;
            let fail = async {
                sleep(10 * SECOND).await;
                service.store.fail(outage, seconds * SECOND);
                service.store.state().latency = 4 * SECOND;
            };
            let (mut calls, ()) =
                tokio::join!(biased; service.offer(8.0, seconds + 30, free), fail);
            calls.0.retain(|it| it.began > (10 + seconds) * SECOND);
            assert_all_granted(&format!("after {seconds} s of {outage:?}"), &calls, WAIT);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_in_the_tail_of_the_latency_throttle_nothing() {
    let service = Service::start(1).await;
    service.store.state().latency = 2 * SECOND;
    service.store.state().jitter = 3300 * MILLISECOND;
    let calls = service.offer(10.0, 60, free).await;
    // One reply in eleven comes after the timeout.
    assert!((30..90).contains(&calls.errors().count()));
}

/// Acquires take up to 90 % of their wait once the `fault` is over.
async fn calls_near_their_wait(service: &Service, fault: impl Future<Output = ()>) -> Calls {
    let hurried = |client: &Client, number| free(client, number).with_wait(2 * SECOND);
    let (calls, ()) = tokio::join!(biased; service.offer(25.0, 45, hurried), fault);
    calls
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_with_jitter_is_not_throttled_after_an_outage() {
    for outage in OUTAGES {
        for seconds in [1, 8] {
            let service = Service::start(1).await;
            service.store.state().latency = 450 * MILLISECOND;
            service.store.state().round_trips = 4;
            let fault = async {
                sleep(10 * SECOND).await;
                service.store.fail(outage, seconds * SECOND);
            };
            let mut calls = calls_near_their_wait(&service, fault).await;
            calls.0.retain(|it| it.began > (11 + seconds) * SECOND);
            assert_all_granted(&format!("after {seconds} s of {outage:?}"), &calls, WAIT);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_stays_slow_after_a_spike_is_not_throttled() {
    let service = Service::start(1).await;
    let spike = async {
        sleep(10 * SECOND).await;
        service.store.state().latency = 3 * SECOND;
        sleep(10 * SECOND).await;
        service.store.state().latency = 800 * MILLISECOND;
        service.store.state().jitter = SECOND;
    };
    let mut calls = calls_near_their_wait(&service, spike).await;
    calls.0.retain(|it| it.began > 28 * SECOND);
    assert_all_granted("after a latency spike", &calls, WAIT);
}

#[tokio::test(start_paused = true)]
async fn throttling_ends_if_it_does_not_lower_the_latency() {
    let service = Service::start(1).await;
    service.store.state().latency = 3 * SECOND;
    service.store.state().jitter = 5 * SECOND;
    let goodput = service.offer(10.0, 150, free).await.goodput(90..150);
    // Two replies in five come before the timeout.
    assert!(goodput >= 3.5, "{goodput}");
}

/// A spike may cost the two round trips that tell it from a backlog, if it ends during them.
#[tokio::test(start_paused = true)]
async fn throttling_ends_within_two_round_trips_of_a_spike() {
    for (seconds, recovery) in [(4, 2), (8, 3), (20, 0)] {
        let service = Service::start(1).await;
        let spike = async {
            sleep(10 * SECOND).await;
            service.store.state().latency = 2500 * MILLISECOND;
            sleep(seconds * SECOND).await;
            service.store.state().latency = 1400 * MILLISECOND;
        };
        let mut calls = calls_near_their_wait(&service, spike).await;
        calls
            .0
            .retain(|it| it.began > (10 + seconds + recovery) * SECOND);
        assert_all_granted(&format!("after a spike of {seconds} s"), &calls, WAIT);
    }
}
