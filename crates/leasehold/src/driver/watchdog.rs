//! Renews what is held, in batches, and notices the deadlines that pass.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use leasehold_core::{
    Instant, Renewal,
    lease::{Outcome, State},
    lifecycle::Event,
};
use tokio::task::JoinSet;

use super::{
    backlog::{Backlog, Due, InFlight},
    latency::Latency,
    progress::InFlightGuard,
    shared::Shared,
    state::LockState,
};
use crate::backend::Reply;

/// The most leases in one call to the backend, which cuts them to its own size.
const BATCH: usize = 1024;

/// Runs for ever; the driver drops it with the client.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut calls = JoinSet::new();
    let mut backlog = Backlog::default();
    loop {
        let now = shared.clock.now();
        begin_renewals(&shared, now, &mut backlog);
        for batch in batches(backlog.take(now, &shared.admission)) {
            let in_flight = backlog.send(batch.held.len());
            calls.spawn(renew(Arc::clone(&shared), batch, in_flight));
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

/// Leases that are renewed in one call.
struct Batch {
    held: Vec<Arc<LockState>>,
    renewals: Vec<Renewal>,
    /// The tightest limit of its leases.
    limit: Duration,
}

impl Batch {
    /// Removes what was released, lost or downgraded since the batch was made, so that no renewal
    /// is sent after a release.
    fn drop_ended(&mut self, shared: &Arc<Shared>) {
        let (held, renewals) = (mem::take(&mut self.held), mem::take(&mut self.renewals));
        (self.held, self.renewals) = held
            .into_iter()
            .zip(renewals)
            .filter(|(held, renewal)| {
                shared.apply(held, Event::Check).is_ok()
                    && held.lock().lifecycle.terms().mode == renewal.mode
            })
            .unzip();
    }
}

/// Begins the renewals that are due.
fn begin_renewals(shared: &Arc<Shared>, now: Instant, backlog: &mut Backlog) {
    for held in shared.schedule.due(now) {
        shared.report(&held, Event::Check);
        let begun = {
            let lifecycle = &mut held.lock().lifecycle;
            let limit = lifecycle.lease().renewal_limit(now);
            lifecycle.begin_renewal(now).map(|ttl| (ttl, limit))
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
fn batches(due: Vec<Due>) -> Vec<Batch> {
    let mut by_limit: BTreeMap<u32, Vec<Batch>> = BTreeMap::new();
    for due in due {
        let class = due.limit.as_millis().max(1).ilog2();
        let batches = by_limit.entry(class).or_default();
        if batches.last().is_none_or(|batch| batch.held.len() == BATCH) {
            batches.push(Batch {
                held: Vec::new(),
                renewals: Vec::new(),
                limit: due.limit,
            });
        }
        if let Some(batch) = batches.last_mut() {
            batch.limit = batch.limit.min(due.limit);
            batch.renewals.push(due.renewal);
            batch.held.push(due.held);
        }
    }
    by_limit.into_values().flatten().collect()
}

/// `call`, which the store has been given once it was polled: from then on a release of the same
/// leases may follow it. `None` if the backend panics, which counts as a failed call.
async fn given<T>(mut call: Reply<'_, T>, decided: InFlightGuard) -> Option<T> {
    let mut decided = Some(decided);
    poll_fn(|context| {
        let answer = catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(context)));
        decided = None;
        answer.map_or(Poll::Ready(None), |answer| answer.map(Some))
    })
    .await
}

async fn renew(shared: Arc<Shared>, mut batch: Batch, in_flight: InFlight) {
    let decided = InFlightGuard::new(&shared.renewing);
    // Read before the call: what the store grants counts from here at the earliest.
    let sent = shared.clock.now();
    batch.drop_ended(&shared);
    if batch.held.is_empty() {
        return;
    }
    let answers = tokio::select! { biased;
        answers = given(shared.backend.renew(&batch.renewals), decided) => answers,
        () = shared.clock.sleep_until(sent.after(batch.limit)) => None,
    };
    let now = shared.clock.now();
    let ttl = batch.held[0].ttl();
    let answered = answers.iter().flatten().flatten().count();
    let latency = if answered == batch.held.len() {
        shared.latencies.answered(sent, now, ttl)
    } else {
        shared.latencies.failed(sent, now, ttl, answered > 0)
    };
    in_flight.finish(latency);
    // There is room now, and this task may go on for long with the notes.
    shared.schedule.sooner.notify_one();
    if latency == Latency::High {
        shared.admission.back_off();
    }
    let mut answers = answers.into_iter().flatten();
    for (held, renewal) in batch.held.iter().zip(&batch.renewals) {
        let answer = answers
            .next()
            .unwrap_or_else(|| Err(shared.no_answer("the renewal")));
        let outcome = match &answer {
            Ok(answer) => Outcome::Answered(*answer),
            Err(_) => Outcome::Failed,
        };
        held.telemetry.renewal(&answer);
        let state = || held.lock().lifecycle.lease().state();
        let (before, mode, dice) = (state(), renewal.mode, shared.random.dice());
        shared.report(
            held,
            Event::Renewed {
                mode,
                sent,
                outcome,
                dice,
            },
        );
        if let (Err(failure), State::Held, State::Suspect { .. }) = (&answer, before, state()) {
            held.telemetry.renewals_fail(failure, held.deadline() - now);
        }
    }
    for held in &batch.held {
        republish(&shared, held).await;
    }
}

/// Keeps what a holder published alive with its lease. That it fails changes nothing for the lease:
/// it is done again with the next renewal.
async fn republish(shared: &Arc<Shared>, held: &Arc<LockState>) {
    let Some(note) = held.lock().note.clone() else {
        return;
    };
    let decided = InFlightGuard::new(&shared.renewing);
    let now = shared.clock.now();
    if shared.apply(held, Event::Check).is_err() {
        return;
    }
    let renewal = held.renewal(held.ttl());
    let until = now.after(shared.settings.call_limit).min(held.deadline());
    tokio::select! { biased;
        _ = given(shared.backend.annotate(&renewal, Some(&note)), decided) => {}
        () = shared.clock.sleep_until(until) => {}
    }
}
