//! A service that takes one lock per request, beside a few long locks.

use std::{ops::Range, sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::sleep};

use super::{
    MILLISECOND, SECOND,
    store::{Store, fraction},
};
use crate::{Client, Error, Guard, Lock, driver::state::LockState, random::Random};

pub(super) const WAIT: Duration = Duration::from_secs(5);
const HOLD: Duration = Duration::from_millis(20);

pub(super) struct Service {
    pub(super) store: Store,
    pub(super) clients: Vec<Client>,
    long_locks: Vec<Guard>,
    random: Random,
}

/// One acquire. Its times count from the start of its load.
pub(super) struct Call {
    client: usize,
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) error: Option<Error>,
}

pub(super) struct Calls(pub(super) Vec<Call>);

/// A lock that no other call wants.
pub(super) fn free(client: &Client, number: usize) -> Lock {
    client.lock(format!("order-{number}")).with_wait(WAIT)
}

impl Service {
    pub(super) async fn start(clients: u64) -> Self {
        Self::on(Store::new(0), clients, 0).await
    }

    pub(super) async fn on(store: Store, clients: u64, seed: u64) -> Self {
        let connect = |number| {
            let builder = Client::builder().random(Random::seeded(seed * 100 + number));
            builder.build(store.clone()).unwrap()
        };
        let clients = Vec::from_iter((1..=clients).map(connect));
        let mut long_locks = Vec::new();
        for (number, client) in clients.iter().cycle().take(8).enumerate() {
            let lock = client.lock(format!("leader-{number}"));
            long_locks.push(lock.acquire().await.unwrap());
            // Their renewals are spread over the interval.
            sleep(1250 * MILLISECOND).await;
        }
        Self {
            store,
            clients,
            long_locks,
            random: Random::seeded(seed * 100 + 99),
        }
    }

    /// Without them, no renewal tells a client how its store is doing.
    pub(super) fn without_long_locks(mut self) -> Self {
        self.long_locks.clear();
        self
    }

    /// Poisson arrivals at `rate` calls a second.
    pub(super) async fn offer(
        &self,
        rate: f64,
        seconds: u32,
        lock: impl Fn(&Client, usize) -> Lock + Send,
    ) -> Calls {
        self.run(self.poisson(rate, &(0..seconds)), lock).await
    }

    pub(super) fn poisson(&self, rate: f64, seconds: &Range<u32>) -> Vec<Duration> {
        let next = |at: &Duration| Some(*at + SECOND.mul_f64(-fraction(&self.random).ln() / rate));
        let arrivals = std::iter::successors(Some(seconds.start * SECOND), next);
        Vec::from_iter(arrivals.take_while(|it| *it < seconds.end * SECOND))
    }

    pub(super) async fn run(
        &self,
        arrivals: Vec<Duration>,
        lock: impl Fn(&Client, usize) -> Lock + Send,
    ) -> Calls {
        let start = self.store.clock.now();
        let mut calls = JoinSet::new();
        for (number, began) in arrivals.into_iter().enumerate() {
            let clock = self.store.clock.clone();
            clock.sleep_until(start.after(began)).await;
            let client = self.random.dice() as usize % self.clients.len();
            let lock = lock(&self.clients[client], number);
            calls.spawn(async move {
                let acquired = lock.acquire().await;
                let ended = clock.now() - start;
                let error = match acquired {
                    Ok(guard) => {
                        sleep(HOLD).await;
                        let _ = guard.release().await;
                        None
                    }
                    Err(error) => Some(error),
                };
                Call {
                    client,
                    began,
                    ended,
                    error,
                }
            });
        }
        Calls(calls.join_all().await)
    }

    pub(super) fn lost(&self) -> usize {
        self.long_locks.iter().filter(|it| !it.is_held()).count()
    }

    /// How many owners the clients remember beside the long locks.
    pub(super) fn owners(&self) -> usize {
        self.states().len()
    }

    pub(super) fn states(&self) -> Vec<Arc<LockState>> {
        let all = (self.clients.iter()).flat_map(|it| it.driver().shared.registry.all());
        all.filter(|it| !it.name.as_str().starts_with("leader"))
            .collect()
    }
}

impl Calls {
    pub(super) fn granted(&self) -> impl Iterator<Item = &Call> {
        self.0.iter().filter(|it| it.error.is_none())
    }

    /// The longest time without a grant, in a load of this `duration`.
    pub(super) fn longest_gap(&self, duration: Duration) -> Duration {
        let mut times = Vec::from_iter(self.granted().map(|it| it.ended));
        times.extend([Duration::ZERO, duration]);
        times.sort();
        times.windows(2).map(|it| it[1] - it[0]).max().unwrap()
    }

    /// The grants of the client that got the fewest, as a fraction of an equal share.
    pub(super) fn smallest_share(&self, clients: u64) -> f64 {
        let mut grants = vec![0; clients as usize];
        self.granted().for_each(|it| grants[it.client] += 1);
        let fewest = grants.iter().min().unwrap();
        (fewest * clients) as f64 / self.granted().count().max(1) as f64
    }

    pub(super) fn errors(&self) -> impl Iterator<Item = &Error> {
        self.0.iter().filter_map(|it| it.error.as_ref())
    }

    pub(super) fn longest(&self) -> Duration {
        self.0.iter().map(|it| it.ended - it.began).max().unwrap()
    }

    /// When the last call began that failed or took longer than `usual`.
    pub(super) fn normal_after(&self, usual: Duration) -> Duration {
        let is_bad = |it: &&Call| it.error.is_some() || it.ended - it.began > usual;
        let bad = self.0.iter().filter(is_bad);
        bad.map(|it| it.began).max().unwrap_or_default()
    }
}
