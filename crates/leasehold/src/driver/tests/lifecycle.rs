//! What a lease keeps, and what a caller is told, as the lease passes from phase to phase.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{
    Client, ErrorKind, Lease, Loss, Renew,
    backend::{Event, memory::Memory},
};

const SECOND: Duration = Duration::from_secs(1);

async fn lease(memory: &Memory) -> Lease {
    let guard = client(memory).lock("job").acquire().await.expect("free");
    guard.into_lease().await.expect("handed over")
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_keeps_the_extension() {
    let lock = client(&Memory::new()).lock("job");
    let writer = lock.acquire().await.expect("free");
    let deadline = writer.extend(300 * SECOND).await.expect("held");
    let reader = writer.downgrade().await.expect("held");
    assert_eq!(reader.deadline(), deadline);
}

#[tokio::test(start_paused = true)]
async fn a_request_to_release_during_a_hand_over_is_obeyed() {
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let guard = client.lock("job").acquire().await.expect("free");
    let owner = guard.owner().clone();
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let (lease, ()) = tokio::join!(guard.into_lease(), async {
        shaky.tell(Event::Revoked { owner });
    });
    assert_eq!(lease.expect_err("asked").loss(), Some(Loss::Revoked));
    client.driver().shared.pending.idle().await;
    assert!(client.inspect("job").await.expect("answered").is_free());
}

#[tokio::test(start_paused = true)]
async fn a_lease_whose_release_has_failed_cannot_be_adopted() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    shaky.break_off("job");
    client.release(lease.clone()).await.expect_err("unsent");
    let adopted = client.adopt(lease).await;
    assert_eq!(adopted.expect_err("released").kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_lease_whose_guard_is_lost_is_reported_as_lost() {
    let memory = Memory::new();
    let (lease, client) = (lease(&memory).await, client(&memory));
    let guard = client.adopt_with(lease.clone(), Renew::Never);
    let guard = guard.await.expect("held");
    // Another process keeps the lease in the store beyond the guard's deadline.
    let other = super::client(&memory);
    other.renew(&lease, 600 * SECOND).await.expect("held");
    guard.lost().await;
    let again = client.adopt(lease.clone()).await;
    assert_eq!(again.expect_err("lost").loss(), Some(Loss::Expired));
    let released = client.release(lease).await;
    assert_eq!(released.expect_err("lost").loss(), Some(Loss::Expired));
}

#[tokio::test(start_paused = true)]
async fn a_release_overtakes_a_renewal_or_an_adoption_of_its_lease() {
    let memory = Memory::new();
    let shaky = Shaky::new(&memory);
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let release = async |lease| {
        let begun = client.clock().now();
        client.release(lease).await.expect("released");
        assert!(client.clock().now() - begun < SECOND);
        assert!(client.inspect("job").await.expect("answered").is_free());
    };
    let first = lease(&memory).await;
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let (renewed, ()) = tokio::join!(biased; client.renew(&first, SECOND), release(first.clone()));
    renewed.expect("it came first");
    let second = lease(&memory).await;
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let (adopted, ()) = tokio::join!(biased; client.adopt(second.clone()), release(second));
    assert_eq!(adopted.expect_err("released").kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn renewals_and_adoptions_of_one_lease_take_turns() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let renew = || client.renew(&lease, SECOND);
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let (first, second) = tokio::join!(biased; renew(), renew());
    first.and(second).expect("renewed");
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let (renewed, guard) = tokio::join!(biased; renew(), client.adopt(lease.clone()));
    let guard = renewed.and(guard).expect("adopted");
    guard.into_lease().await.expect("handed over");
    shaky.plan(Call::Detach, InjectedFault::Late(SECOND));
    let adopt = || client.adopt(lease.clone());
    let (guard, twice) = tokio::join!(biased; adopt(), adopt());
    assert!(guard.expect("adopted").is_held());
    assert_eq!(twice.expect_err("in use").kind(), ErrorKind::Conflict);
}

#[tokio::test(start_paused = true)]
async fn a_maximum_hold_frees_the_name_whatever_the_ttl() {
    let client = client(&Memory::new());
    for (ttl, min_hold) in [(1, 0), (30, 0), (30, 5)] {
        let lock = client.lock("job").with_ttl(ttl * SECOND);
        let capped = lock.clone().with_renew(Renew::AtMost(2 * SECOND));
        let guard = capped.with_min_hold(min_hold * SECOND).acquire().await;
        let (guard, begun) = (guard.expect("free"), client.clock().now());
        guard.extend(60 * SECOND).await.expect("held");
        // So a crash does not leave the extension in the store either.
        let left = lock.inspect().await.expect("answered").holders[0].remaining;
        assert!(left <= Some(ttl.max(2) * SECOND), "{left:?}");
        let next = lock.acquire().await.expect("its turn");
        let waited = (client.clock().now() - begun).as_secs_f64();
        assert_eq!(waited.round() as u32, min_hold.max(2));
        let error = guard.check().expect_err("capped");
        assert_eq!(error.loss(), Some(Loss::Expired));
        assert!(error.to_string().contains("maximum hold"), "{error}");
        next.release().await.expect("held");
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_is_not_delivered_leaves_no_minimum_hold() {
    let client = Client::builder().defer_delivery().build(Memory::new());
    let client = client.expect("a runtime is there");
    let lock = client.lock("job").with_min_hold(60 * SECOND);
    for is_delivered in [false, true] {
        let guard = lock.try_acquire().await.expect("free");
        if is_delivered {
            guard.deliver();
        }
        drop(guard);
        client.driver().shared.pending.idle().await;
        let status = lock.inspect().await.expect("answered");
        assert_eq!(status.is_free(), !is_delivered);
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_that_is_not_delivered_leaves_the_lease() {
    let memory = Memory::new();
    let lease = lease(&memory).await;
    let client = Client::builder().defer_delivery().build(memory);
    let client = client.expect("a runtime is there");
    drop(client.adopt(lease.clone()).await.expect("held"));
    sleep(SECOND).await;
    drop(client.adopt(lease).await.expect("still held"));
}

#[tokio::test(start_paused = true)]
async fn a_conflict_names_the_kind_of_lock_that_is_in_the_way() {
    let client = client(&Memory::new());
    let now = Duration::ZERO;
    let readers = client.rw_lock("job").with_wait(now);
    let permits = |limit| client.semaphore("job", limit).with_wait(now);
    let reader = readers.read().await.expect("free");
    let error = permits(2).acquire().await.expect_err("read");
    assert!(error.to_string().contains("as a read lock"), "{error}");
    reader.release().await.expect("held");
    let _permit = permits(2).acquire().await.expect("free");
    let error = readers.read().await.expect_err("a semaphore");
    assert!(error.to_string().contains("admits no readers"), "{error}");
    let error = permits(3).acquire().await.expect_err("another limit");
    assert!(error.to_string().contains("limits must match"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_release_of_a_lease_waits_for_a_new_attempt() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    shaky.plan(Call::Release, InjectedFault::Denied);
    let denied = client.release(lease.clone()).await;
    assert_eq!(denied.expect_err("denied").kind(), ErrorKind::Denied);
    client.release(lease).await.expect("allowed again");
}

#[tokio::test(start_paused = true)]
async fn the_one_renewal_of_an_adopted_lease_is_retried_and_extends_nothing() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    (0..2).for_each(|_| shaky.plan(Call::Renew, InjectedFault::Unsent));
    let guard = client.adopt_with(lease, Renew::Never).await.expect("held");
    let deadline = guard.deadline();
    sleep(10 * SECOND).await;
    assert_eq!(guard.deadline(), deadline);
    guard
        .extend(SECOND)
        .await
        .expect("both failures are used up");
    let owner = guard.owner().as_str();
    assert!(client.force_release("job", owner).await.expect("answered"));
    assert_eq!(guard.lost().await, Loss::Revoked);
}

#[tokio::test(start_paused = true)]
async fn a_release_of_a_lease_whose_retry_hangs_is_ambiguous() {
    let memory = Memory::new();
    let (lease, shaky) = (lease(&memory).await, Shaky::new(&memory));
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    shaky.plan(Call::Release, InjectedFault::Unsent);
    (0..9).for_each(|_| shaky.plan(Call::Release, InjectedFault::NoAnswer));
    let error = client.release(lease).await.expect_err("no reply");
    assert_eq!(error.kind(), ErrorKind::Ambiguous);
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_overtake_an_extension() {
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let guard = client.lock("job").acquire().await.expect("free");
    shaky.do_before_renewal(async move {
        assert!(!client.driver().shared.renewing.is_idle());
    });
    guard.extend(60 * SECOND).await.expect("held");
}

#[cfg(feature = "cron")]
#[tokio::test(start_paused = true)]
async fn a_cron_run_does_not_start_after_a_loss_before_its_delivery() {
    for end in [Memory::revoke, Memory::lose] {
        let memory = Memory::new();
        let shaky = Shaky::new(&memory);
        shaky.plan(Call::Acquire, InjectedFault::Good);
        shaky.plan(Call::Acquire, InjectedFault::Late(SECOND * 3));
        let lock = Client::new(shaky).unwrap().lock("job").with_ttl(SECOND * 2);
        let job = lock
            .cron(crate::Cron::new("@hourly", "UTC").unwrap())
            .with_record(true);
        let lose = async {
            sleep(SECOND).await;
            end(&memory, "job");
        };
        let (manual, ()) = tokio::join!(biased; job.call_now(), lose);
        assert_eq!(manual.unwrap_err().kind(), ErrorKind::Lost);
        sleep(SECOND).await;
        let markers = client(&memory).inspect("leasehold-run.job").await.unwrap();
        assert!(markers.is_free());
        assert_eq!(client(&memory).job("job").await.unwrap(), None);
    }
}
