//! Scenes that use the client's public API.

use std::time::Duration;

use leasehold::{Error, Guard, JobOutcome, Renew};
use leasehold_testkit::UnlessBusy;
use leasehold_tests::ordered_queue::{
    Protocol,
    explorer::{Actor, TTL, World},
};
use tokio::{
    join,
    time::{sleep, timeout},
};

use super::millis;

/// A call that is abandoned this soon is not retried, so its parked write can still succeed.
const ONE_TRY: Duration = millis(200);

/// Waits for a guard, and releases it after a moment.
async fn take_turn(actor: &Actor, acquire: impl Future<Output = Result<Guard, Error>>) {
    let guard = actor.wait(acquire).await;
    release_after(actor, guard, millis(100)).await;
}

async fn release_after(actor: &Actor, guard: Option<Guard>, span: Duration) {
    if let Some(guard) = guard {
        sleep(span).await;
        actor.call(guard.release()).await;
    }
}

/// Gives a parked write a point to arrive at after the last renewal, and leaves the release out.
async fn end_while_held(world: &World<impl Protocol>, actor: &Actor) {
    actor.call(timeout(ONE_TRY, actor.ping())).await;
    world.end_faults();
}

/// The holder leaves just before the waiter's heartbeat, when the waiter's leases are oldest.
pub(super) async fn hand_off(world: &World<impl Protocol>) {
    let holder = world.actor();
    let waiter = world.actor();
    let guard = holder.lock("a").acquire().await.unwrap();
    let lock = waiter.lock("a");
    join!(take_turn(&waiter, lock.acquire()), async {
        sleep(millis(2600)).await;
        world.begin_faults();
        holder.call(guard.release()).await;
    });
}

/// A try on a spare lease that is about to expire. The next call reuses its key.
pub(super) async fn withdrawal(world: &World<impl Protocol>) {
    let actor = world.actor();
    let lock = actor.lock("a");
    take_turn(&actor, lock.acquire()).await;
    sleep(TTL + millis(200)).await;
    world.begin_faults();
    let guard = actor
        .call(async { lock.try_acquire().await.unless_busy() })
        .await
        .flatten();
    release_after(&actor, guard, millis(100)).await;
    sleep(millis(100)).await;
    take_turn(&actor, lock.acquire()).await;
}

/// An extension moves the entry just before a renewal is due.
pub(super) async fn extension(world: &World<impl Protocol>) {
    let actor = world.actor();
    let guard = actor.lock("a").acquire().await.unwrap();
    sleep(millis(2800)).await;
    world.begin_faults();
    actor
        .call(timeout(ONE_TRY, guard.extend(TTL + millis(1000))))
        .await;
    sleep(millis(4500)).await;
    end_while_held(world, &actor).await;
}

pub(super) async fn note(world: &World<impl Protocol>) {
    let actor = world.actor();
    let leadership = actor.election("a").campaign("old").await.unwrap();
    sleep(millis(2800)).await;
    world.begin_faults();
    actor.call(leadership.proclaim("new")).await;
    sleep(millis(700)).await;
    world.end_faults();
}

/// A downgrade admits a waiting reader.
pub(super) async fn downgrade(world: &World<impl Protocol>) {
    let writer = world.actor();
    let reader = world.actor();
    let guard = writer.rw_lock("a").write().await.unwrap();
    let lock = reader.rw_lock("a");
    join!(take_turn(&reader, lock.read()), async {
        sleep(millis(100)).await;
        world.begin_faults();
        let guard = writer.call(guard.downgrade()).await;
        release_after(&writer, guard, millis(50)).await;
    });
}

/// Two readers join while the one whose token they share leaves.
pub(super) async fn readers(world: &World<impl Protocol>) {
    let first = world.actor();
    let guard = first.rw_lock("a").read().await.unwrap();
    let join_after = async |span| {
        let actor = world.actor();
        sleep(span).await;
        actor
            .call(async { actor.rw_lock("a").try_read().await.unless_busy() })
            .await
    };
    world.begin_faults();
    let _guards = join!(
        join_after(millis(0)),
        release_after(&first, Some(guard), millis(100)),
        join_after(millis(200))
    );
    world.end_faults();
}

/// A waiter gets the second of two permits.
pub(super) async fn permits(world: &World<impl Protocol>) {
    let holder = world.actor();
    let waiter = world.actor();
    let _first = holder.semaphore("a", 2).acquire().await.unwrap();
    let second = holder.semaphore("a", 2).acquire().await.unwrap();
    let semaphore = waiter.semaphore("a", 2);
    join!(take_turn(&waiter, semaphore.acquire()), async {
        sleep(millis(100)).await;
        world.begin_faults();
        holder.call(second.release()).await;
    });
}

