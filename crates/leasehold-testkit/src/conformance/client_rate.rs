//! A semaphore as a rate limit, and one whose callers disagree on its limit.

use std::{future::poll_fn, pin::pin, time::Duration};

use leasehold::{ErrorKind, Instant, clock::Clock};
use tokio::task::JoinSet;

use super::{
    BRIEF, Store,
    client::{client, nothing_left},
};

/// The result of `call`, and the time before its last poll. The grant that it returns arrived after
/// that time, however busy the machine is.
pub async fn arrival<T>(clock: &Clock, call: impl Future<Output = T> + Send) -> (Instant, T) {
    let mut call = pin!(call);
    poll_fn(|context| {
        let before = clock.now();
        call.as_mut().poll(context).map(|it| (before, it))
    })
    .await
}

/// Beside a long holder, whose phase is much older than any window, waiters get the other two permits.
pub async fn no_window_has_more_grants_than_permits(store: &Store) {
    const WINDOW: Duration = Duration::from_secs(1);
    let clients = [client(store).await, client(store).await];
    let limiter = |at: usize| clients[at % 2].semaphore("rate", 3).with_min_hold(WINDOW);
    if !clients[0].capabilities().min_hold {
        let error = limiter(0).acquire().await.unwrap_err();
        return assert_eq!(error.kind(), ErrorKind::Unsupported);
    }
    let long = limiter(0).acquire().await.unwrap();
    let caller = |at| {
        let (limiter, clock) = (limiter(at), clients[0].clock());
        async move {
            let (earliest, permit) = arrival(&clock, limiter.acquire()).await;
            let latest = clock.now();
            permit.unwrap().release().await.unwrap();
            earliest..latest
        }
    };
    let grants = JoinSet::from_iter((0..8).map(caller)).join_all().await;
    for now in grants.iter().map(|it| it.end) {
        let recent = grants
            .iter()
            .filter(|it| it.end <= now && now < it.start.after(WINDOW * 99 / 100));
        assert!(recent.count() <= 2, "at {now:?}: {grants:?}");
    }
    long.release().await.unwrap();
    nothing_left(&clients[0], "rate").await;
}

/// Its error names both limits, and does not advise a longer wait.
pub async fn a_waiter_with_another_limit_is_told_so(store: &Store) {
    let (one, two) = (client(store).await, client(store).await);
    if super::lacks(one.capabilities().permits, "permits") {
        return;
    }
    let permit = one.semaphore("pool", 2).acquire().await.unwrap();
    let waiter = two.semaphore("pool", 3).with_wait(BRIEF);
    let error = waiter.acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Busy);
    assert!(
        error.to_string().contains("2 permits instead of 3"),
        "{error}"
    );
    assert!(error.hint().unwrap().contains("same limit"), "{error:?}");
    permit.release().await.unwrap();
}
