//! Limits a warning to one a minute for each name, however many callers wait for it.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use leasehold_core::{Instant, Name};

use crate::sync::Mutex;

const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(in crate::driver) struct Throttle(Mutex<Recent>);

#[derive(Debug, Default)]
struct Recent {
    names: BTreeSet<Name>,
    expiries: VecDeque<(Instant, Name)>,
}

impl Throttle {
    /// Whether to log the warning about `name` now.
    pub(in crate::driver) fn admit(&self, name: &Name, now: Instant) -> bool {
        let mut recent = self.0.lock();
        let Recent { names, expiries } = &mut *recent;
        let expired = expiries.iter().take_while(|it| it.0 <= now).count();
        for (_, name) in expiries.drain(..expired) {
            names.remove(&name);
        }
        let is_new = names.insert(name.clone());
        if is_new {
            expiries.push_back((now.after(INTERVAL), name.clone()));
        }
        is_new
    }
}
