//! A minimum hold: the name stays taken for so long after the grant, whatever the holder does.

use std::time::Duration;

use leasehold::{
    ErrorKind,
    backend::{Attempt, Backend, CallContext, HolderKind, Mode, Released, Renewed, Request},
};
use tokio::time::Instant;

use super::{Peer, SOON, Store, peer::request};

const MIN_HOLD: Duration = Duration::from_secs(3);

fn brief(peer: &Peer, text: &str) -> Request {
    let mut request = request(text, &peer.owner());
    request.min_hold = Some(MIN_HOLD);
    request
}

/// Whether the store can; if not, it must say so.
async fn supported(peer: &Peer) -> bool {
    if peer.backend.capabilities().min_hold {
        return true;
    }
    let refused = peer
        .backend
        .acquire(CallContext::NORMAL, &brief(peer, "unsupported"))
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unsupported);
    assert!(peer.status("unsupported").await.is_free());
    false
}

/// A release before the minimum keeps the name taken for the rest of it, and then it is free.
pub async fn an_early_release_keeps_the_name(store: &Store) {
    let (peer, other) = (Peer::join(store).await, Peer::join(store).await);
    if !supported(&peer).await {
        return;
    }
    let begun = Instant::now();
    let lease = peer.granted(&brief(&peer, "cron")).await;
    let kept = peer
        .backend
        .release(
            CallContext::NORMAL,
            &lease.name,
            &lease.owner,
            Some(MIN_HOLD),
        )
        .await
        .unwrap();
    assert_eq!(kept, Released::Kept);
    let status = other.status("cron").await;
    let holder = &status.holders[0];
    assert_eq!(holder.kind, HolderKind::Kept);
    assert_eq!(holder.owner().as_ref(), Some(&lease.owner));
    assert!(
        holder.remaining.is_some_and(|left| left <= MIN_HOLD),
        "{holder:?}"
    );
    let attempt = other.ask(&request("cron", &other.owner())).await;
    std::assert_matches!(attempt, Attempt::Busy(_));
    let next = other
        .granted_within(&request("cron", &other.owner()), SOON)
        .await;
    let slack = Duration::from_millis(5); // both round to whole milliseconds
    assert!(
        begun.elapsed() + slack >= MIN_HOLD,
        "free after {:?}",
        begun.elapsed()
    );
    assert!(next.grant.token > lease.grant.token);
}

/// While its minimum hold runs, the owner that released is used up.
pub async fn an_owner_that_released_is_used_up(store: &Store) {
    let peer = Peer::join(store).await;
    if !supported(&peer).await {
        return;
    }
    let request = brief(&peer, "used up");
    let lease = peer.granted(&request).await;
    peer.backend
        .release(
            CallContext::NORMAL,
            &lease.name,
            &lease.owner,
            Some(MIN_HOLD),
        )
        .await
        .unwrap();
    assert_eq!(peer.ask(&request).await, Attempt::Ended);
    assert_eq!(peer.renew(&lease, SOON).await, Renewed::NotOurs);
    let left = peer.status("used up").await.holders[0].remaining.unwrap();
    assert!(
        left <= MIN_HOLD,
        "a repeated call lengthened it to {left:?}"
    );
}

/// A release after the minimum is an ordinary one.
pub async fn a_late_release_frees_the_name(store: &Store) {
    let peer = Peer::join(store).await;
    if !supported(&peer).await {
        return;
    }
    let lease = peer.granted(&brief(&peer, "late")).await;
    tokio::time::sleep(MIN_HOLD + Duration::from_millis(50)).await;
    let released = peer
        .backend
        .release(
            CallContext::NORMAL,
            &lease.name,
            &lease.owner,
            Some(MIN_HOLD),
        )
        .await
        .unwrap();
    assert_eq!(released, Released::Released);
    assert!(peer.status("late").await.is_free());
}

