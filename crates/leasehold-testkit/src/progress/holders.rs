//! A healthy holder keeps its lock, whatever happens to other clients, to other names, or just
//! before.

use std::time::Duration;

use leasehold::{Client, ClientBuilder, ErrorKind, Guard};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{CONNECT_TIMEOUT, Condition, Network, SECOND, Symptom, connect};

/// A [`Network`] on which each client can have a latency of its own.
pub trait Routes: Network {
    /// Connects a new client. The function sets its round trip.
    fn connect_apart(
        &self,
        builder: ClientBuilder,
    ) -> impl Future<Output = (Client, impl Fn(Duration) + Send)> + Send;
}

/// The waiters for one lock.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // a test fills in every field
pub struct Waiters {
    /// How many there are.
    pub count: u32,
    /// Their TTL, which determines how often they send heartbeats.
    pub ttl: Duration,
    /// After how long each gives up, and joins the queue again.
    pub wait: Duration,
}

impl Waiters {
    /// `count` waiters with the default TTL, which never give up.
    #[must_use]
    pub const fn patient(count: u32) -> Self {
        let (ttl, wait) = (Duration::from_secs(30), Duration::from_secs(3600));
        Self { count, ttl, wait }
    }
}

/// A holder 250 ms from the store keeps its lock for two TTLs beside `waiters` near the store. It
/// always has the quarter of its TTL left that the CLI needs, and they all follow its release.
pub async fn waiters_cost_no_lock(network: &impl Routes, ttl: Duration, waiters: Waiters) {
    let mut clients = Vec::new();
    for _ in 0..6 {
        clients.push(connect(network).await);
    }
    let (holder, set_round_trip) = network.connect_apart(patient()).await;
    let name = format!("{waiters:?}");
    let lock = holder.lock(&name).with_ttl(ttl);
    let guard = lock.acquire().await.expect("free");
    set_round_trip(SECOND / 4);
    let mut tasks = JoinSet::new();
    for (number, client) in (0..waiters.count).zip(clients.iter().cycle()) {
        let lock = client.lock(&name).with_ttl(waiters.ttl);
        let lock = lock.with_wait(waiters.wait);
        tasks.spawn(async move {
            // Evenly spread heartbeats leave the shortest gaps.
            sleep(3 * SECOND * number / waiters.count).await;
            while lock.acquire().await.is_err() {}
        });
    }
    let runs_low = async {
        while guard.remaining() > ttl / 4 {
            sleep(SECOND / 10).await;
        }
    };
    let ran_low = timeout(ttl * 2, runs_low).await.is_ok();
    assert!(!ran_low, "{name}: {:?} was left", guard.remaining());
    assert!(tasks.try_join_next().is_none(), "{name}: one did not wait");
    let released = guard.release().await;
    assert!(!is_lost(&released), "{name}: {released:?}");
    let followed = timeout(ttl + SECOND * waiters.count, tasks.join_all()).await;
    assert!(followed.is_ok(), "{name}: not all of them followed");
}

/// The release of a valid lock reports no loss, although it arrives after the next holder's grant.
pub async fn a_late_release_is_no_loss(network: &impl Routes) {
    let rival = connect(network).await;
    let (holder, set_round_trip) = network.connect_apart(patient()).await;
    let lock = holder.lock("late").with_ttl(SECOND * 3 / 2);
    let guard = lock.acquire().await.expect("free");
    set_round_trip(SECOND * 9 / 2);
    guard.check().expect("just acquired");
    let next = rival.lock("late").with_ttl(30 * SECOND);
    let (released, next) = tokio::join!(guard.release(), next.acquire());
    assert!(!is_lost(&released), "{released:?}");
    next.expect("free").release().await.expect("still held");
}

/// A holder survives an outage that follows soon after another, although both together outlast its
/// TTL.
pub async fn a_second_outage_costs_no_lock(network: &impl Network) {
    let client = connect(network).await;
    let lock = client.lock("twice").with_ttl(18 * SECOND);
    let guard = lock.acquire().await.expect("free");
    for _ in 0..2 {
        network.set(Condition::Outage(Symptom::Reset));
        sleep(9 * SECOND).await;
        network.set(Condition::Healthy);
        sleep(4 * SECOND).await;
    }
    guard.release().await.expect("still held");
}

/// `client` holds twelve locks, so that some share each renewal. `afflict` makes the requests for the name
/// `afflicted` hang or fail, which costs none of the others its lock.
pub async fn a_name_costs_no_other_its_lock(
    client: &Client,
    ttl: Duration,
    afflict: impl Future<Output = ()> + Send,
) {
    let names = (0..11).map(|it| it.to_string()).chain(["afflicted".into()]);
    let locks = names.map(|name| client.lock(name).with_ttl(ttl));
    let acquires = locks.map(|lock| async move { lock.acquire().await.expect("free") });
    let mut guards: Vec<Guard> = JoinSet::from_iter(acquires).join_all().await;
    afflict.await;
    sleep(ttl * 2).await;
    guards.retain(|it| !it.is_held());
    let lost = Vec::from_iter(guards.iter().map(|it| it.name().as_str()));
    assert_eq!(lost, ["afflicted"]);
}

/// `client` holds 24 locks of different ages, so that every renewal of the name `tardy` shares a batch
/// with some. `delay` makes its replies take a quarter of the TTL, which costs no lock.
pub async fn a_late_name_keeps_its_lock(
    client: &Client,
    ttl: Duration,
    delay: impl Future<Output = ()> + Send,
) {
    let mut guards = Vec::new();
    // In a cluster, the braces put the others on one shard.
    let others = (0..24).map(|it| format!("{{punctual}} {it}"));
    for name in others.chain(["tardy".into()]) {
        let lock = client.lock(name).with_ttl(ttl);
        let (guard, ()) = tokio::join!(biased; lock.acquire(), sleep(ttl / 3 / 24));
        guards.push(guard.expect("free"));
    }
    delay.await;
    sleep(ttl * 3 / 2).await;
    guards.retain(|it| !it.is_held());
    let lost = Vec::from_iter(guards.iter().map(|it| it.name().as_str()));
    assert!(lost.is_empty(), "{lost:?}");
}

fn patient() -> ClientBuilder {
    let builder = Client::builder().connect_timeout(CONNECT_TIMEOUT);
    builder.call_timeout(20 * SECOND)
}

fn is_lost(result: &leasehold::Result<()>) -> bool {
    matches!(result, Err(error) if error.kind() == ErrorKind::Lost)
}
