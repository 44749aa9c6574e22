//! What a client must achieve on a bad network, as long as the store answers each request within
//! the call timeout. [`spec`](crate::spec) has the rules for what it must never do.
//!
//! Each rule crosses every kind of call with every [`Condition`] that it is about, and panics with
//! all violations. A [`Network`] is a real server behind proxies, or a [`Simulated`] store.

use std::time::Duration;

use leasehold::{Client, ClientBuilder, ErrorKind, Guard};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

pub use self::{calls::*, holders::*, simulated::Simulated, stopwatch::Stopwatch, waiters::*};
#[doc(hidden)]
pub use self::{deadlines::*, order::*};

mod calls;
mod deadlines;
mod holders;
mod order;
mod simulated;
mod stopwatch;
mod waiters;

const SECOND: Duration = Duration::from_secs(1);

/// Round trips below the hedging delay, above it, and above twice that.
const LATENCIES: [u64; 3] = [600, 1400, 2700];

/// Far above the default, so that no rule is met by a timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// A store, and the network between it and all its clients.
pub trait Network: Sync {
    /// Connects a new client.
    fn connect(&self, builder: ClientBuilder) -> impl Future<Output = Client> + Send;

    /// Applies from now on.
    fn set(&self, condition: Condition);

    /// How many connections and requests have reached the busiest host so far.
    fn traffic(&self) -> (u64, u64);
}

/// What the network does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a network must provide each
pub enum Condition {
    /// Nothing goes wrong.
    Healthy,
    /// Every round trip takes this long.
    Slow(Duration),
    /// Open connections are dead, and new ones work.
    Dropped(Symptom),
    /// Open connections are silent, and new ones fail.
    Outage(Symptom),
    /// Requests arrive, and get no reply.
    Stalled,
}

/// How a connection fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a network must provide each
pub enum Symptom {
    /// It is closed when it is used.
    Reset,
    /// It never answers.
    Silence,
}

/// On a store that has become slow, every release is confirmed within twelve round trips, and no
/// request is left in a queue.
pub async fn releases_are_confirmed(network: &impl Network) {
    let mut faults = Vec::new();
    for latency in LATENCIES.map(Duration::from_millis) {
        network.set(Condition::Healthy);
        let mut held = Vec::new();
        for (is_dropped, min_hold) in [(false, 0), (true, 0), (false, 600), (true, 600)] {
            let client = connect(network).await;
            let name = format!("{latency:?}, dropped: {is_dropped}, minimum hold: {min_hold}");
            let mut lock = client.lock(&name).with_ttl(60 * SECOND);
            if min_hold > 0 && client.capabilities().min_hold {
                lock = lock.with_min_hold(min_hold * SECOND);
            }
            held.push((
                name,
                lock.acquire().await.expect("free"),
                client,
                is_dropped,
            ));
        }
        sleep(SECOND).await;
        network.set(Condition::Slow(latency));
        let (meter, clients) = (Meter::start(network), held.len());
        let release = |(name, guard, client, is_dropped): (String, Guard, Client, bool)| async move {
            let begun = Instant::now();
            if is_dropped {
                drop(guard);
            } else if let Err(error) = guard.release().await
                && error.kind() == ErrorKind::Lost
            {
                return Some(format!("{name}: {error}"));
            }
            let left = (latency * 12 + 2 * SECOND).saturating_sub(begun.elapsed());
            let confirmed = client.shutdown(left).await;
            confirmed.err().map(|error| format!("{name}: {error}"))
        };
        let releases = JoinSet::from_iter(held.into_iter().map(release));
        faults.extend(releases.join_all().await.into_iter().flatten());
        faults.extend(meter.excess(network, clients));
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// A holder whose renewal is pending renews within about two seconds of an outage's end.
pub async fn holders_reconnect(network: &impl Network, symptoms: &[Symptom]) {
    let (ttl, mut faults) = (36 * SECOND, Vec::new());
    for &symptom in symptoms {
        let client = connect(network).await;
        let lock = client.lock(format!("{symptom:?}")).with_ttl(ttl);
        let guard = lock.acquire().await.expect("free");
        sleep(ttl / 4).await;
        network.set(Condition::Outage(symptom));
        sleep(ttl / 12 + 8 * SECOND).await;
        let (deadline, stopwatch) = (guard.deadline(), Stopwatch::start());
        network.set(Condition::Healthy);
        while guard.deadline() == deadline && guard.is_held() {
            sleep(SECOND / 50).await;
        }
        // The rest is for the login and the renewal on a busy machine.
        let took = stopwatch.elapsed();
        if took > SECOND * 7 / 2 || !guard.is_held() {
            faults.push(format!("{symptom:?}: {:?} after {took:?}", guard.check()));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// A client that holds, releases and waits makes few requests and connections to a stalled store.
pub async fn a_stall_causes_little_traffic(network: &impl Network) {
    let client = connect(network).await;
    let lock = |name| {
        client
            .lock(name)
            .with_ttl(18 * SECOND)
            .with_wait(15 * SECOND)
    };
    let _kept = lock("kept").acquire().await.expect("free");
    let released = lock("released").acquire().await.expect("free");
    network.set(Condition::Stalled);
    let meter = Meter::start(network);
    drop(released);
    let waited = lock("awaited").acquire().await;
    assert!(waited.is_err(), "it was granted without a reply");
    // Each of the three calls may have a connection of its own.
    assert_eq!(meter.excess(network, 3), None);
}

/// Once a client has seen that its store is slow, its calls open no further connections. Each would
/// add a handshake to the load, and keep an overloaded store or client from recovering.
pub async fn a_slow_store_keeps_its_connections(network: &impl Network) {
    // No renewal falls due, for which a pool would need another connection.
    let builder = Client::builder().ttl(60 * SECOND).call_timeout(60 * SECOND);
    let client = network.connect(builder).await;
    let cycles = async |count| {
        for _ in 0..count {
            let guard = client.lock("slow").acquire().await.expect("free");
            client.inspect("slow").await.expect("readable");
            guard.release().await.expect("held");
        }
    };
    cycles(1).await;
    network.set(Condition::Slow(2 * SECOND));
    cycles(2).await;
    let before = network.traffic().0;
    cycles(3).await;
    let opened = network.traffic().0 - before;
    // A sweep of unused names starts at a random time, and can make a pool grow.
    assert!(opened <= 2, "nine calls opened {opened} connections");
}

async fn connect(network: &impl Network) -> Client {
    let builder = Client::builder().connect_timeout(CONNECT_TIMEOUT);
    network.connect(builder).await
}

/// The traffic since it was started.
struct Meter {
    begun: Instant,
    before: (u64, u64),
}

impl Meter {
    fn start(network: &impl Network) -> Self {
        Self {
            begun: Instant::now(),
            before: network.traffic(),
        }
    }

    /// A violation if `callers` made over two connections or six requests per second each.
    fn excess(&self, network: &impl Network, callers: usize) -> Option<String> {
        let (now, elapsed) = (network.traffic(), self.begun.elapsed());
        let (connections, requests) = (now.0 - self.before.0, now.1 - self.before.1);
        let allowed = (elapsed.as_secs() + 1) * callers as u64;
        (connections > 2 * allowed || requests > 6 * allowed)
            .then(|| format!("{connections} connections and {requests} requests in {elapsed:?}"))
    }
}
