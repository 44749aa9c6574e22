//! Renews what is held, in batches, and notices the deadlines that pass.

use std::{collections::BTreeMap, sync::Arc};

use leasehold_core::{Instant, lifecycle::Event};

use super::{
    backlog::{Backlog, Due},
    renewal,
};
use crate::{driver::shared::Shared, task::JoinSet};

/// The most leases in one call to the backend, which cuts them to its own size.
const BATCH: usize = 1024;

/// Runs for ever; the driver drops it with the client.
pub(in crate::driver) async fn run(shared: Arc<Shared>) {
    let mut calls = JoinSet::new();
    let mut backlog = Backlog::default();
    loop {
        let now = shared.clock.now();
        begin_renewals(&shared, now, &mut backlog);
        for batch in batches(backlog.take(now, &shared.admission)) {
            let in_flight = backlog.send(batch.len());
            calls.spawn(renewal::run(Arc::clone(&shared), batch, in_flight));
        }
        let sooner = shared.schedule.sooner.notified();
        let look = shared
            .schedule
            .next_look(shared.clock.now())
            .unwrap_or(Instant::MAX)
            .min(backlog.next_deadline());
        tokio::select! { biased;
            () = sooner => {}
            Some(_) = calls.join_next() => {}
            () = shared.clock.sleep_until(look) => {}
        }
    }
}

/// Begins the renewals that are due.
fn begin_renewals(shared: &Arc<Shared>, now: Instant, backlog: &mut Backlog) {
    for held in shared.schedule.due(now) {
        shared.report(&held, Event::Check);
        let begun = {
            let mut inner = held.lock();
            let limit = inner.lifecycle.lease().renewal_limit(now);
            let ttl = inner.lifecycle.begin_renewal(now);
            // An orphan's work may go on, and has been promised one TTL.
            let is_wanted = !inner.is_orphaned || inner.lifecycle.lease().is_short();
            ttl.filter(|_| is_wanted).map(|ttl| (ttl, limit))
        };
        // A lease under renewal is still to be looked at when its deadline passes.
        shared.schedule.plan(&held);
        if let Some((ttl, limit)) = begun {
            let due = Due {
                renewal: held.renewal(ttl),
                held,
                limit,
            };
            backlog.push(due, now);
        }
    }
}

/// Batches of leases that can wait about equally long.
fn batches(due: Vec<Due>) -> Vec<Vec<Due>> {
    let mut by_limit: BTreeMap<u32, Vec<Vec<Due>>> = BTreeMap::new();
    for due in due {
        let class = due.limit.as_millis().max(1).ilog2();
        let batches = by_limit.entry(class).or_default();
        match batches.last_mut().filter(|batch| batch.len() < BATCH) {
            Some(batch) => batch.push(due),
            None => batches.push(vec![due]),
        }
    }
    by_limit.into_values().flatten().collect()
}
