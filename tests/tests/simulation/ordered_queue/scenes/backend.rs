//! Scenes that call a backend directly, in orders that are hard to provoke through a driver.

use leasehold::backend::{Backend, CallContext, Failure, Sent};
use leasehold_core::{Attempt, Mode, Name, Released, Renewed, Request, Ttl, Wait};
use leasehold_tests::ordered_queue::{
    Fault, Protocol, Rpc,
    explorer::{Actor, TTL, World},
};
use tokio::{join, time::sleep};

use super::{
    super::fixture::{extend, renew, take, writer},
    millis,
};

fn request(name: &str, number: u128) -> Request {
    let mut request = writer(number);
    request.name = Name::new(name).unwrap();
    request.ttl = Ttl::clamped(TTL);
    request
}

async fn release(actor: &Actor<impl Backend>, request: &Request) -> Option<Released> {
    actor
        .call(actor.release(CallContext::NORMAL, &request.name, &request.owner, None))
        .await
}

fn has_entry(world: &World<impl Protocol>, request: &Request) -> bool {
    let entries = world.entries(request.name.as_str());
    entries.iter().any(|it| it.is_of(&request.owner))
}

/// A granted attempt is repeated after a force-release, before its watch has noticed that.
pub(super) async fn repeated_attempt(world: &World<impl Protocol>) {
    let actor = world.backend();
    let own = request("a", 1);
    take(&*actor, &own).await;
    world.delete_first("a");
    take(&*world.backend(), &request("a", 2)).await;
    world.begin_faults();
    actor.call(actor.acquire(CallContext::NORMAL, &own)).await;
    world.end_faults();
    release(&actor, &own).await;
}

/// A holder renews while the server still shows the entry of its ended lease or session.
pub(super) async fn ended_session(world: &World<impl Protocol>) {
    let actor = world.backend();
    let lease = take(&*actor, &request("a", 1)).await;
    world.end_session("a", millis(1500));
    world.begin_faults();
    for _ in 0..2 {
        actor.call(renew(&*actor, &lease)).await;
    }
    world.end_faults();
}

/// An earlier owner of a reader's key tries to join it, and withdraws.
pub(super) async fn reused_key(world: &World) {
    let actor = world.backend();
    let [mut earlier, mut holder] = [1, 2].map(|it| request("a", it));
    earlier.mode = Mode::Read;
    holder.mode = Mode::Read;
    holder.owner = holder.owner.with_key_of(&earlier.owner);
    take(&*actor, &holder).await;
    world.begin_faults();
    actor
        .call(actor.acquire(CallContext::NORMAL, &earlier))
        .await;
    release(&actor, &earlier).await;
}

/// Between a waiter's claim and its retry, its client needs a lease for another lock.
pub(super) async fn claim(world: &World) {
    let holder = world.backend();
    let actor = world.backend();
    let [held, mut waiting, other] = [request("a", 1), request("a", 2), request("b", 3)];
    waiting.wait = Some(Wait::new(0, None, TTL));
    take(&*holder, &held).await;
    actor.acquire(CallContext::NORMAL, &waiting).await.unwrap();
    sleep(millis(2600)).await;
    release(&holder, &held).await;
    sleep(millis(10)).await;
    world.begin_faults();
    actor
        .call(actor.acquire(CallContext::NORMAL, &waiting))
        .await;
    actor.call(actor.acquire(CallContext::NORMAL, &other)).await;
    if let ([a], [b]) = (&world.entries("a")[..], &world.entries("b")[..]) {
        assert_ne!(a.session, b.session, "one revocation would end both locks");
    }
    release(&actor, &other).await;
    sleep(millis(2000)).await;
    actor
        .call(actor.acquire(CallContext::NORMAL, &waiting))
        .await;
    world.end_faults();
    release(&actor, &waiting).await;
}

