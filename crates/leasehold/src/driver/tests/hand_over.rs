//! Leases that change hands.

use std::time::Duration;

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{
    Client, ErrorKind, Lease,
    backend::{Backend, CallContext, Event, memory::Memory},
    driver::adoption_marker,
    terms::UnlessBusy,
};

#[tokio::test(start_paused = true)]
async fn a_late_push_does_not_release_a_lease_that_was_handed_over() {
    let memory = Memory::new();
    let shaky = Shaky::new(&memory);
    let giver = Client::new(shaky.clone()).expect("a runtime is there");
    let guard = giver.lock("job").acquire().await.expect("free");
    let (name, owner, token) = (
        guard.name().clone(),
        guard.owner().clone(),
        guard.fencing_token(),
    );
    let lease = guard.into_lease().await.expect("handed over");
    let taken = client(&memory).adopt(lease).await.expect("still there");
    // However many others follow.
    for number in 0..2000 {
        let other = giver.lock(number.to_string()).acquire().await;
        other.expect("free").into_lease().await.expect("held");
    }
    shaky.tell(Event::Granted {
        name,
        owner,
        token,
        seq: 0,
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(shaky.released(), 0);
    let other = client(&memory)
        .lock("job")
        .try_acquire()
        .await
        .unless_busy();
    assert!(other.expect("answered").is_none(), "two hold the lock");
    taken.release().await.expect("held");
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_adopted_once() {
    let memory = Memory::new();
    let client = client(&memory);
    let guard = client.lock("job").acquire().await.expect("free");
    let text = guard.into_lease().await.expect("handed over").to_string();
    let first = client.adopt(text.parse().expect("a lease")).await;
    let first = first.expect("still there");
    // A refusal must not make the client forget the first guard.
    for _ in 0..2 {
        let again = client.adopt(text.parse().expect("a lease")).await;
        assert_eq!(again.expect_err("already here").kind(), ErrorKind::Conflict);
    }
    first.release().await.expect("held");
}

#[tokio::test(start_paused = true)]
async fn a_lease_whose_release_is_pending_can_be_released_but_not_adopted() {
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let guard = client.lock("job").acquire().await.expect("free");
    let lease = guard.into_lease().await.expect("handed over");
    shaky.plan(Call::Release, InjectedFault::Swallowed);
    drop(client.adopt(lease.clone()).await.expect("still there"));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let again = client.adopt(lease.clone()).await;
    assert_eq!(again.expect_err("released").kind(), ErrorKind::Lost);
    client.release(lease).await.expect("still in the store");
}

const SECOND: Duration = Duration::from_secs(1);

async fn lease(memory: &Memory) -> Lease {
    let guard = client(memory).lock("job").acquire().await.expect("free");
    guard.into_lease().await.expect("handed over")
}

async fn refusal(client: &Client, lease: &Lease) -> ErrorKind {
    let adopted = client.adopt(lease.clone()).await;
    adopted.expect_err("adopted twice").kind()
}

#[tokio::test(start_paused = true)]
async fn retries_after_an_adopter_s_crash_get_busy_and_then_lost() {
    // The lease is extended by nobody, before the adoption, or by the adopter. So many of the
    // adopter's reads are refused.
    for (before, after, refused) in [(1, 1, 0), (600, 1, 0), (1, 600, 0), (600, 1, 9)] {
        let memory = Memory::new();
        let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
        let retrying = client(&memory);
        retrying.renew(&lease, before * SECOND).await.expect("held");
        let crashing = Client::new(shaky.clone()).expect("a runtime is there");
        (0..refused).for_each(|_| shaky.plan(Call::Inspect, InjectedFault::Unsent));
        let guard = crashing.adopt(lease.clone()).await.expect("held");
        guard.extend(after * SECOND).await.expect("held");
        tokio::time::sleep(19 * SECOND).await;
        for call in [Call::Renew, Call::Release] {
            (0..1000).for_each(|_| shaky.plan(call, InjectedFault::Unsent));
        }
        let mut kinds = Vec::new();
        for _ in 0..300 {
            kinds.push(refusal(&retrying, &lease).await);
            tokio::time::sleep(5 * SECOND).await;
        }
        kinds.dedup();
        assert_eq!(kinds, [ErrorKind::Busy, ErrorKind::Lost]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_that_loses_its_marker_gives_no_second_guard() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let slow = Client::new(shaky.clone()).expect("a runtime is there");
    let extended = client(&memory).renew(&lease, 600 * SECOND).await;
    extended.expect("held");
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let overtake = async {
        tokio::time::sleep(SECOND / 2).await;
        let markers = memory
            .scan(CallContext::NORMAL, adoption_marker::PREFIX, None)
            .await;
        memory.lose(markers.expect("answered").entries[0].name.as_str());
        client(&memory).adopt(lease.clone()).await.expect("held")
    };
    let (late, guard) = tokio::join!(biased; slow.adopt(lease.clone()), overtake);
    assert_eq!(late.expect_err("two guards").kind(), ErrorKind::Unavailable);
    guard.release().await.expect("held");
}

#[tokio::test(start_paused = true)]
async fn an_adoption_s_slow_read_costs_no_validity_and_its_answer_counts() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let adopter = Client::new(shaky.clone()).expect("a runtime is there");
    (0..9).for_each(|_| shaky.plan(Call::Inspect, InjectedFault::Late(4 * SECOND)));
    let guard = adopter.adopt(lease).await.expect("held");
    assert!(guard.remaining() > 28 * SECOND, "{:?}", guard.remaining());

    let lease = guard.into_lease().await.expect("handed over");
    shaky.recover();
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let lose = async {
        tokio::time::sleep(SECOND / 2).await;
        memory.lose("job");
    };
    let (late, ()) = tokio::join!(biased; adopter.adopt(lease), lose);
    assert_eq!(late.expect_err("it is gone").kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn an_adoption_s_marker_is_not_listed_and_ends_with_a_shutdown() {
    let memory = Memory::new();
    let (lease, adopter) = (lease(&memory).await, client(&memory));
    let _guard = adopter.adopt(lease).await.expect("held");
    assert_eq!(adopter.list("").await.expect("answered").len(), 1);
    let held = adopter.quiesce(SECOND).await.expect("answered");
    assert_eq!(held.len(), 1, "{held:?}");
    adopter.shutdown(SECOND).await.expect("released");
    let left = memory
        .scan(CallContext::NORMAL, "", None)
        .await
        .expect("answered");
    assert!(left.entries.is_empty(), "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_not_adopted_while_its_adopter_s_release_is_pending() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let adopter = Client::new(shaky.clone()).expect("a runtime is there");
    let _guard = adopter.adopt(lease.clone()).await.expect("held");
    shaky.break_off("job");
    adopter.shutdown(SECOND).await.expect_err("not released");
    assert_eq!(refusal(&client(&memory), &lease).await, ErrorKind::Busy);
}

#[tokio::test(start_paused = true)]
async fn a_further_hand_over_that_is_cancelled_releases_the_lock() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let adopter = Client::new(shaky.clone()).expect("a runtime is there");
    let guard = adopter.adopt(lease).await.expect("held");
    shaky.plan(Call::Release, InjectedFault::Late(SECOND));
    let cancelled = tokio::time::timeout(SECOND / 100, guard.into_lease()).await;
    cancelled.expect_err("it waits for the marker's release");
    adopter.driver().shared.pending.idle().await;
    assert!(adopter.inspect("job").await.expect("answered").is_free());
}

#[tokio::test(start_paused = true)]
async fn a_further_hand_over_whose_marker_stays_fails_and_releases_the_lock() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let adopter = Client::new(shaky.clone()).expect("a runtime is there");
    let guard = adopter.adopt(lease).await.expect("held");
    shaky.break_off(adoption_marker::PREFIX);
    let failed = guard.into_lease().await.expect_err("nobody could adopt it");
    assert_eq!(failed.kind(), ErrorKind::Unavailable);
    let next = client(&memory).lock("job").with_wait(SECOND);
    let _next = next.acquire().await.expect("free before its TTL");
}

#[tokio::test(start_paused = true)]
async fn a_further_hand_over_succeeds_although_its_marker_is_lost() {
    let memory = Memory::new();
    let lease = lease(&memory).await;
    let guard = client(&memory).adopt(lease).await.expect("held");
    let markers = memory
        .scan(CallContext::NORMAL, adoption_marker::PREFIX, None)
        .await;
    memory.lose(markers.expect("answered").entries[0].name.as_str());
    let lease = guard.into_lease().await.expect("handed over");
    let _next = client(&memory).adopt(lease).await.expect("held");
}
