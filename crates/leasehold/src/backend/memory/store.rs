//! Everything behind the one mutex.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
    sync::atomic::{AtomicU64, Ordering},
};

use leasehold_core::{
    Counter, Instant,
    entry::{Crowd, Entry, Turn, Waiter},
};

use crate::{
    backend::{
        Attempt, ClientId, Cursor, Event, Events, Failure, MultiAttempt, Name, Request, ScanStep,
        Status,
        common::clients::listeners::{Listeners, event},
    },
    clock::Clock,
};

/// How many names one page of a listing has.
pub(super) const PAGE: usize = 256;

/// Below how many names nothing is swept.
const FEW: usize = 1024;

/// The last token of the stores that share their counter. A mutex could stay locked after a fork.
static LAST_TOKEN: AtomicU64 = AtomicU64::new(0);

#[derive(Debug)]
pub(super) struct Store {
    clock: Clock,
    entries: BTreeMap<Name, Entry>,
    counter: Counter,
    shares_counter: bool,
    listeners: Listeners,
    away: bool,
    /// At how many names those are removed that ended without anybody asking again.
    sweep_at: usize,
}

impl Store {
    pub(super) fn new(clock: Clock, shares_counter: bool) -> Self {
        if shares_counter {
            LAST_TOKEN.fetch_max(Clock::system().wall_micros(), Ordering::SeqCst);
        }
        Self {
            clock,
            entries: BTreeMap::new(),
            counter: Counter::default(),
            shares_counter,
            listeners: Listeners::default(),
            away: false,
            sweep_at: FEW,
        }
    }

    /// Whether the store can be reached.
    pub(super) fn reach(&self) -> Result<(), Failure> {
        if self.away {
            return Err(Failure::unavailable(
                "the memory store was made unavailable",
            ));
        }
        Ok(())
    }

    pub(super) fn set_away(&mut self, away: bool) {
        let back = self.away && !away;
        self.away = away;
        if back {
            self.listeners.tell(Event::Reconnected);
        }
    }

    pub(super) fn attach(&mut self, client: &ClientId) -> Events {
        self.listeners.attach(client)
    }

    /// Runs one operation on `name` and tells whom it concerns.
    pub(super) fn run<T>(
        &mut self,
        name: &Name,
        operation: impl FnOnce(&mut Entry, &mut Turn<'_>) -> T,
    ) -> Result<T, Failure> {
        self.reach()?;
        Ok(self.operate(name, operation))
    }

    /// Takes all or none: what was taken before one that is not available is given back before
    /// anybody else can look.
    pub(super) fn take_all(&mut self, requests: &[Request]) -> Result<MultiAttempt, Failure> {
        self.reach()?;
        let mut grants = Vec::new();
        for request in requests {
            match self.operate(&request.name, |entry, turn| {
                entry.acquire(request, None, turn)
            }) {
                Attempt::Granted(grant) => grants.push(grant),
                _ => break,
            }
        }
        if grants.len() == requests.len() {
            return Ok(MultiAttempt::Granted(grants));
        }
        for request in &requests[..grants.len()] {
            self.operate(&request.name, |entry, turn| {
                entry.release(&request.owner, None, turn)
            });
        }
        Ok(MultiAttempt::Busy(grants.len()))
    }

    pub(super) fn inspect(&mut self, name: &Name) -> Result<Status, Failure> {
        self.reach()?;
        let now = self.clock.now();
        let text = name.as_str().into();
        Ok(match self.entries.get(name) {
            Some(entry) => entry.status(text, now, &mut self.listeners),
            None => Status::new(text, Vec::new(), Vec::new()),
        })
    }

    pub(super) fn scan(&mut self, prefix: &str, after: Option<&str>) -> Result<ScanStep, Failure> {
        self.reach()?;
        let now = self.clock.now();
        let start = match after {
            Some(after) if after >= prefix => Excluded(after),
            _ => Included(prefix),
        };
        let mut statuses = Vec::new();
        for (name, entry) in self.entries.range::<str, _>((start, Unbounded)) {
            let name = name.as_str();
            if !name.starts_with(prefix) {
                break;
            }
            let status = entry.status(name.into(), now, &mut self.listeners);
            if is_used(&status) {
                statuses.push(status);
            }
            if statuses.len() == PAGE {
                return Ok(ScanStep::new(statuses, Some(Cursor::new(name.to_owned()))));
            }
        }
        Ok(ScanStep::new(statuses, None))
    }

    pub(super) fn lose(&mut self, name: &str) {
        self.entries.remove(name);
    }

    pub(super) fn revoke(&mut self, name: &str) {
        let Some((name, entry)) = self.entries.get_key_value(name) else {
            return;
        };
        let name = name.clone();
        let holders = entry.members.iter().map(|it| it.owner.clone());
        for owner in holders.collect::<Vec<_>>() {
            self.operate(&name, |entry, turn| {
                entry.force_release(owner.as_str(), turn)
            });
        }
    }

    #[cfg(test)]
    pub(super) fn names(&self) -> usize {
        self.entries.len()
    }

    fn operate<T>(
        &mut self,
        name: &Name,
        operation: impl FnOnce(&mut Entry, &mut Turn<'_>) -> T,
    ) -> T {
        let now = self.clock.now();
        if self.entries.len() >= self.sweep_at {
            self.sweep(now);
        }
        if self.shares_counter {
            self.counter = Counter::new(LAST_TOKEN.load(Ordering::SeqCst));
        }
        let mut fresh = Entry::default();
        let known = self.entries.get_mut(name);
        let is_known = known.is_some();
        let entry = known.unwrap_or(&mut fresh);
        let mut turn = Turn {
            now,
            wall_micros: self.clock.wall_micros(),
            counter: &mut self.counter,
            crowd: &mut self.listeners,
            notices: Vec::new(),
        };
        let answer = operation(entry, &mut turn);
        let notices = turn.notices;
        if self.shares_counter {
            LAST_TOKEN.fetch_max(self.counter.last(), Ordering::SeqCst);
        }
        match (is_known, entry.is_empty()) {
            (true, true) => drop(self.entries.remove(name)),
            (false, false) => drop(self.entries.insert(name.clone(), fresh)),
            _ => {}
        }
        for notice in notices {
            self.listeners.tell(event(name.clone(), notice));
        }
        answer
    }

    fn sweep(&mut self, now: Instant) {
        let listeners = &mut self.listeners;
        self.entries
            .retain(|_, entry| is_used(&entry.status(String::new(), now, listeners)));
        self.sweep_at = FEW.max(self.entries.len() * 2);
    }
}

impl Crowd for Listeners {
    /// There are no sessions: what lives in this process dies with it.
    fn is_gone(&mut self, _session: &str) -> bool {
        false
    }

    fn can_hear(&mut self, waiter: &Waiter) -> bool {
        Self::can_hear(self, &waiter.owner)
    }
}

fn is_used(status: &Status) -> bool {
    !status.is_free() || !status.waiters.is_empty()
}