/// A create request arrives after its retry was refused and withdrawn, when the lock is free.
pub(super) async fn late_create(world: &World) {
    let holder = world.backend();
    let actor = world.backend();
    let [held, own] = [1, 2].map(|it| request("a", it));
    take(&*holder, &held).await;
    actor.fail_next(Rpc::Create, Fault::Delayed(millis(1200)));
    actor.acquire(CallContext::NORMAL, &own).await.unwrap_err();
    world.begin_faults();
    actor.call(actor.acquire(CallContext::NORMAL, &own)).await;
    let is_withdrawn = release(&actor, &own).await.is_some();
    release(&holder, &held).await;
    sleep(millis(300)).await;
    assert!(
        !(is_withdrawn && has_entry(world, &own)),
        "a withdrawn owner has an entry"
    );
}

/// An extension waits behind a hand-over.
pub(super) async fn late_renewal(world: &World) {
    let actor = world.backend();
    let lease = take(&*actor, &request("a", 1)).await;
    world.begin_faults();
    let both = async {
        let (detached, extended) = join!(
            actor.detach(CallContext::NORMAL, &lease),
            extend(&*actor, &lease)
        );
        Ok::<_, Failure>([detached?, extended?])
    };
    let answers = actor.call(both).await;
    let is_taken_back = matches!(answers, Some([Renewed::Renewed(_), Renewed::Renewed(_)]));
    assert!(!is_taken_back, "the hand-over is undone");
}

/// A holder cleans up after it learns that another process has released its lease with a minimum
/// hold. No operator deletes this name.
pub(super) async fn former_holder(world: &World) {
    let actor = world.backend();
    let other = world.backend();
    let own = request("b", 1);
    let lease = take(&*actor, &own).await;
    let released = other.release(CallContext::NORMAL, &own.name, &own.owner, Some(TTL * 2));
    assert_eq!(released.await.unwrap(), Released::Kept);
    world.begin_faults();
    if let Some(answer) = actor.call(renew(&*actor, &lease)).await {
        assert_eq!(answer, Renewed::NotOurs);
        release(&actor, &own).await;
    }
    sleep(TTL).await;
    assert!(has_entry(world, &own), "the minimum hold is cut short");
}

/// Two tries find the lock free, and both create a node. A driver withdraws no refused try.
pub(super) async fn racing_tries(world: &World<impl Protocol>) {
    let actors = [world.backend(), world.backend()];
    for actor in &actors {
        // This opens its session.
        actor
            .inspect(CallContext::NORMAL, &Name::new("a").unwrap())
            .await
            .unwrap();
    }
    let attempt = async |at: usize| {
        let (actor, own) = (&actors[at], request("a", at as u128));
        let is_granted = async {
            match actor.acquire(CallContext::NORMAL, &own).await {
                Err(failure) if failure.sent() == Sent::Maybe => Err(failure),
                answer => Ok(matches!(answer, Ok(Attempt::Granted(_)))),
            }
        };
        match actor.call(is_granted).await {
            Some(true) => {}
            Some(false) => assert!(!has_entry(world, &own), "a refused try has an entry"),
            None => drop(release(actor, &own).await),
        }
    };
    world.begin_faults();
    join!(attempt(0), attempt(1));
    world.end_faults();
}

/// While four callers of its client are still joining, a fifth appends its entry without a read.
pub(super) async fn burst(world: &World) {
    take(&*world.backend(), &request("a", 0)).await;
    let actor = world.backend();
    let waiter = |number| {
        let mut request = request("a", number);
        // This TTL needs only one lease.
        request.ttl = Ttl::clamped(TTL / 2);
        request.wait = Some(Wait::new(0, None, TTL));
        request
    };
    let stall = async |number| {
        actor.fail_next(Rpc::Grant, Fault::RequestLost);
        actor
            .call(actor.acquire(CallContext::NORMAL, &waiter(number)))
            .await;
    };
    let last = waiter(5);
    join!(stall(1), stall(2), stall(3), stall(4), async {
        sleep(millis(300)).await;
        world.begin_faults();
        actor.call(actor.acquire(CallContext::NORMAL, &last)).await;
        world.end_faults();
        release(&actor, &last).await;
    });
}
