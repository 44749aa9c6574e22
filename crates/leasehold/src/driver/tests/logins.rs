//! Waiters whose logins are refused, while other calls of their client use up the backoff.

use std::time::Duration;

use tokio::{task::JoinSet, time::sleep};

use super::{client, shaky::Shaky};
use crate::{Client, ErrorKind, backend::memory::Memory, random::Random, terms::UnlessBusy};

const SECOND: Duration = Duration::from_secs(1);

/// Refuses the logins of 20 waiters and of so many `calls` for `span`, and then frees the locks.
/// Returns how many waiters are denied, how many logins were refused, and when the last waiter ends.
async fn refuse(calls: u32, span: Duration) -> (usize, usize, Duration) {
    let memory = Memory::new();
    let store = Shaky::new(&memory).with_logins();
    let builder = Client::builder().random(Random::seeded(calls.into()));
    let (holder, client) = (client(&memory), builder.build(store.clone()).unwrap());
    let (mut guards, mut waiters) = (Vec::new(), JoinSet::new());
    for name in 0..20 {
        guards.push(holder.lock(name.to_string()).acquire().await.unwrap());
        let lock = client.lock(name.to_string()).with_wait(Duration::MAX);
        waiters.spawn(async move { lock.acquire().await.map(drop) });
        sleep(SECOND / 7).await;
    }
    store.refuse_logins(true);
    let begun = client.clock().now();
    for _ in 0..calls {
        client
            .lock("other")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap_err();
    }
    client.clock().sleep_until(begun.after(span)).await;
    let refused = store.refuse_logins(false);
    // Each waiter has to ask for its lock, because it has lost its place.
    (0..20).for_each(|name| memory.lose(&name.to_string()));
    let errors = waiters.join_all().await.into_iter().filter_map(Result::err);
    let denied = errors.inspect(|it| assert_eq!(it.kind(), ErrorKind::Denied));
    (denied.count(), refused, client.clock().now() - begun)
}

#[tokio::test(start_paused = true)]
async fn waiters_outlast_any_refusal_that_ends_within_30_s() {
    for calls in [0, 5, 40] {
        for seconds in [3, 12, 29] {
            let (denied, ..) = refuse(calls, seconds * SECOND).await;
            assert_eq!(denied, 0, "{calls} calls, {seconds} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_few_calls_do_not_delay_the_next_login_of_the_waiters() {
    let (.., ended) = refuse(5, 3 * SECOND).await;
    assert!(ended < 12 * SECOND, "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn waiters_share_their_last_login() {
    for (calls, most) in [(0, 6), (5, 8), (40, 41)] {
        let (denied, refused, _) = refuse(calls, 60 * SECOND).await;
        assert_eq!(denied, 20);
        assert!(refused <= most, "{refused} logins with {calls} calls");
    }
}
