//! Independent clients that race with requests that all differ. `LEASEHOLD_SEED` picks others.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Client, ErrorKind, Guard, Mode, Result,
    backend::{
        CallContext,
        mysql::{self, Mysql},
        postgres::{self, Postgres},
        register::{Change, Register, Written},
    },
};
use leasehold_testkit::{
    checker::{self, Expect},
    history::{History, What},
    sim::dice::Dice,
};
use tokio::{sync::Barrier, task::JoinSet, time::Instant};

use super::store::{SOON, Site, connect, retry, unique};

const CLIENTS: usize = 3;
/// For each client: enough for its requests to be batched.
const TASKS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    /// Each task takes a free name.
    Apart,
    /// All try a few names, and the winners hold until all have their answer.
    Race,
    /// The same with multi-locks only, which overlap with those of the other clients.
    MultiRace,
    /// All wait for a few names.
    Queue,
}

pub(super) fn run(site: &Site, cases: &mut JoinSet<()>) {
    let seed = std::env::var("LEASEHOLD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let own = site.clone();
    cases.spawn(async move {
        let store = own.witness.capabilities().name;
        // These stores batch the calls of a crowd. For the others, the random sequences suffice.
        if matches!(store, "etcd" | "file" | "postgres" | "redis") {
            rounds(own.clone(), Dice::new(seed)).await;
        }
        if matches!(store, "mysql" | "postgres" | "zookeeper") {
            super::batch::partly_denied(own.clone()).await;
        }
        if matches!(store, "file" | "postgres" | "zookeeper") {
            super::batch::sparse_list(&own).await;
        }
        if !own.witness.capabilities().fresh_owners {
            super::batch::one_name(&own).await;
        }
        super::batch::large(own).await;
    });
    cases.spawn(conflicting_batch(site.url.clone()));
    cases.spawn(super::bounds::owner_near_misses(site.clone()));
}

async fn rounds(site: Site, dice: Dice) {
    let (history, prefix) = (History::new(site.witness.clock()), unique("mixed"));
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(connect(&site.url, SOON).await);
    }
    let tasks = CLIENTS * TASKS;
    let repeats = std::env::var_os("LEASEHOLD_DEEP").map_or(1, |_| 20);
    for round in [
        Round::Apart,
        Round::Race,
        Round::MultiRace,
        Round::MultiRace,
        Round::Queue,
    ]
    .repeat(repeats)
    {
        let barrier = Arc::new(Barrier::new(tasks));
        let task = |at: usize| {
            let task = Task {
                site: site.clone(),
                history: history.clone(),
                barrier: Arc::clone(&barrier),
                dice: dice.split(),
                round,
            };
            task.run(clients[at % CLIENTS].clone(), prefix.clone(), at / CLIENTS)
        };
        JoinSet::from_iter((0..tasks).map(task)).join_all().await;
        for left in retry(&prefix, || site.witness.list(&prefix)).await {
            site.until_empty(&left.name).await;
        }
    }
    let expect = Expect {
        exclusion: true,
        calm: true,
        idle: None,
        faults_end: 0,
        loss_slack: SOON,
    };
    let violations = checker::check(&history.records(), &expect);
    assert!(violations.is_empty(), "{violations:#?}");
}

struct Task {
    site: Site,
    history: History,
    barrier: Arc<Barrier>,
    dice: Dice,
    round: Round,
}

impl Task {
    async fn run(self, client: Client, prefix: String, number: usize) {
        let Self { dice, round, .. } = &self;
        let (mode, ttl) = (any_mode(&client, dice), any_ttl(dice));
        let name = |mode| match (round, mode) {
            (Round::Apart, _) => unique("apart"),
            (Round::MultiRace, _) => format!("{prefix}-{number}-{}", dice.below(3)),
            (_, Mode::Permit { .. }) => format!("{prefix}-permits"),
            _ => format!("{prefix}-{}", dice.below(6)),
        };
        let must_get = matches!(round, Round::Apart | Round::Queue);
        let wait = if must_get { SOON * 2 } else { Duration::ZERO };
        self.barrier.wait().await;
        let begun = Instant::now();
        let outcome: Result<()> = async {
            if *round == Round::MultiRace || dice.chance(150) {
                let lock = client.lock_all([Mode::Exclusive; 3].map(name));
                let all = lock.with_ttl(ttl).with_wait(wait).acquire().await?;
                self.hold(all.guards(), ttl).await;
                self.assert_released(all.deadline(), all.release().await);
            } else if *round == Round::Apart && client.capabilities().min_hold && dice.chance(300) {
                let (lock, hold) = (client.lock(name(mode)).with_ttl(ttl), any_ttl(dice));
                let guard = lock.clone().with_min_hold(hold).acquire().await?;
                self.hold(std::slice::from_ref(&guard), ttl.max(hold)).await;
                self.assert_released(guard.deadline(), guard.release().await);
                let kept = self.site.status(lock.name()).await;
                let left = kept.holders.first().and_then(|it| it.remaining);
                let total = left.unwrap_or_default() + begun.elapsed();
                assert!(total > hold * 99 / 100, "minimum hold {hold:?}: {kept:?}");
            } else {
                let guard = take(&client, &name(mode), mode, ttl, wait).await?;
                self.hold(std::slice::from_ref(&guard), ttl).await;
                self.assert_released(guard.deadline(), guard.release().await);
            }
            Ok(())
        }
        .await;
        if let Err(error) = outcome {
            let is_refusal = error.kind() == ErrorKind::Busy || error.is_retryable();
            assert!(is_refusal && !must_get, "{round:?}: {error:?}");
            self.barrier.wait().await;
        }
    }

