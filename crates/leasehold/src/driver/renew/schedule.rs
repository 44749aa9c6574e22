//! Orders the held leases by their next renewal or deadline. The watchdog reads it.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::{Instant, lease::Renew};
use tokio::sync::Notify;

use crate::{driver::state::LockState, sync::Mutex};

/// The longest the watchdog sleeps while leases are held: after a suspend its timer is late by as
/// long as the machine slept, at most this much.
const LONGEST_NAP: Duration = Duration::from_secs(1);

/// The leases that are held, by when something is to be done about them.
#[derive(Debug, Default)]
pub(in crate::driver) struct Schedule {
    plan: Mutex<Plan>,
    pub(super) sooner: Notify,
}

type ByTime = BTreeMap<(Instant, u64), Arc<LockState>>;

#[derive(Debug, Default)]
struct Plan {
    renewed: ByTime,
    /// Apart, because looking at them early gains nothing: there is no batch to share.
    unrenewed: ByTime,
    /// When the watchdog will look next by itself; none while it waits to be told.
    wakes: Option<Instant>,
    /// Nothing was held when it last looked, nor since.
    is_idle: bool,
}

impl Schedule {
    /// Plans the next thing to do about `held`, or drops it if nothing is.
    pub(in crate::driver) fn plan(&self, held: &Arc<LockState>) {
        let mut plan = self.lock();
        plan.take_out(held);
        let Some(at) = held.lock().lifecycle.wake_at() else {
            return;
        };
        held.set_scheduled_at(Some(at));
        plan.of(held).insert((at, held.serial), Arc::clone(held));
        plan.is_idle = false;
        // A watchdog that looks in time anyway is not woken: an uncontended acquire and release
        // must not cost a switch to another thread.
        let told = plan.wakes.is_none_or(|wakes| at < wakes);
        drop(plan);
        if told {
            self.sooner.notify_one();
        }
    }

    /// The leases for which something is due at `now`, and with them those that are due soon, so
    /// that they share a batch.
    pub(in crate::driver) fn due(&self, now: Instant) -> Vec<Arc<LockState>> {
        const SOON: Duration = Duration::from_secs(1);
        let mut plan = self.lock();
        let mut due = take_until(&mut plan.unrenewed, now);
        if first(&plan.renewed).is_some_and(|at| at <= now) {
            due.append(&mut take_until(&mut plan.renewed, now.after(SOON)));
        }
        for held in due.values() {
            held.set_scheduled_at(None);
        }
        due.into_values().collect()
    }

    /// When to look again; none when nothing has been held for a while. One nap more than needed:
    /// where a lock is taken and released again and again, each would else wake the watchdog.
    pub(super) fn next_look(&self, now: Instant) -> Option<Instant> {
        let mut plan = self.lock();
        let first = [&plan.renewed, &plan.unrenewed].map(first);
        let first = first.into_iter().flatten().min();
        let was_idle = mem::replace(&mut plan.is_idle, first.is_none());
        let nap = now.after(LONGEST_NAP);
        plan.wakes = match first {
            Some(at) => Some(at.min(nap)),
            None => (!was_idle).then_some(nap),
        };
        plan.wakes
    }

    #[cfg(test)]
    pub(in crate::driver) fn len(&self) -> usize {
        let plan = self.lock();
        plan.renewed.len() + plan.unrenewed.len()
    }

    fn lock(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock()
    }
}

impl Plan {
    fn of(&mut self, held: &LockState) -> &mut ByTime {
        match held.renew {
            Renew::Never => &mut self.unrenewed,
            _ => &mut self.renewed,
        }
    }

    fn take_out(&mut self, held: &LockState) {
        if let Some(at) = held.scheduled_at() {
            self.of(held).remove(&(at, held.serial));
            held.set_scheduled_at(None);
        }
    }
}

fn first(leases: &ByTime) -> Option<Instant> {
    leases.first_key_value().map(|((at, _), _)| *at)
}

fn take_until(leases: &mut ByTime, end: Instant) -> ByTime {
    if first(leases).is_none_or(|at| at > end) {
        return ByTime::new();
    }
    let later = leases.split_off(&(end, u64::MAX));
    mem::replace(leases, later)
}
