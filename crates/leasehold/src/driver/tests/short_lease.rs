//! A waiter starts on the short lease of its hand-off, and extends that beside its work.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{Client, Guard, Loss, backend::memory::Memory};

const MOMENT: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const SHORT: Duration = Duration::from_secs(9);
const TTL: Duration = Duration::from_secs(600);

/// A store, and a client on a line of its own.
struct Scene {
    line: Shaky,
    waiter: Client,
    other: Client,
}

impl Scene {
    fn new() -> Self {
        let memory = Memory::new();
        let line = Shaky::new(&memory);
        Self {
            waiter: Client::builder().ttl(TTL).build(line.clone()).unwrap(),
            other: client(&memory),
            line,
        }
    }

    /// The result of a `call` for the lock `x`, which it gets after this `wait`.
    async fn hand_to<T>(&self, wait: Duration, call: impl Future<Output = T>) -> T {
        let holder = self.other.lock("x").acquire().await.unwrap();
        let release = async {
            sleep(wait).await;
            holder.release().await.unwrap();
        };
        tokio::join!(biased; call, release).0
    }

    /// A guard that has started early.
    async fn guard(&self) -> Guard {
        let lock = self.waiter.lock("x");
        let guard = self.hand_to(2 * SECOND, lock.acquire()).await.unwrap();
        assert!((6 * SECOND..7 * SECOND).contains(&guard.remaining()));
        assert_eq!(guard.ttl().get(), TTL);
        guard
    }

    async fn stored(&self) -> Duration {
        let status = self.other.inspect("x").await.unwrap();
        status.holders[0].remaining.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_brief_hold_sends_no_renewal_and_a_longer_one_sends_one() {
    let scene = Scene::new();
    let guard = scene.guard().await;
    sleep(99 * MOMENT).await;
    guard.release().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(scene.line.renewal_calls(), 0);
    let guard = scene.guard().await;
    sleep(102 * MOMENT).await;
    assert!(guard.remaining() > TTL * 9 / 10);
    sleep(TTL / 4).await;
    assert_eq!(scene.line.renewal_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn some_waiters_get_their_full_ttl_before_they_start() {
    let scene = Scene::new();
    let lock = scene.waiter.lock("x");
    let blockable = Client::builder().ttl(TTL).caller_runtime();
    let blockable = blockable.build(scene.line.memory.clone()).unwrap();
    for (case, lock, wait) in [
        ("a long wait", lock.clone(), 3 * SECOND),
        ("a minimum hold", lock.clone().with_min_hold(MOMENT), SECOND),
        ("no renewal", lock.with_renew(crate::Renew::Never), SECOND),
        ("the caller's runtime", blockable.lock("x"), SECOND),
    ] {
        let guard = scene.hand_to(wait, lock.acquire()).await.unwrap();
        assert!(guard.remaining() > TTL * 9 / 10, "{case}");
        guard.release().await.unwrap();
    }
    let before = scene.line.renewal_calls();
    let election = scene.waiter.election("x");
    let _leader = scene
        .hand_to(SECOND, election.campaign("me"))
        .await
        .unwrap();
    assert_eq!(scene.line.renewal_calls(), before + 1, "an election");
}

/// A custom store's tasks are on the runtime that the work may block.
#[tokio::test]
async fn a_client_without_a_background_thread_does_not_start_early() {
    let scene = Scene::new();
    let lock = scene.waiter.lock("x");
    let guard = scene.hand_to(10 * MOMENT, lock.acquire()).await.unwrap();
    assert!(guard.remaining() > SHORT);
}

#[tokio::test(start_paused = true)]
async fn a_short_lease_survives_a_brief_outage_and_ends_in_time_in_a_long_one() {
    let scene = Scene::new();
    let guard = scene.guard().await;
    scene.line.memory.unavailable(true);
    sleep(6 * SECOND).await;
    scene.line.memory.unavailable(false);
    sleep(SECOND).await;
    assert!(guard.remaining() > TTL * 9 / 10);
    guard.release().await.unwrap();

    let guard = scene.guard().await;
    (0..100).for_each(|_| scene.line.plan(Call::Renew, InjectedFault::Swallowed));
    assert_eq!(timeout(SHORT, guard.lost()).await, Ok(Loss::Expired));
    assert!(scene.stored().await > Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_short_lease_says_that_it_was_one() {
    for (work, is_short) in [(MOMENT, true), (SECOND, false)] {
        for is_forced in [false, true] {
            let scene = Scene::new();
            let guard = scene.guard().await;
            sleep(work).await;
            if is_forced {
                let holder = &scene.other.inspect("x").await.unwrap().holders[0];
                scene.other.force_release("x", &holder.value).await.unwrap();
            } else {
                scene.line.memory.unavailable(true);
            }
            guard.lost().await;
            for error in [guard.check(), guard.release().await] {
                let message = error.unwrap_err().to_string();
                assert_eq!(message.contains("short lease"), is_short, "{message}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_extension_is_repeated_at_the_pace_of_the_short_lease() {
    let scene = Scene::new();
    (0..3).for_each(|_| scene.line.plan(Call::Renew, InjectedFault::Swallowed));
    let guard = scene.guard().await;
    sleep(SHORT).await;
    guard.check().unwrap();
}

#[tokio::test(start_paused = true)]
async fn remaining_below_has_the_lease_extended_instead_of_firing() {
    let scene = Scene::new();
    scene.line.plan(Call::Renew, InjectedFault::Late(SECOND));
    let guard = scene.guard().await;
    let below = |span, limit| timeout(limit, guard.remaining_below(span));
    below(SECOND, MOMENT).await.unwrap_err();
    assert_eq!(scene.line.renewal_calls(), 0, "it has that much");
    below(10 * SECOND, MOMENT).await.unwrap_err();
    assert_eq!(scene.line.renewal_calls(), 1);
    below(2 * TTL, MOMENT).await.expect("no extension helps");
    below(10 * SECOND, TTL).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn remaining_below_fires_in_time_if_the_extension_is_overdue() {
    let scene = Scene::new();
    (0..100).for_each(|_| scene.line.plan(Call::Renew, InjectedFault::Swallowed));
    let guard = scene.guard().await;
    guard.remaining_below(10 * SECOND).await;
    assert!((4 * SECOND..5 * SECOND).contains(&guard.remaining()));
}