    /// Under contention a release can take longer than the short lease after a hand-off.
    fn assert_released(&self, deadline: leasehold_core::Instant, outcome: Result<()>) {
        let is_late = self.site.witness.clock().now() > deadline;
        assert!(outcome.is_ok() || is_late, "{outcome:?}");
    }

    async fn hold(&self, guards: &[Guard], ttl: Duration) {
        let record = |guard: &Guard, what| self.history.record(guard.owner().as_str(), 0, what);
        for guard in guards {
            let (name, manner, renewed) = (guard.name().to_string(), guard.mode().into(), true);
            record(
                guard,
                What::Asked {
                    name,
                    manner,
                    renewed,
                },
            );
            let (token, deadline) = (guard.fencing_token().get(), guard.deadline().as_nanos());
            record(guard, What::Granted { token, deadline });
        }
        for guard in guards {
            let stored = self.site.assert_backed(guard).await;
            assert!(stored < ttl * 11 / 10, "{guard:?}: stored for {stored:?}");
        }
        if self.round != Round::Queue {
            self.barrier.wait().await;
        }
        for guard in guards {
            let deadline = guard.deadline().as_nanos();
            record(guard, What::Release { deadline });
        }
    }
}

/// A database writes no row of a batch if one has changed. A retry would hide that from clients.
async fn conflicting_batch(url: String) {
    async fn check(table: &impl Register<Version = i64>) {
        for stale in 0..2 {
            let (keys, mut seen) = (["a", "b"].map(unique), Vec::new());
            for key in &keys {
                seen.push(
                    retry(key, || table.open(CallContext::NORMAL, key))
                        .await
                        .unwrap()
                        .version,
                );
            }
            seen[stale] ^= 1;
            let changes = [0, 1].map(|at| Change {
                key: &keys[at],
                seen: Some(&seen[at]),
                text: "partial",
                is_free: false,
                last_token: 1,
                notifications: &[],
            });
            assert_eq!(
                table.write(CallContext::NORMAL, &changes).await.unwrap(),
                Written::Changed
            );
            let other = table
                .read(CallContext::NORMAL, &keys[1 - stale])
                .await
                .unwrap();
            assert_eq!(other.unwrap().text, "");
        }
    }
    if url.starts_with("mysql") {
        let connect = || Mysql::connect(mysql::Config::from_url(&url).unwrap());
        check(retry(&url, connect).await.register()).await;
    } else if url.starts_with("postgres") {
        let connect = || Postgres::connect(postgres::Config::from_url(&url).unwrap());
        check(retry(&url, connect).await.register()).await;
    }
}

fn any_ttl(dice: &Dice) -> Duration {
    Duration::from_secs(dice.pick(&[20, 35, 45, 60]))
}

pub(super) fn any_mode(client: &Client, dice: &Dice) -> Mode {
    match dice.below(5) {
        0 if client.capabilities().shared => Mode::Read,
        1 if client.capabilities().permits => Mode::permits(3, dice.pick(&[1, 2])).unwrap(),
        _ => Mode::Exclusive,
    }
}

async fn take(
    client: &Client,
    name: &str,
    mode: Mode,
    ttl: Duration,
    wait: Duration,
) -> Result<Guard> {
    let lock = client.rw_lock(name).with_ttl(ttl).with_wait(wait);
    match mode {
        Mode::Read => lock.read().await,
        Mode::Permit { limit, weight } => {
            let permits = client.semaphore(name, limit).with_ttl(ttl);
            permits.with_wait(wait).acquire_many(weight).await
        }
        _ => lock.write().await,
    }
}
