//! Which optional parts of the `Register` trait a simulated store has.

use std::time::Duration;

use leasehold::backend::register::Pace;
use leasehold_testkit::sim::{self, Outcome, Plan, Setting};

use super::{Archive, Server, adapt};

/// The shipped store that a simulated register behaves like.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // tests name them
pub enum Profile {
    /// A custom store, with notifications and without fast paths.
    #[default]
    Plain,
    /// It acquires a free name in one round trip, sends the value with a hand-off, and returns the
    /// row that defeats a write. Clients edit rows, and forget their own minimum holds.
    Postgres,
    /// It has the last three of those, waiters that poll, few connections, and rows that stay when they are free.
    MySql,
    /// Like Kubernetes, it keeps free values, so clients detect rollbacks. Waiters poll, a write
    /// changes one key, and ages and dates are whole seconds. Tokens continue from a read's date.
    Bucket,
}

impl Profile {
    /// A register with this profile.
    #[must_use]
    pub fn stage(self, setting: &Setting) -> Archive {
        let server = Server {
            profile: self,
            ..Server::default()
        };
        Archive::new(setting, server)
    }

    /// Plays `plan` with the shipped driver and register store.
    #[must_use]
    pub fn play(self, mut plan: Plan) -> Outcome {
        if self == Self::Bucket && plan.is_calm() {
            // Further back, a waiter polls too rarely to learn of a joint grant within 100 ms.
            plan.workers = plan.workers.min(5);
        }
        let mut expect = adapt(&mut plan);
        if self == Self::Bucket && !expect.exclusion {
            // Clients that notice a deletion keep the name closed until its holders have expired.
            expect.idle = expect.idle.map(|idle| idle + plan.longest());
        }
        sim::run_on(plan, &expect, None, |it| self.stage(it))
    }

    pub(super) const fn is_sql(self) -> bool {
        matches!(self, Self::Postgres | Self::MySql)
    }

    pub(super) const fn removes_free_values(self) -> bool {
        matches!(self, Self::Plain | Self::Postgres)
    }

    pub(super) fn pace(self, plan: &Plan) -> Pace {
        let mut pace = Pace::default();
        if self == Self::Bucket {
            // Without faults, the checker expects waiters to learn of a joint grant within 100 ms.
            pace.look_every = Duration::from_millis(if plan.is_calm() { 50 } else { 200 });
            pace.patience = pace.look_every * 40;
        }
        pace
    }
}