/// A TTL shorter than the minimum does not free the name early.
pub async fn a_minimum_above_the_ttl_counts(store: &Store) {
    let (peer, other) = (Peer::join(store).await, Peer::join(store).await);
    if !supported(&peer).await {
        return;
    }
    let mut request = brief(&peer, "longer than ttl");
    request.ttl = leasehold::backend::Ttl::new(super::SHORT).unwrap();
    let begun = Instant::now();
    let lease = peer.granted(&request).await;
    peer.backend
        .release(
            CallContext::NORMAL,
            &lease.name,
            &lease.owner,
            Some(MIN_HOLD),
        )
        .await
        .unwrap();
    let next = super::peer::request("longer than ttl", &other.owner());
    other.granted_within(&next, SOON).await;
    let slack = Duration::from_millis(5);
    assert!(
        begun.elapsed() + slack >= MIN_HOLD,
        "free after {:?}",
        begun.elapsed()
    );
}

/// A repeated attempt adds a minimum hold, which may be longer than the longest TTL.
pub async fn a_holder_can_add_a_minimum_of_weeks(store: &Store) {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let (peer, other) = (Peer::join(store).await, Peer::join(store).await);
    if !supported(&peer).await {
        return;
    }
    let mut request = request("monthly", &peer.owner());
    let lease = peer.granted(&request).await;
    request.min_hold = Some(15 * DAY);
    assert_eq!(peer.granted(&request).await.grant.token, lease.grant.token);
    for kind in [HolderKind::Held, HolderKind::Kept] {
        let holder = &other.status("monthly").await.holders[0];
        assert_eq!(holder.kind, kind);
        let left = holder.remaining.unwrap();
        assert!((14 * DAY..17 * DAY).contains(&left), "{holder:?}");
        let release = peer.backend.release(
            CallContext::NORMAL,
            &lease.name,
            &lease.owner,
            request.min_hold,
        );
        release.await.unwrap();
    }
}

/// A holder that outlasts its minimum hold and then dies blocks the name for one TTL only.
pub async fn renewals_do_not_restart_the_minimum(store: &Store) {
    const HOLD: Duration = Duration::from_secs(60);
    const TTL: Duration = Duration::from_secs(58);
    let (peer, other) = (Peer::join(store).await, Peer::join(store).await);
    if !supported(&peer).await {
        return;
    }
    let mut request = request("renewed", &peer.owner());
    request.ttl = leasehold::backend::Ttl::new(TTL).unwrap();
    request.min_hold = Some(HOLD);
    let lease = peer.granted(&request).await;
    for pause in [Duration::ZERO, HOLD - TTL] {
        tokio::time::sleep(pause).await;
        assert_eq!(peer.renew(&lease, TTL).await, Renewed::Renewed(request.ttl));
    }
    let left = other.status("renewed").await.holders[0].remaining.unwrap();
    assert!(left < TTL + Duration::from_secs(1), "{left:?}");
}

/// A waiter behind a kept name is served when the minimum is over.
pub async fn a_waiter_is_served_after_the_minimum(store: &Store) {
    let (peer, waiter) = (Peer::join(store).await, Peer::join(store).await);
    if !supported(&peer).await {
        return;
    }
    let lease = peer.granted(&brief(&peer, "waited for")).await;
    let (wait, _) = waiter.queue("waited for").await;
    peer.backend
        .release(
            CallContext::NORMAL,
            &lease.name,
            &lease.owner,
            Some(MIN_HOLD),
        )
        .await
        .unwrap();
    waiter.granted_within(&wait, SOON).await;
}

/// The release of a permit carries what is left of its hold, however old the permit is.
pub async fn a_permit_s_minimum_counts_from_its_release(store: &Store) {
    let peer = Peer::join(store).await;
    if !supported(&peer).await {
        return;
    }
    let mut request = brief(&peer, "rate");
    request.mode = Mode::permits(2, 1).unwrap();
    let lease = peer.granted(&request).await;
    tokio::time::sleep(MIN_HOLD / 2).await;
    let (begun, rest) = (Instant::now(), MIN_HOLD / 3);
    let release =
        (peer.backend).release(CallContext::NORMAL, &lease.name, &lease.owner, Some(rest));
    assert_eq!(release.await.unwrap(), Released::Kept);
    let writer = super::peer::request("rate", &peer.owner());
    peer.granted_within(&writer, SOON).await;
    assert!(begun.elapsed() >= rest, "free after {:?}", begun.elapsed());
}
