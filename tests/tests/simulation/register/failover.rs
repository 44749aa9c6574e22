//! A SQL standby takes over that still shows holders and waiters which have left.

#![allow(
    clippy::disallowed_methods,
    reason = "tokio's clock is the simulation's true time"
)]

use std::time::Duration;

use leasehold::{Client, HolderKind};
use leasehold_core::register::GracePeriod;
use leasehold_testkit::{
    UnlessBusy,
    progress::{Condition, Network, Symptom},
};
use leasehold_tests::sim_register::Profile;
use tokio::time::{Instant, sleep};

use super::scene::{MILLISECOND, SECOND, Scene, enqueue};

const LONG: Duration = Duration::from_secs(600);

/// The grace period, and a few round trips.
const SOON: Duration = GracePeriod::LENGTH.saturating_add(Duration::from_millis(300));

/// For each profile, the seeds with and without clients that make no edits.
fn scenes() -> impl Iterator<Item = Scene> {
    let seeds = |profile| (0..4).map(move |seed| Scene::new(profile, seed));
    [Profile::Postgres, Profile::MySql]
        .into_iter()
        .flat_map(seeds)
}

async fn clients(scene: &Scene) -> [Client; 3] {
    [
        scene.client().await,
        scene.client().await,
        scene.client().await,
    ]
}

async fn time_to_lock(client: &Client, name: &str) -> Duration {
    let began = Instant::now();
    let _guard = client.lock(name).with_wait(LONG).acquire().await.unwrap();
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_free_name_is_granted_when_the_grace_period_ends() {
    for scene in scenes() {
        let [first, second, rival] = clients(&scene).await;
        let holders = [
            first.lock("idle").acquire().await.unwrap(),
            first.rw_lock("book").read().await.unwrap(),
            second.rw_lock("book").read().await.unwrap(),
            first.lock("busy").acquire().await.unwrap(),
        ];
        let mut waiters = Vec::new();
        for client in [&second, &first, &second] {
            let lock = client.lock("busy");
            waiters.push(enqueue(async move { lock.acquire().await }).await);
        }
        let standby = scene.archive.standby();
        // The last waiter withdraws, and the others are served.
        waiters.pop().unwrap().abort();
        for holder in holders {
            holder.release().await.unwrap();
        }
        for waiter in waiters {
            waiter.await.unwrap().unwrap().release().await.unwrap();
        }
        scene.archive.promote(standby);
        let took = <[_; 3]>::from(tokio::join!(
            time_to_lock(&rival, "idle"),
            time_to_lock(&rival, "book"),
            time_to_lock(&rival, "busy"),
        ));
        assert!(took.iter().all(|it| *it < SOON), "{took:?}");
    }
}

/// Another machine cannot know that the restored lease has expired meanwhile.
#[tokio::test(start_paused = true)]
async fn a_release_is_repeated_after_an_outage_that_outlasts_its_ttl() {
    for scene in scenes() {
        let [holder, rival, _] = clients(&scene).await;
        let guard = holder.lock("a").acquire().await.unwrap();
        let (standby, ttl) = (scene.archive.standby(), guard.ttl().get());
        guard.release().await.unwrap();
        sleep(2 * ttl).await;
        scene.archive.promote(standby);
        assert!(time_to_lock(&rival, "a").await < SOON);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_fails_is_sent_again() {
    for scene in scenes() {
        let [holder, rival, _] = clients(&scene).await;
        let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
        let standby = scene.archive.standby();
        guard.release().await.unwrap();
        scene.archive.promote(standby);
        scene.network.set(Condition::Outage(Symptom::Silence));
        sleep(3 * GracePeriod::LENGTH).await;
        scene.network.set(Condition::Healthy);
        assert!(time_to_lock(&rival, "a").await < 10 * SECOND);
    }
}

/// It comes in the first one's grace period, during the repeats, and after them.
#[tokio::test(start_paused = true)]
async fn a_second_failover_has_the_releases_repeated_again() {
    for delay in [SECOND, GracePeriod::LENGTH + 3 * MILLISECOND, 2 * SOON] {
        for scene in scenes() {
            let [holder, rival, _] = clients(&scene).await;
            let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
            let (first, second) = (scene.archive.standby(), scene.archive.standby());
            guard.release().await.unwrap();
            scene.archive.promote(first);
            sleep(delay).await;
            scene.archive.promote(second);
            assert!(time_to_lock(&rival, "a").await < SOON, "{delay:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_release_keeps_a_minimum_hold_until_its_end() {
    for scene in scenes() {
        let [holder, rival, _] = clients(&scene).await;
        let lock = |name, hold| holder.lock(name).with_ttl(LONG).with_min_hold(hold);
        let running = lock("running", 60 * SECOND).acquire().await.unwrap();
        let over = lock("over", 2 * SECOND).acquire().await.unwrap();
        // The last write is by another machine, so the holder cannot tell the row's age.
        let waiter = rival.lock("over").with_wait(SECOND / 2);
        waiter.acquire().await.unwrap_err();
        let standby = scene.archive.standby();
        running.release().await.unwrap();
        over.release().await.unwrap();
        scene.archive.promote(standby);
        assert!(time_to_lock(&rival, "over").await < SOON);
        sleep(50 * SECOND).await;
        let holders = rival.inspect("running").await.unwrap().holders;
        let kinds = Vec::from_iter(holders.iter().map(|it| it.kind));
        assert_eq!(kinds, [HolderKind::Kept]);
        assert!(time_to_lock(&rival, "running").await < 10 * SECOND);
    }
}

/// A queue delivers its message twice, and the failover has made the lease in it valid again.
#[tokio::test(start_paused = true)]
async fn the_release_of_a_lease_that_was_handed_over_is_not_repeated() {
    let cases = |adopts| scenes().map(move |scene| (scene, adopts));
    for (scene, adopts) in [false, true].into_iter().flat_map(cases) {
        let [first, second, rival] = clients(&scene).await;
        let guard = first.lock("a").acquire().await.unwrap();
        let lease = guard.into_lease().await.unwrap();
        let standby = scene.archive.standby();
        match adopts {
            true => first.adopt(lease.clone()).await.unwrap().release().await,
            false => first.release(lease.clone()).await,
        }
        .unwrap();
        scene.archive.promote(standby);
        // The repeats of the first client begin after this renewal.
        let lease = second.renew(&lease, LONG).await.unwrap();
        sleep(SOON).await;
        assert!(rival.lock("a").try_acquire().await.was_busy());
        second.release(lease).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn repeats_wait_for_the_reclaims_and_cost_a_read_for_each_name() {
    let scene = Scene::new(Profile::Postgres, 0);
    let client = scene.client().await;
    for name in ["a", "b"].repeat(100) {
        let guard = client.lock(name).acquire().await.unwrap();
        guard.release().await.unwrap();
    }
    let before = scene.requests();
    scene.archive.promote(scene.archive.standby());
    sleep(GracePeriod::LENGTH - SECOND / 10).await;
    assert_eq!(scene.requests(), before);
    sleep(10 * SECOND).await;
    assert_eq!(scene.requests(), before + 2);
}
