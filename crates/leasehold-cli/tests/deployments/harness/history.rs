//! What the clients observed, and the checks on it.

use std::{fs, time::Duration};

/// What a row accepts.
#[derive(Clone, Copy, Default)]
pub(super) struct Tolerance {
    pub(super) errors: bool,
    pub(super) losses: bool,
    pub(super) overlap: bool,
}

/// An interval in which a client worked under a lock.
#[derive(Clone, Debug)]
pub(super) struct Hold {
    pub(super) worker: &'static str,
    pub(super) lock: &'static str,
    pub(super) token: u64,
    pub(super) requested: Duration,
    pub(super) first: Duration,
    pub(super) last: Duration,
}

/// How a call went wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incident {
    /// A transient error.
    Error,
    /// A loss that was reported in time.
    Loss,
    /// Never acceptable: a panic, a permanent error, a loss that was not reported in time.
    Bug,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) holds: Vec<Hold>,
    pub(super) incidents: Vec<(Incident, String)>,
}

impl History {
    /// Adds a hold, or extends the one from the same request.
    pub(super) fn record(&mut self, hold: Hold) {
        let key = |it: &Hold| (it.worker, it.requested, it.token);
        match self.holds.iter_mut().rfind(|it| key(it) == key(&hold)) {
            Some(known) => known.last = hold.last,
            None => self.holds.push(hold),
        }
    }

    pub(super) fn violations(&self, tolerance: Tolerance) -> Vec<String> {
        let mut found = Vec::new();
        let mut holds: Vec<&Hold> = self.holds.iter().collect();
        holds.sort_by_key(|it| (it.first, it.token));
        for (at, later) in holds.iter().enumerate() {
            let earlier = || holds[..at].iter().filter(|it| it.lock == later.lock);
            if !tolerance.overlap
                && let Some(other) = earlier().find(|it| later.first < it.last)
            {
                found.push(format!("overlap: {other:?} and {later:?}"));
            }
            // Without exclusion, concurrent requests may start their work in either order.
            let precedes = |it: &Hold| !tolerance.overlap || it.first < later.requested;
            let is_stale =
                |it: &Hold| it.token == later.token || (it.token > later.token && precedes(it));
            if let Some(other) = earlier().find(|it| is_stale(it)) {
                found.push(format!("token order: {other:?}, then {later:?}"));
            }
        }
        for (incident, text) in &self.incidents {
            match incident {
                Incident::Error if tolerance.errors => {}
                Incident::Loss if tolerance.losses => {}
                _ => found.push(format!("{incident:?}: {text}")),
            }
        }
        found
    }
}

/// The history's clock, which shell commands can read too. Its resolution is 10 ms.
pub(super) fn now() -> Duration {
    let uptime = fs::read_to_string("/proc/uptime").unwrap();
    parse_uptime(uptime.split(' ').next().unwrap())
}

pub(super) fn parse_uptime(seconds: &str) -> Duration {
    Duration::from_millis(seconds.replace('.', "").parse::<u64>().unwrap() * 10)
}