/// One client tries to take two names, and another then one of them.
pub(super) async fn two_names(world: &World<impl Protocol>) {
    let actor = world.actor();
    let rival = world.actor();
    let both = actor.lock_all(["a", "b"]);
    world.begin_faults();
    join!(
        actor.call(async { both.try_acquire().await.unless_busy() }),
        async {
            sleep(millis(100)).await;
            rival
                .call(async { rival.lock("b").try_acquire().await.unless_busy() })
                .await
        }
    );
}

/// A hand-over follows an extension, which may still be in flight.
pub(super) async fn detach(world: &World) {
    let actor = world.actor();
    let guard = actor.lock("a").acquire().await.unwrap();
    world.begin_faults();
    actor.call(guard.extend(TTL + millis(1000))).await;
    actor.call(guard.into_lease()).await;
}

pub(super) async fn adoption(world: &World) {
    let guard = world.actor().lock("a").acquire().await.unwrap();
    let lease = guard.into_lease().await.unwrap();
    let adopter = world.actor();
    sleep(millis(2000)).await;
    world.begin_faults();
    let guard = adopter.call(adopter.adopt(lease)).await;
    release_after(&adopter, guard, millis(100)).await;
}

/// Another process renews a lease that has been adopted.
pub(super) async fn shared_lease(world: &World) {
    let adopter = world.actor();
    let other = world.actor();
    let guard = other.lock("a").acquire().await.unwrap();
    let lease = guard.into_lease().await.unwrap();
    let guard = adopter.adopt(lease.clone()).await.unwrap();
    guard.extend(TTL).await.unwrap();
    sleep(millis(1000)).await;
    world.begin_faults();
    other.call(timeout(ONE_TRY, other.renew(&lease, TTL))).await;
    sleep(millis(3000)).await;
    end_while_held(world, &adopter).await;
}

/// The adopter's deadline passes after another process has renewed the lease.
pub(super) async fn expired_adopter(world: &World) {
    let adopter = world.actor();
    let other = world.actor();
    let guard = other.lock("a").acquire().await.unwrap();
    let lease = guard.into_lease().await.unwrap();
    let guard = adopter
        .adopt_with(lease.clone(), Renew::Never)
        .await
        .unwrap();
    guard.extend(TTL).await.unwrap();
    sleep(TTL - millis(500)).await;
    world.begin_faults();
    other.call(other.renew(&lease, TTL)).await;
    sleep(millis(1000)).await;
    world.end_faults();
}

/// A writer's lease is presented again after its downgrade.
pub(super) async fn stale_lease(world: &World) {
    let adopter = world.actor();
    let other = world.actor();
    let guard = other.rw_lock("a").write().await.unwrap();
    let lease = guard.into_lease().await.unwrap();
    let guard = adopter.adopt(lease.clone()).await.unwrap();
    // The adopter's marker would keep the old lease out by itself.
    let reader = guard.downgrade().await.unwrap();
    reader.into_lease().await.unwrap();
    world.begin_faults();
    assert!(other.call(other.adopt(lease)).await.is_none());
}

pub(super) async fn min_hold(world: &World) {
    let actor = world.actor();
    let lock = actor.lock("a").with_min_hold(TTL * 2);
    world.begin_faults();
    take_turn(&actor, lock.acquire()).await;
}

/// etcd rounds the extension up to two seconds, which the rest of the hold does not cover.
pub(super) async fn end_of_min_hold(world: &World) {
    let actor = world.actor();
    let lock = actor.lock("a").with_ttl(millis(1000)).with_min_hold(TTL);
    let guard = lock.with_renew(Renew::Never).acquire().await.unwrap();
    sleep(TTL - millis(700)).await;
    world.begin_faults();
    actor.call(guard.extend(millis(100))).await;
}

/// Unless its process dies, a job's result is recorded.
pub(super) async fn job_record(world: &World) {
    let actor = world.actor();
    let job = actor.lock("job").once_per(TTL * 360).with_record(true);
    let work = async |_: &Guard| {
        sleep(millis(100)).await;
        world.begin_faults();
        Ok::<_, ()>(())
    };
    let ended = actor.call(job.run(work)).await;
    world.settle().await;
    if ended.is_some() && !actor.has_crashed() {
        let record = actor.job("job").await.unwrap().unwrap();
        assert_eq!(record.last_run.outcome, JobOutcome::Succeeded);
    }
}
