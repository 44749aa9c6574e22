//! Holding by the public API: renewal, deadline, loss.

use std::time::Duration;

use leasehold::{ErrorKind, Guard, Loss, Renew};
use tokio::time::{Instant, sleep, timeout};

use super::{
    LONG, SHORT, SOON, Store,
    client::{client, nothing_left, take},
};
use crate::UnlessBusy;

async fn expect_lost(guard: &Guard, loss: Loss) {
    assert_eq!(
        timeout(SOON, guard.lost()).await.expect("the loss is told"),
        loss
    );
    assert!(guard.lost_signal().is_cancelled());
    assert!(!guard.is_held() && guard.remaining().is_zero());
    let error = guard.check().unwrap_err();
    assert_eq!((error.kind(), error.loss()), (ErrorKind::Lost, Some(loss)));
}

/// A lock is held for longer than its TTL while another tries all the time.
pub async fn b08_renewal_keeps_a_lock(store: &Store) {
    let (one, two) = (client(store).await, client(store).await);
    let ttl = Duration::from_secs(5);
    let guard = one.lock("kept").with_ttl(ttl).acquire().await.unwrap();
    let begun = Instant::now();
    while begun.elapsed() < ttl * 5 / 4 {
        assert!(two.lock("kept").try_acquire().await.was_busy());
        guard.check().unwrap();
        sleep(ttl / 20).await;
    }
    guard.release().await.unwrap();
    nothing_left(&two, "kept").await;
}

/// Many short acquisitions with renewal, one after another, leave nothing behind that renews.
pub async fn b09_nothing_renews_after_the_release(store: &Store) {
    let client = client(store).await;
    let ttl = Duration::from_secs(3);
    for round in 0..50 {
        let lock = client.lock(format!("brief {}", round % 5)).with_ttl(ttl);
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    assert!(client.list("").await.unwrap().is_empty());
    // Longer than until a renewal.
    sleep(ttl / 2).await;
    assert!(client.list("").await.unwrap().is_empty());
}

/// A lease that is not renewed ends at its deadline, by the holder's clock, and not later than the
/// store gives it to another.
pub async fn b01_a_lease_that_is_not_renewed_is_lost(store: &Store) {
    let (one, two) = (client(store).await, client(store).await);
    let lock = one.lock("lapsed").with_ttl(SHORT).with_renew(Renew::Never);
    let guard = lock.acquire().await.unwrap();
    let (token, deadline) = (guard.fencing_token(), guard.deadline());
    let next = take(&two, "lapsed").await;
    assert!(
        two.clock().now() >= deadline,
        "given away before the deadline"
    );
    assert!(next.fencing_token() > token);
    expect_lost(&guard, Loss::Expired).await;
    let error = guard.extend(SHORT).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost);
    let error = guard.release().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost);
    next.check().unwrap();
    assert!(two.lock("lapsed").try_acquire().await.was_busy());
    next.release().await.unwrap();
}

/// An extension lengthens a lease once; one that is out of range changes nothing.
pub async fn b03_an_extension_lengthens_and_never_shortens(store: &Store) {
    let client = client(store).await;
    let lock = client
        .lock("extended")
        .with_ttl(SOON)
        .with_renew(Renew::Never);
    let guard = lock.acquire().await.unwrap();
    let before = guard.deadline();
    for span in [Duration::ZERO, Duration::from_millis(1), Duration::MAX] {
        assert_eq!(
            guard.extend(span).await.unwrap_err().kind(),
            ErrorKind::Invalid
        );
    }
    assert_eq!(
        guard.extend(SHORT).await.unwrap(),
        before,
        "never shortened"
    );
    let after = guard.extend(SOON * 3).await.unwrap();
    assert!(after > before && guard.deadline() == after);
    let remaining = client.inspect("extended").await.unwrap().holders[0]
        .remaining
        .unwrap();
    assert!(remaining > SOON * 2);
}

