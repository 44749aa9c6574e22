//! A distant client gets a permit, while near ones use the other permits for brief holds.

use std::time::Duration;

use leasehold::{ErrorKind, Guard, Result};
use leasehold_tests::sim_register::Profile;
use tokio::{task::JoinSet, time::sleep};

use super::scene::{MILLISECOND, SECOND, Scene, enqueue};

const PERMITS: u32 = 4;
const TTL: Duration = Duration::from_secs(300);

/// The result of the distant client's wait, whose turn comes after `delay`. The near clients go on
/// for as long as their tasks are kept.
async fn hand_off(scene: &Scene, delay: Duration) -> (Result<Guard>, JoinSet<()>) {
    let pool = scene.client().await.semaphore("pool", PERMITS);
    let blocker = pool.acquire_many(PERMITS).await.unwrap();
    let far = scene.client_at(30 * MILLISECOND).await;
    let far = far.semaphore("pool", PERMITS).with_ttl(TTL);
    let waiter = enqueue(async move { far.with_wait(6 * SECOND).acquire().await }).await;
    let mut crowd = JoinSet::new();
    for _ in 0..3 {
        let near = scene.client().await.semaphore("pool", PERMITS);
        crowd.spawn(async move {
            loop {
                let permit = near.acquire().await;
                sleep(5 * MILLISECOND).await;
                drop(permit);
            }
        });
    }
    sleep(delay).await;
    blocker.release().await.unwrap();
    (waiter.await.unwrap(), crowd)
}

#[tokio::test(start_paused = true)]
async fn a_permit_that_was_granted_lasts_its_ttl() {
    for profile in [Profile::Plain, Profile::Postgres, Profile::MySql] {
        let scene = Scene::new(profile, 1);
        let (permit, _crowd) = hand_off(&scene, SECOND / 2).await;
        match permit {
            Ok(permit) => {
                sleep(12 * SECOND).await;
                assert!(permit.is_held(), "{profile:?}: {:?}", permit.check());
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::Contended, "{profile:?}: {error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn a_confirmation_that_nearer_clients_defeat_reports_no_outage() {
    for profile in [Profile::Plain, Profile::Postgres, Profile::MySql] {
        // The confirmation ends with the call timeout, with the wait, and after the wait.
        for delay in [SECOND / 2, 3 * SECOND, SECOND * 11 / 2] {
            let error = hand_off(&Scene::new(profile, 1), delay).await.0;
            let error = error.map(drop).unwrap_err();
            let case = format!("{profile:?} after {delay:?}: {error}");
            assert_eq!(error.kind(), ErrorKind::Contended, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_exclusive_waiter_starts_on_a_short_lease() {
    for profile in [Profile::Plain, Profile::Postgres, Profile::MySql] {
        let scene = Scene::new(profile, 1);
        let (holder, waiter) = (scene.client().await, scene.client().await);
        for (mode, is_short) in [("write", true), ("read", false), ("permit", false)] {
            let blocker = holder.lock("a").acquire().await.unwrap();
            let (book, pool) = (waiter.rw_lock("a"), waiter.semaphore("a", PERMITS));
            let next = enqueue(async move {
                match mode {
                    "write" => book.write().await,
                    "read" => book.read().await,
                    _ => pool.acquire().await,
                }
            });
            let next = next.await;
            blocker.release().await.unwrap();
            let next = next.await.unwrap().unwrap();
            assert_eq!(
                next.remaining() < 9 * SECOND,
                is_short,
                "{profile:?}: {mode}"
            );
            next.release().await.unwrap();
        }
    }
}
