//! Schedules for the paths that a few tasks on a durable store never reach.

use std::{sync::LazyLock, time::Duration};

use leasehold_testkit::{
    checker::Check,
    sim::{self, Event, Outcome, Plan, dice::Dice},
};

use super::{Archive, LONGEST_PATIENCE, Profile, Server, adapt};

static NAMES: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..3000).map(|it| format!("n{it}")).collect());

/// A workload for a register that batches requests, on top of a seed's usual faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // tests name them
pub enum Scenario {
    /// Each client uses several names at once.
    Batches,
    /// The server repeatedly loses its latest commits.
    Failover,
    /// The stored queue is full at first, so waiters queue in their process.
    Overflow,
    /// Clients ask for more locks than the server can renew.
    Overload,
}

impl Scenario {
    /// The schedule of `seed`.
    #[must_use]
    pub fn plan(self, seed: u64) -> Plan {
        let mut plan = Plan::new(seed);
        match self {
            Self::Batches => {
                plan.names = vec!["a", "b", "rw", "s"];
                crowd(&mut plan, 8);
            }
            Self::Failover => {
                // Exclusive only: joining a restored shared lock gives its old fencing token.
                plan.names = vec!["a"];
                plan.rounds = 3;
                // A failover can undo these.
                plan.events
                    .retain(|(_, it)| !matches!(it, Event::Vanish(_) | Event::Revoke(_)));
            }
            Self::Overflow => {
                plan.names.truncate(1);
                plan.rounds = plan.rounds.min(2);
                plan.faults_end = plan.faults_end.max(Duration::from_secs(5));
                crowd(&mut plan, 24);
            }
            Self::Overload => {
                plan.names = NAMES.iter().map(String::as_str).collect();
                (plan.ttls, plan.rounds, plan.overrun) = (vec![3000], 1, false);
                plan.work = Duration::from_secs(3);
                plan.call_timeout = Duration::from_secs(1);
                let tasks = if plan.is_calm() { 1400 } else { 800 };
                crowd(&mut plan, tasks);
            }
        }
        plan
    }

    /// Plays `plan` with the shipped driver and register store.
    #[must_use]
    pub fn play(self, mut plan: Plan) -> Outcome {
        let mut expect = adapt(&mut plan);
        let mut server = Server {
            batches: Some(Duration::ZERO),
            ..Server::default()
        };
        match self {
            Self::Batches => server.profile = Profile::Postgres,
            Self::Failover => {
                server.profile = Profile::Postgres;
                server.loses_commits = true;
                (expect.exclusion, expect.calm) = (false, false);
                // Restored holders and waiters have to expire.
                let restored = 2 * plan.longest() + LONGEST_PATIENCE;
                expect.idle = expect.idle.map(|idle| idle + restored);
            }
            Self::Overflow => {
                server.starts_full = true;
                if expect.calm && plan.clients == 1 {
                    // No write loses a race, and nobody may need a heartbeat to move up.
                    expect.idle = plan.expect().idle;
                }
            }
            Self::Overload => {
                // At 2 ms the first burst of attempts can cost locks, which only faults excuse.
                let per_row = if expect.calm { 1 } else { 2 };
                server.batches = Some(Duration::from_millis(per_row));
                // Backpressure makes callers wait for free names until others release.
                expect.idle = expect.idle.map(|idle| idle + 10 * plan.work);
            }
        }
        let mut outcome = sim::run_on(plan, &expect, None, |it| Archive::new(it, server));
        if self == Self::Overflow && outcome.plan.clients > 1 {
            // Beyond the stored queue, FIFO order holds only within a process.
            outcome.violations.retain(|it| it.check != Check::Overtaken);
        }
        outcome
    }
}

/// Gives the schedule one or two clients with so many `tasks` each.
fn crowd(plan: &mut Plan, tasks: usize) {
    // A client that stops needs another to adopt its leases.
    let is_alone = plan.events.is_empty() && Dice::new(!plan.seed).chance(700);
    plan.clients = if is_alone { 1 } else { 2 };
    plan.workers = plan.clients * tasks;
    // Contended calls take several round trips, which must fit into a TTL.
    plan.faults.latency = plan.faults.latency.min(plan.ttls[0] / 20);
    for (client, ..) in &mut plan.faults.outages {
        *client = 1;
    }
    for (_, event) in &mut plan.events {
        if let Event::Shutdown(client) | Event::Crash(client, _) = event {
            *client = 1;
        }
    }
}
