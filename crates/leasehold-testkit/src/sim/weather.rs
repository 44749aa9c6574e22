//! What goes wrong on the way to the store, and when.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use tokio::time::Instant;

use super::{dice::Dice, plan::Faults};

/// What goes wrong, until it clears up.
#[derive(Debug)]
pub struct Weather {
    faults: Faults,
    schedule: Mutex<Schedule>,
}

#[derive(Debug)]
struct Schedule {
    /// When the random faults end; `None` until that is decided.
    faults_end: Option<Instant>,
    outages: Vec<(usize, Instant, Instant)>,
    /// What every message takes, in addition to its random latency.
    lag: Duration,
    /// What one client's messages take in addition to that.
    distances: BTreeMap<usize, Duration>,
    messages: u64,
    full_until: Instant,
}

impl Weather {
    /// Such weather from now on.
    #[must_use]
    pub fn new(faults: Faults) -> Self {
        let now = Instant::now();
        let outages = faults.outages.iter();
        let outages = outages.map(|&(client, from, to)| (client, now + from, now + to));
        let schedule = Mutex::new(Schedule {
            faults_end: None,
            outages: outages.collect(),
            lag: Duration::ZERO,
            distances: BTreeMap::new(),
            messages: 0,
            full_until: now,
        });
        Self { faults, schedule }
    }

    /// Nothing goes wrong from now on.
    pub fn clear(&self) {
        let mut schedule = self.schedule();
        schedule.faults_end = Some(Instant::now());
        schedule.outages.clear();
    }

    /// Turns the random faults on for `span`.
    pub(crate) fn inject_faults(&self, span: Duration) {
        let end = &mut self.schedule().faults_end;
        *end = (*end).max(Some(Instant::now() + span));
    }

    /// Disconnects `client` for `span`.
    pub(crate) fn cut_off(&self, client: usize, span: Duration) {
        let now = Instant::now();
        self.schedule().outages.push((client, now, now + span));
    }

    pub(crate) fn set_lag(&self, lag: Duration) {
        self.schedule().lag = lag;
    }

    pub(crate) fn set_distance(&self, client: usize, one_way: Duration) {
        self.schedule().distances.insert(client, one_way);
    }

    /// How much longer than [`transit`](Self::transit) says each message of `client` takes.
    #[must_use]
    pub fn distance(&self, client: usize) -> Duration {
        let schedule = self.schedule();
        schedule.distances.get(&client).copied().unwrap_or_default()
    }

    pub(crate) fn messages(&self) -> u64 {
        self.schedule().messages
    }

    /// Counts one message in either direction, and returns how long it takes.
    pub fn transit(&self, dice: &Dice) -> Duration {
        let mut schedule = self.schedule();
        schedule.messages += 1;
        schedule.lag + dice.millis(self.faults.latency)
    }

    /// Makes the store [full](Self::is_full) for `span`.
    pub(crate) fn fill(&self, span: Duration) {
        let end = &mut self.schedule().full_until;
        *end = (*end).max(Instant::now() + span);
    }

    /// Whether the store refuses writes now. It still renews and removes leases.
    #[must_use]
    pub fn is_full(&self) -> bool {
        Instant::now() < self.schedule().full_until
    }

    /// What goes wrong.
    #[must_use]
    pub const fn faults(&self) -> &Faults {
        &self.faults
    }

    /// The odds as they are now.
    #[must_use]
    pub fn odds(&self, odds: u32) -> u32 {
        match self.schedule().faults_end {
            Some(end) if end <= Instant::now() => 0,
            _ => odds,
        }
    }

    /// Whether this client cannot reach the store now.
    #[must_use]
    pub fn is_cut_off(&self, client: usize) -> bool {
        self.outage_end(client).is_some()
    }

    /// When this client can reach the store again; `None` if it can now.
    #[must_use]
    pub fn outage_end(&self, client: usize) -> Option<Instant> {
        let (now, schedule) = (Instant::now(), self.schedule());
        let outages = schedule.outages.iter();
        let current =
            outages.filter(|(who, from, to)| *who == client && (*from..*to).contains(&now));
        current.map(|(.., to)| *to).max()
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap()
    }
}
