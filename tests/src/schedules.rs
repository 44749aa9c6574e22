//! The stores that can be simulated, and schedules played on them until one fails.

#![allow(clippy::missing_panics_doc)] // part of tests: a panic is how they tell

use std::{fmt, ops::Range};

use leasehold_testkit::sim::{self, Outcome, Plan};

use crate::{
    ordered_queue::{self, Etcd, ZooKeeper},
    sim_register::{Profile, Scenario},
    simulated::Setup,
};

/// A store that can be simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // tests name them
pub enum Simulated {
    /// The memory store, behind a wire that loses messages.
    Memory,
    /// The register store, on machines without a common clock.
    Register(Profile),
    /// The Redis backend, over connections to a server that runs the shipped scripts.
    Redis,
    /// The register store, over a connection that batches like PostgreSQL's.
    Batched(Scenario),
    /// The queue algorithm of etcd and ZooKeeper, over a simulated etcd.
    OrderedQueue,
    /// The same over a simulated ZooKeeper.
    QueueSessions,
}

impl Simulated {
    /// All of them.
    pub const ALL: [Self; 12] = [
        Self::Memory,
        Self::Register(Profile::Plain),
        Self::Register(Profile::Postgres),
        Self::Register(Profile::MySql),
        Self::Register(Profile::Bucket),
        Self::Redis,
        Self::Batched(Scenario::Batches),
        Self::Batched(Scenario::Failover),
        Self::Batched(Scenario::Overflow),
        Self::Batched(Scenario::Overload),
        Self::OrderedQueue,
        Self::QueueSessions,
    ];

    /// How many schedules make one batch.
    #[must_use]
    pub const fn few(self) -> u64 {
        match self {
            Self::Memory => 2_000,
            Self::Register(_) => 1_000,
            Self::OrderedQueue => 400,
            Self::Redis | Self::QueueSessions => 200,
            Self::Batched(Scenario::Batches | Scenario::Failover) => 30,
            Self::Batched(Scenario::Overflow) => 6,
            Self::Batched(Scenario::Overload) => 2,
        }
    }

    /// The schedule of `seed`.
    #[must_use]
    pub fn plan(self, seed: u64) -> Plan {
        match self {
            Self::Batched(scenario) => scenario.plan(seed),
            _ => Plan::new(seed),
        }
    }

    /// Plays `plan` with what ships.
    #[must_use]
    pub fn play(self, plan: Plan) -> Outcome {
        match self {
            Self::Memory => sim::run(plan, None),
            Self::Register(profile) => profile.play(plan),
            Self::Redis => Setup::default().play(plan),
            Self::Batched(scenario) => scenario.play(plan),
            Self::OrderedQueue => ordered_queue::play::<Etcd>(plan),
            Self::QueueSessions => ordered_queue::play::<ZooKeeper>(plan),
        }
    }

    /// Plays the schedules of `seeds` until one fails. What went wrong, in a schedule as small as
    /// can be found.
    #[must_use]
    pub fn failure(self, seeds: Range<u64>) -> Option<String> {
        let fails = |outcome: &Outcome| !outcome.violations.is_empty();
        let failed = sim::find(seeds, |seed| self.play(self.plan(seed)), fails)?;
        let seed = failed.plan.seed;
        let report = match self {
            // Too large to shrink or to print.
            Self::Batched(Scenario::Overload) => failed.violations[0].to_string(),
            _ => sim::smallest(failed, |plan| self.play(plan)).report(),
        };
        Some(format!(
            "{report}\nThis is what is left of schedule {seed}. All of it: \
             cargo xtask simulate --store {self} --seed {seed}"
        ))
    }

    /// The schedules of `seeds` are as they should be.
    pub fn passes(self, seeds: Range<u64>) {
        if let Some(failure) = self.failure(seeds) {
            panic!("{failure}");
        }
    }

    /// The same seed is the same schedule, to the last message.
    pub fn replays(self) {
        for seed in 0..20 {
            let records = || self.play(self.plan(seed)).records;
            assert_eq!(records(), records(), "{seed}");
        }
    }
}

impl fmt::Display for Simulated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Memory => "memory",
            Self::Register(Profile::Plain) => "register",
            Self::Register(Profile::Postgres) => "postgres",
            Self::Register(Profile::MySql) => "mysql",
            Self::Register(Profile::Bucket) => "bucket",
            Self::Redis => "redis",
            Self::Batched(Scenario::Batches) => "batches",
            Self::Batched(Scenario::Failover) => "failover",
            Self::Batched(Scenario::Overflow) => "overflow",
            Self::Batched(Scenario::Overload) => "overload",
            Self::OrderedQueue => "line",
            Self::QueueSessions => "line-sessions",
        })
    }
}
