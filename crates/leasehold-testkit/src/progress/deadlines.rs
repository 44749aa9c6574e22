//! A call with a wait ends soon after that wait, whatever the store does.

use std::time::Duration;

use leasehold::{Client, ErrorKind, LockRequest, Mode};
use tokio::{task::JoinSet, time::sleep};

use super::{CONNECT_TIMEOUT, Condition, Network, Routes, SECOND, Stopwatch, Symptom, connect};

/// The manual promises this bound, and a second more for a lock with a minimum hold.
const OVERTIME: Duration = Duration::from_secs(3);

const WAITS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];
const SLOW: Condition = Condition::Slow(Duration::from_millis(1400));

/// Every lock type returns in time if a store that was already slow stalls, fails or slows further.
pub async fn a_timed_call_ends_on_time(network: &impl Network) {
    let mut faults = Vec::new();
    let slower = Condition::Slow(4 * SECOND);
    let outage = Condition::Outage(Symptom::Silence);
    for condition in [Condition::Stalled, outage, slower] {
        let client = client_of_a_slow_store(network).await;
        network.set(condition);
        let mut calls = JoinSet::new();
        for wait in WAITS {
            for request in every_type(&client, &format!("{condition:?} {wait:?}")) {
                // A multi-lock may finish as long as its requests are answered.
                if condition != slower || request.names().len() == 1 {
                    calls.spawn(overrun(client.clone(), request, wait));
                }
            }
        }
        faults.extend(calls.join_all().await.into_iter().flatten());
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// A multi-lock that already has one name returns in time if the store stalls while it waits for
/// the next, and that name is free again once the store answers.
pub async fn a_multi_lock_rolls_back_on_time(network: &impl Network) {
    let (holder, client) = (connect(network).await, connect(network).await);
    let _held = holder.lock("b").acquire().await.expect("free");
    let wait = 5 * SECOND;
    let request = LockRequest::new(["a", "b"]);
    let stall = async {
        while holder.inspect("a").await.expect("a status").is_free() {
            sleep(SECOND / 20).await;
        }
        sleep(SECOND).await;
        network.set(Condition::Stalled);
    };
    let (fault, ()) = tokio::join!(biased; overrun(client.clone(), request, wait), stall);
    assert_eq!(fault, None);
    network.set(Condition::Healthy);
    let freed = holder.lock("a").with_wait(20 * SECOND).acquire().await;
    drop(freed.expect("the release has gone on in the background"));
}

/// During a stall, a short call for any of many names returns in time. After it, a long one soon
/// finds a name in whose queue it does not stand.
pub async fn a_call_for_any_name_survives_a_stall(network: &impl Network) {
    let (holder, client) = (connect(network).await, connect(network).await);
    let names = Vec::from_iter((0..20).map(|it| format!("gpu/{it}")));
    let mut held = Vec::new();
    for name in &names {
        let lock = holder.lock(name).with_ttl(60 * SECOND);
        held.push(lock.acquire().await.expect("free"));
    }
    let patient = client.lock_any(&names).with_wait(300 * SECOND);
    let patient = tokio::spawn(async move { patient.acquire().await });
    let stall = async {
        sleep(3 * SECOND).await;
        network.set(Condition::Stalled);
        sleep(30 * SECOND).await;
    };
    let short = overrun(client, LockRequest::any(&names), 5 * SECOND);
    assert_eq!(tokio::join!(biased; short, stall).0, None);
    network.set(Condition::Healthy);
    sleep(10 * SECOND).await;
    for guard in std::mem::take(&mut held) {
        match holder
            .inspect(guard.name().as_str())
            .await
            .expect("read")
            .waiting()
        {
            0 => drop(guard),
            _ => held.push(guard),
        }
    }
    let granted = tokio::time::timeout(15 * SECOND, patient).await;
    drop(granted.expect("in time").expect("no panic").expect("free"));
}

/// Two names are handed to one waiter together. It is cut off before it can give one back, and that
/// one must not stay taken for the minimum hold.
pub async fn only_one_of_two_grants_starts_its_minimum_hold(network: &impl Routes) {
    let holder = connect(network).await;
    let (client, set_round_trip) = network.connect_apart(Client::builder()).await;
    if !client.capabilities().min_hold {
        return;
    }
    let held = holder.lock_all(["a", "b"]).acquire().await.expect("free");
    let any = client.lock_any(["a", "b"]).with_min_hold(600 * SECOND);
    let release = async {
        sleep(5 * SECOND).await;
        drop(held);
    };
    set_round_trip(SECOND / 5);
    let any = any.with_wait(60 * SECOND);
    let guard = tokio::join!(biased; any.acquire(), release).0;
    set_round_trip(3600 * SECOND);
    let guard = guard.expect("free");
    let other = holder.lock(if guard.name().as_str() == "a" {
        "b"
    } else {
        "a"
    });
    let other = other.with_wait(120 * SECOND);
    drop(other.acquire().await.expect("expired"));
}

/// A multi-lock with a short wait gets free locks from a slow store, if that takes them in one step.
pub async fn a_multi_lock_finishes_on_a_slow_store(network: &impl Network) {
    let client = client_of_a_slow_store(network).await;
    network.set(Condition::Slow(2 * SECOND));
    let lock = client.lock_all(["a", "b"]).with_wait(WAITS[0]);
    let outcome = lock.acquire().await.map(drop);
    assert!(
        outcome.is_ok() || !client.capabilities().multi_lock,
        "{outcome:?}"
    );
}

/// On a slow store, a waiter does not stay until the store has confirmed that it has left the
/// queue. It still reports a held lock as `Busy`, and its place is removed all the same.
pub async fn a_slow_store_reports_a_held_lock_as_busy(network: &impl Network) {
    let holder = connect(network).await;
    let lock = holder.lock("held").with_ttl(60 * SECOND);
    let held = lock.acquire().await.expect("free");
    let client = client_of_a_slow_store(network).await;
    // They end at different times of a heartbeat, so that some end during a request.
    for wait in [9000, 9700, 10_400, 11_100].map(Duration::from_millis) {
        let begun = Stopwatch::start();
        let refused = client.lock("held").with_wait(wait).acquire().await;
        assert_eq!(
            refused.expect_err("held").kind(),
            ErrorKind::Busy,
            "{wait:?}"
        );
        assert!(begun.elapsed() <= wait + OVERTIME, "{:?}", begun.elapsed());
    }
    client.shutdown(30 * SECOND).await.expect("confirmed");
    network.set(Condition::Healthy);
    assert_eq!(holder.inspect("held").await.expect("a status").waiting(), 0);
    drop(held);
}

/// A free lock is not `Busy` if a slow store stalls between its grant and its minimum hold.
pub async fn a_stall_after_a_grant_is_not_reported_as_busy(network: &impl Network) {
    // The stores differ in the round trips that a grant takes.
    for stall_at in [1500, 2900, 4300].map(Duration::from_millis) {
        let client = client_of_a_slow_store(network).await;
        let lock = client.lock(format!("{stall_at:?}")).with_min_hold(SECOND);
        let lock = lock.with_wait(stall_at + 2 * SECOND);
        let stall = async {
            sleep(stall_at).await;
            network.set(Condition::Stalled);
        };
        let (outcome, ()) = tokio::join!(biased; lock.acquire(), stall);
        let kind = outcome.err().map(|it| it.kind());
        assert_ne!(kind, Some(ErrorKind::Busy), "{stall_at:?}");
    }
}

/// Leaves the network slow, and returns a client that has seen that.
async fn client_of_a_slow_store(network: &impl Network) -> Client {
    network.set(Condition::Healthy);
    // An attempt of several round trips must not time out, or a held lock would not be `Busy`.
    let builder = Client::builder().connect_timeout(CONNECT_TIMEOUT);
    let client = network.connect(builder.call_timeout(20 * SECOND)).await;
    let lock = client.lock("first").with_wait(60 * SECOND);
    for condition in [Condition::Healthy, SLOW] {
        network.set(condition);
        let guard = lock.acquire().await.expect("free");
        guard.release().await.expect("held");
    }
    client
}

/// A request for each lock type that the store has.
fn every_type(client: &Client, prefix: &str) -> Vec<LockRequest> {
    let name = |suffix| format!("{prefix} {suffix}");
    let can = client.capabilities();
    let permit = Mode::permits(2, 1).expect("valid");
    let mut requests = vec![LockRequest::new([name("a"), name("b")])];
    for (is_supported, suffix, mode, min_hold) in [
        (true, "mutex", Mode::Exclusive, None),
        (can.shared, "reader", Mode::Read, None),
        (can.permits, "permit", permit, None),
        (can.min_hold, "kept", Mode::Exclusive, Some(SECOND)),
    ] {
        let mut request = LockRequest::new([name(suffix)]);
        request.mode = mode;
        request.min_hold = min_hold;
        requests.extend(is_supported.then_some(request));
    }
    requests
}

/// Makes the call, and describes it if it has returned too late.
async fn overrun(client: Client, mut request: LockRequest, wait: Duration) -> Option<String> {
    request.wait = Some(wait);
    let allowed = wait + OVERTIME + request.min_hold.map_or(Duration::ZERO, |_| SECOND);
    let begun = Stopwatch::start();
    drop(Box::pin(client.acquire(&request)).await);
    let took = begun.elapsed();
    (took > allowed).then(|| format!("{:?} took {took:?}", Vec::from_iter(request.names())))
}
