//! How soon and how often waiters read, if a pooler drops their notifications.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use tokio::{task::JoinSet, time::sleep};

use super::*;
use crate::{Client, backend::CallContext};

const MILLISECOND: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
struct Pooler {
    cells: Cells,
    requests: Arc<AtomicU32>,
    round_trip: Duration,
    has_cheap_reads: bool,
}

impl Pooler {
    fn new(round_trip: u32, has_cheap_reads: bool) -> Self {
        Self {
            cells: Cells::default(),
            requests: Arc::default(),
            round_trip: round_trip * MILLISECOND,
            has_cheap_reads,
        }
    }

    /// A client on a machine of its own.
    fn client(&self, seed: u64) -> Client {
        let settings = Settings::new().with_clock(Clock::virtual_time());
        let settings = settings.with_random(Random::seeded(seed));
        let store = RegisterStore::new(self.clone(), settings.with_machine(&seed.to_string()));
        let builder = Client::builder().random(Random::seeded(seed));
        builder.build(store).unwrap()
    }

    async fn send<T: Send>(&self, request: impl Future<Output = T> + Send) -> T {
        self.requests.fetch_add(1, Relaxed);
        sleep(self.round_trip / 2).await;
        let reply = request.await;
        sleep(self.round_trip / 2).await;
        reply
    }
}

impl Register for Pooler {
    type Version = u64;

    fn properties(&self) -> Properties {
        Properties {
            has_cheap_reads: self.has_cheap_reads,
            ..Properties::new("pooler")
        }
    }

    async fn read(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        self.send(self.cells.read(CallContext::NORMAL, key)).await
    }

    async fn write(
        &self,
        _: &CallContext,
        changes: &[Change<'_, u64>],
    ) -> Result<Written<u64>, Failure> {
        self.send(self.cells.write(CallContext::NORMAL, changes))
            .await
    }

    async fn scan(
        &self,
        _: &CallContext,
        _: &str,
        _: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        Ok((Vec::new(), None))
    }
}

/// The averages of one grant.
#[derive(Debug, PartialEq)]
struct Cost {
    hand_off: Duration,
    requests: f64,
}

/// So many `tasks` share the `clients`, and each holds one name in a loop.
async fn contend(pooler: &Pooler, clients: u64, tasks: u32, hold: Duration) -> Cost {
    let (clock, turns) = (Clock::virtual_time(), 2 + 32 / tasks);
    let (began, mut running) = (clock.now(), JoinSet::new());
    let clients = Vec::from_iter((1..=clients).map(|seed| pooler.client(seed)));
    for client in clients.iter().cycle().take(tasks as usize) {
        let lock = client.lock("x").with_wait(Duration::from_secs(600));
        running.spawn(async move {
            for _ in 0..turns {
                let guard = lock.acquire().await.unwrap();
                sleep(hold).await;
                guard.release().await.unwrap();
            }
        });
    }
    running.join_all().await;
    Cost {
        hand_off: (clock.now() - began) / (turns * tasks) - hold,
        requests: f64::from(pooler.requests.load(Relaxed)) / f64::from(turns * tasks),
    }
}

/// The costs at the fixed interval, and with cheap reads. The times are in milliseconds.
async fn compare(round_trip: u32, clients: u64, tasks: u32, hold: u32) -> (Cost, Cost) {
    let cost = async |has_cheap_reads| {
        let pooler = Pooler::new(round_trip, has_cheap_reads);
        contend(&pooler, clients, tasks, hold * MILLISECOND).await
    };
    (cost(false).await, cost(true).await)
}

#[tokio::test(start_paused = true)]
async fn a_brief_hold_passes_on_soon_without_many_more_requests() {
    for clients in [2, 8, 16] {
        for hold in [5, 20] {
            let (fixed, cost) = compare(4, clients.into(), clients, hold).await;
            assert!(cost.hand_off <= 40 * MILLISECOND, "{cost:?}");
            assert!(cost.requests <= fixed.requests * 1.4, "{fixed:?} {cost:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_holds_cost_at_most_a_tenth_more_requests() {
    for (round_trip, clients) in [(2, 2), (4, 3), (4, 8)] {
        let (fixed, cost) = compare(round_trip, clients.into(), clients, 1000).await;
        assert!(cost.requests <= fixed.requests * 1.1, "{fixed:?} {cost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_one_client_poll_no_faster() {
    let (fixed, cost) = compare(4, 1, 8, 5).await;
    assert_eq!(cost, fixed);
}

/// A latency and a hold of zero must not make a waiter ask again without a pause.
#[tokio::test(start_paused = true)]
async fn a_waiter_sleeps_between_its_reads_of_a_new_holder() {
    let pooler = Pooler::new(0, true);
    let _holder = pooler.client(1).lock("x").acquire().await.unwrap();
    let lock = pooler.client(2).lock("x").with_wait(1000 * MILLISECOND);
    lock.acquire().await.unwrap_err();
    let requests = pooler.requests.load(Relaxed);
    assert!(requests <= 30, "{requests} requests");
}
