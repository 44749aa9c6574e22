//! A SQL standby that lags, and takes over with a grace period.

use std::{collections::BTreeMap, time::Duration};

use leasehold_core::{Instant, register::GracePeriod};

use super::{Archive, Way};

/// The rows that a standby has received.
#[derive(Debug)]
pub struct Standby(BTreeMap<String, (u64, String, Instant)>);

/// What a client knows of the last failover.
#[derive(Debug, Default)]
pub(super) struct Epoch {
    pub(super) base: u64,
    pub(super) period: Option<GracePeriod>,
}

impl Archive {
    /// A standby that has every commit so far, and gets no later one.
    #[must_use]
    pub fn standby(&self) -> Standby {
        Standby(self.shelf.values.lock().unwrap().values.clone())
    }

    /// Makes `standby` the primary. The clients that are connected notice it at once.
    pub fn promote(&self, Standby(mut rows): Standby) {
        let mut values = self.shelf.values.lock().unwrap();
        // A version from one server matches on no other.
        rows.values_mut().for_each(|row| row.0 = values.next());
        (values.values, values.floor) = (rows, values.next());
        let base = values.floor;
        drop(values);
        for (way, listener) in self.shelf.listeners.lock().unwrap().values() {
            let period = GracePeriod::new(GracePeriod::LENGTH, Duration::ZERO, way.clock.now());
            let period = Some(period);
            *way.epoch.lock().unwrap() = Epoch { base, period };
            listener.reconnected();
        }
    }
}

impl Way {
    /// A SQL server grants no claim and makes no edit in a grace period.
    pub(super) fn is_in_grace(&self) -> bool {
        let period = &self.epoch.lock().unwrap().period;
        period.as_ref().is_some_and(|it| it.lasts(self.clock.now()))
    }
}
