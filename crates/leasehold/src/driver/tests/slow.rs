//! Slow replies and silent connections.

use std::time::Duration;

use tokio::time::sleep;

use super::shaky::{Call, InjectedFault, Shaky};
use crate::{Client, Renew, backend::memory::Memory, random::Random};

const SECOND: Duration = Duration::from_secs(1);

fn connect(seed: u64) -> (Shaky, Client) {
    let store = Shaky::new(&Memory::new());
    let builder = Client::builder().random(Random::seeded(seed));
    (store.clone(), builder.build(store).unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_late_reply_counts_from_before_its_own_request() {
    let (store, client) = connect(0);
    let guard = client.lock("job").acquire().await.unwrap();
    let first = guard.deadline();
    store.plan(Call::Renew, InjectedFault::Late(8 * SECOND));
    (0..99).for_each(|_| store.plan(Call::Renew, InjectedFault::Swallowed));
    sleep(20 * SECOND).await;
    let gained = guard.deadline() - first;
    assert!((9 * SECOND..=11 * SECOND).contains(&gained), "{gained:?}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_delays_a_call_by_a_second() {
    // If the silent release was executed, only its own reply can tell that from a loss.
    for (fault, seconds) in [(InjectedFault::Swallowed, 2), (InjectedFault::NoAnswer, 6)] {
        let (store, client) = connect(0);
        let guard = client.lock("job").acquire().await.unwrap();
        store.plan(Call::Renew, fault);
        store.plan(Call::Release, fault);
        let begun = client.clock().now();
        guard.extend(60 * SECOND).await.unwrap();
        guard.release().await.unwrap();
        assert_eq!((client.clock().now() - begun).as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_multi_lock_does_not_blame_the_store_for_its_own_pause() {
    let (store, client) = connect(0);
    store.slow_down(2 * SECOND);
    let pause = async {
        sleep(SECOND / 10).await;
        store.memory.advance(Duration::from_millis(3300));
    };
    let lock = client.lock_all(["a", "b"]).with_wait(SECOND / 5);
    let (taken, ()) = tokio::join!(biased; lock.acquire(), pause);
    drop(taken.expect("the store has answered within the call timeout"));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_known_to_be_slow_gets_no_repeats() {
    let (store, client) = connect(0);
    store.plan(Call::Acquire, InjectedFault::Late(3 * SECOND));
    store.plan(Call::Release, InjectedFault::Late(3 * SECOND));
    let guard = client.lock("job").acquire().await.unwrap();
    guard.release().await.unwrap();
    assert_eq!(store.released(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reply_to_a_repeat_counts() {
    let (store, client) = connect(0);
    let guard = client.lock("job").acquire().await.unwrap();
    store.plan(Call::Renew, InjectedFault::Swallowed);
    (0..99).for_each(|_| store.plan(Call::Renew, InjectedFault::Late(7 * SECOND)));
    sleep(60 * SECOND).await;
    guard.check().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_release_still_reports_a_loss() {
    for latency in [2 * SECOND, 4 * SECOND] {
        let (store, client) = connect(0);
        let guard = client.lock("job").acquire().await.unwrap();
        let lease = guard.into_lease().await.unwrap();
        sleep(60 * SECOND).await;
        (0..9).for_each(|_| store.plan(Call::Release, InjectedFault::Late(latency)));
        assert!(client.release(lease).await.unwrap_err().loss().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_reply_to_a_release_counts_although_a_repeat_passes_it() {
    for is_lost in [false, true] {
        let (store, client) = connect(0);
        store.plan(Call::Release, InjectedFault::Late(4 * SECOND));
        let work = async |_: &_| is_lost.then(|| store.memory.lose("job"));
        let outcome = client.lock("job").run(work).await;
        assert_eq!(outcome.is_err(), is_lost);
        assert_eq!(store.released(), 2, "nothing is sent after a \"not ours\"");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_without_a_wait_is_retried_once_after_its_withdrawal() {
    let (store, client) = connect(0);
    let job = |name| client.lock(name).once_per(3600 * SECOND);
    store.plan(Call::Acquire, InjectedFault::Cut);
    assert!(job("lost grant").call().await.unwrap().into_run().is_some());

    (0..2).for_each(|_| store.plan(Call::Acquire, InjectedFault::Cut));
    job("twice").call().await.unwrap_err();
    assert!(client.inspect("twice").await.unwrap().is_free());

    store.break_off("not withdrawn");
    store.plan(Call::Acquire, InjectedFault::Cut);
    store.plan(Call::Acquire, InjectedFault::Denied);
    let error = job("not withdrawn").call().await.unwrap_err();
    assert!(error.to_string().contains("cut"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_repeat_obeys_the_renewal_policy() {
    for renew in [
        Renew::WhileProgress(12 * SECOND),
        Renew::AtMost(33 * SECOND),
    ] {
        let (store, client) = connect(0);
        let lock = client.lock("job").with_renew(renew);
        let _guard = lock.acquire().await.unwrap();
        (0..5).for_each(|_| store.plan(Call::Renew, InjectedFault::Swallowed));
        sleep(34 * SECOND).await;
        assert!(lock.inspect().await.unwrap().is_free(), "{renew:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_ttl_does_not_delay_the_retry_of_a_failed_renewal() {
    let (store, client) = connect(0);
    let lock = client.lock("job").with_ttl(3600 * SECOND);
    let guard = lock.acquire().await.unwrap();
    let first = guard.deadline();
    (0..999).for_each(|_| store.plan(Call::Renew, InjectedFault::Unsent));
    sleep(1400 * SECOND).await;
    assert_eq!(guard.deadline(), first);
    store.recover();
    sleep(SECOND * 5 / 2).await;
    assert!(guard.deadline() > first);
}

/// Whether a holder survives that its renewals meet `fault` for `span`, however they are timed.
async fn survives(ttl: Duration, fault: InjectedFault, span: Duration) -> bool {
    for seed in 0..40 {
        let (store, client) = connect(seed.into());
        let guard = client.lock("job").with_ttl(ttl).acquire().await.unwrap();
        sleep(ttl * (280 + 2 * seed) / 1000).await;
        (0..200).for_each(|_| store.plan(Call::Renew, fault));
        sleep(span).await;
        store.recover();
        sleep(ttl).await;
        if !guard.is_held() {
            return false;
        }
    }
    true
}

#[tokio::test(start_paused = true)]
async fn a_ttl_tolerates_what_the_manual_says() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations.md");
    let page = std::fs::read_to_string(path).unwrap();
    let seconds = |cell: &str| Some(SECOND * cell.trim().strip_suffix(" s")?.parse().ok()?);
    let row = |line: &str| {
        Vec::from_iter(line.split('|').filter_map(seconds))
            .try_into()
            .ok()
    };
    let rows: Vec<[Duration; 4]> = page.lines().filter_map(row).collect();
    assert_eq!(rows.len(), 5);
    for [ttl, outage, _outage_of_run, latency] in rows {
        // The table leaves two seconds for reconnecting, which this store does not need.
        let outage = outage + 2 * SECOND;
        for fault in [InjectedFault::Unsent, InjectedFault::Swallowed] {
            assert!(survives(ttl, fault, outage).await, "{ttl:?} {fault:?}");
            assert!(!survives(ttl, fault, ttl * 7 / 10).await);
        }
        assert!(
            survives(ttl, InjectedFault::Late(latency), 3 * ttl).await,
            "{ttl:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn doctor_reports_the_latency_also_if_a_later_step_fails() {
    use crate::backend::health::Verdict::{Danger, Risk};
    let (store, client) = connect(0);
    store.plan(Call::Acquire, InjectedFault::Late(2 * SECOND));
    store.plan(Call::Release, InjectedFault::Denied);
    let findings = client.diagnose().await;
    let verdicts = Vec::from_iter(findings.iter().map(|it| (it.topic, it.verdict)));
    assert!(verdicts.contains(&("wrong owner", Danger)), "{findings:?}");
    assert!(verdicts.contains(&("speed", Risk)), "{findings:?}");
}
