//! Runs one row: `doctor`, the workload, the operator's action, the checks.
//!
//! A row fails on an overlap, a fencing token that does not rise, a loss that is reported late, a
//! panic, or a client that makes no progress afterwards. It also fails on any error or lost lock,
//! unless it allows them.

use std::{net::SocketAddr, sync::LazyLock, time::Duration};

use leasehold_testkit::proxy::Proxy;
use tokio::runtime::Runtime;

pub(crate) use self::{
    cli::{doctor, on_new_machine as cli, previous as previous_cli, program},
    workload::Workload,
};
use self::{history::Tolerance, workload::Plan};

mod cli;
mod history;
mod library;
mod shared;
mod tests;
pub(crate) mod tls;
mod workload;

/// One row of the suite.
#[must_use]
pub(crate) struct Deployment {
    plan: Plan,
    warnings: Vec<String>,
    tolerance: Tolerance,
}

impl Deployment {
    /// A store for which `doctor` has no warning, and on which nothing may fail.
    pub(crate) fn at(url: impl Into<String>) -> Self {
        let url = url.into();
        Self {
            plan: Plan {
                holders_url: url.clone(),
                url,
                // A holder must outlast a stall of a few seconds just before its renewal.
                ttl: Duration::from_secs(12),
                pause: Duration::from_millis(250),
            },
            warnings: Vec::new(),
            tolerance: Tolerance::default(),
        }
    }

    /// Another route for the long-lived client and the long job, to partition them from the rest.
    pub(crate) fn holders_at(mut self, url: impl Into<String>) -> Self {
        self.plan.holders_url = url.into();
        self
    }

    /// The TTL of all locks. The workload outlasts the action by one TTL.
    pub(crate) const fn ttl(mut self, ttl: Duration) -> Self {
        self.plan.ttl = ttl;
        self
    }

    /// How long each contender pauses between attempts.
    pub(crate) const fn pause(mut self, pause: Duration) -> Self {
        self.plan.pause = pause;
        self
    }

    /// All risks and dangers that `doctor` reports before the action, such as `danger: commits`.
    pub(crate) fn doctor(mut self, warnings: &[&str]) -> Self {
        self.warnings = warnings.iter().map(|&it| it.into()).collect();
        self.warnings.sort();
        self
    }

    /// Calls may fail with transient errors.
    pub(crate) const fn allow_errors(mut self) -> Self {
        self.tolerance.errors = true;
        self
    }

    /// Holders may lose their locks, and calls may fail with transient errors.
    pub(crate) const fn allow_losses(mut self) -> Self {
        self.tolerance.losses = true;
        self.allow_errors()
    }

    /// Holders may overlap, for a cause that is among the warnings given to [`Self::doctor`].
    pub(crate) fn allow_overlap(mut self, warning: &str) -> Self {
        let warned = self.warnings.iter().any(|it| it == warning);
        assert!(warned, "an overlap needs the warning {warning:?}");
        self.tolerance.overlap = true;
        self.allow_losses()
    }

    /// Runs `action` under the workload. The action must leave the store available.
    pub(crate) fn run(self, action: impl FnOnce(&Workload)) {
        let violations = self.violations(action);
        assert!(violations.is_empty(), "{}", violations.join("\n"));
    }

    fn violations(self, action: impl FnOnce(&Workload)) -> Vec<String> {
        let report = doctor(&self.plan.url);
        let workload = Workload::start(self.plan, self.tolerance);
        action(&workload);
        let mut violations = workload.finish();
        if report.warnings() != self.warnings {
            let (got, expected) = (report.warnings(), self.warnings);
            violations.push(format!("doctor: {got:?}, not {expected:?}: {report:?}"));
        }
        violations
    }
}

/// A fault proxy in front of `server`.
pub(crate) fn proxy(server: SocketAddr) -> Proxy {
    block_on(Proxy::start(server))
}

/// Runs a row's async setup. Tasks that it spawns keep running.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    RUNTIME.block_on(future)
}