/// A holder that was force-released is told at once, and stays out.
pub async fn b02_a_force_released_holder_stays_out(store: &Store) {
    let (one, two) = (client(store).await, client(store).await);
    let guard = take(&one, "forced").await;
    let owner = guard.owner().clone();
    assert!(!two.force_release("forced", "somebody else").await.unwrap());
    assert!(two.force_release("forced", owner.as_str()).await.unwrap());
    let loss = timeout(SOON, guard.lost())
        .await
        .expect("told at the next renewal at the latest");
    std::assert_matches!(loss, Loss::Revoked | Loss::Missing);
    let next = take(&two, "forced").await;
    assert_eq!(
        guard.extend(SOON).await.unwrap_err().kind(),
        ErrorKind::Lost
    );
    assert!(guard.check().is_err(), "loss is final");
    drop(guard);
    sleep(Duration::from_millis(50)).await;
    next.check().unwrap();
    assert_eq!(
        two.inspect("forced").await.unwrap().holders[0].value,
        next.owner().as_str()
    );
}

/// A holder that is asked to release counts as lost, and nobody else holds until it has released.
/// Where a store cannot tell it, nothing happens to it.
pub async fn b02_who_is_asked_to_release_keeps_the_others_out_until_it_has(store: &Store) {
    let (one, two) = (client(store).await, client(store).await);
    let guard = take(&one, "asked").await;
    let owner = guard.owner().to_string();
    assert!(!two.ask_to_release("asked", "somebody else").await.unwrap());
    let asked = two.ask_to_release("asked", &owner).await.unwrap();
    assert_eq!(asked, one.capabilities().release_requests);
    if !asked {
        guard.check().unwrap();
        return;
    }
    let loss = timeout(SOON, guard.lost()).await.expect("told at once");
    assert_eq!(loss, Loss::Revoked);
    assert!(two.lock("asked").try_acquire().await.was_busy());
    assert_eq!(guard.release().await.unwrap_err().kind(), ErrorKind::Lost);
    let next = two.lock("asked").try_acquire().await.unless_busy().unwrap();
    assert!(next.is_some(), "the store knows that it was released");
}

/// Validity is less than the TTL, and less than what is left in the store.
pub async fn b07_validity_is_less_than_what_the_store_keeps(store: &Store) {
    let (one, two) = (client(store).await, client(store).await);
    let ttl = SOON;
    let first = one.lock("validity").with_ttl(ttl).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let lock = two.lock("validity").with_ttl(ttl).with_renew(Renew::Never);
        async move { lock.acquire().await.unwrap() }
    });
    super::client::waiters(&one, "validity", 1).await;
    sleep(Duration::from_millis(300)).await;
    first.release().await.unwrap();
    let guard = waiter.await.unwrap();
    let (left, asked) = (guard.remaining(), Instant::now());
    let status = two.inspect("validity").await.unwrap();
    let kept = status.holders[0].remaining.unwrap() + asked.elapsed();
    assert!(left < ttl && left <= kept, "{left:?} of {kept:?}");
    assert!(left > ttl / 2, "{left:?}");
}

/// A waiter may start on a short lease. The store then has at least that much, and gets the full TTL
/// from the first renewal, or from a hand-over or a downgrade that comes before it.
pub async fn a_lease_from_a_hand_off_reaches_its_full_ttl(store: &Store) {
    let (one, two) = (client(store).await, client(store).await);
    let ttl = LONG.min(two.capabilities().max_ttl.get());
    let handed = async |name: &str| {
        let first = take(&one, name).await;
        let lock = two.lock(name).with_ttl(ttl);
        let waiter = tokio::spawn(async move { lock.acquire().await.unwrap() });
        super::client::waiters(&one, name, 1).await;
        first.release().await.unwrap();
        waiter.await.unwrap()
    };
    let assert_stored = async |name: &str, left: Duration| {
        let asked = Instant::now();
        let status = two.inspect(name).await.unwrap();
        let stored = status.holders[0].remaining.unwrap() + asked.elapsed();
        assert!(left <= stored, "{name}: {left:?} of {stored:?}");
    };
    let guard = handed("held").await;
    assert_stored("held", guard.remaining()).await;
    let ttl = ttl.min(guard.ttl().get());
    while guard.remaining() < ttl / 2 {
        guard.check().unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    assert_stored("held", guard.remaining()).await;
    if two.capabilities().detach {
        let lease = handed("passed on").await.into_lease().await.unwrap();
        assert_eq!(lease.ttl(), guard.ttl());
        assert_stored("passed on", ttl / 2).await;
    }
    if two.capabilities().downgrade {
        let reader = handed("downgraded").await.downgrade().await.unwrap();
        assert!(reader.remaining() > ttl / 2);
        assert_stored("downgraded", reader.remaining()).await;
    }
}
