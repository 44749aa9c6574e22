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
    Instant, Renewal, Renewed,
    lease::{Outcome, State},
};
use tokio::{sync::mpsc::WeakUnboundedSender, task::JoinSet};

use super::{
    backlog::{Backlog, Due, InFlight},
    held::Held,
    latency::Latency,
    progress::{Job, Unfinished},
    shared::Shared,
};
use crate::backend::Reply;

/// The most leases in one call to the backend, which cuts them to its own size.
const BATCH: usize = 1024;

impl Shared {
    /// Checks every lease against the store now: the connection was lost and is back.
    pub(super) fn verify_all(&self) {
        let now = self.clock.now();
        for held in self.registry.held() {
            held.verify(now);
            self.schedule.plan(&held);
        }
        self.registry.wake_all();
        self.reaping.retry_now();
    }
}

/// Runs for ever; the driver drops it with the client.
pub(super) async fn run(shared: Arc<Shared>, reaper: WeakUnboundedSender<Job>) {
    let mut calls = JoinSet::new();
    let mut backlog = Backlog::default();
    loop {
        let now = shared.clock.now();
        begin_renewals(&shared, now, &mut backlog);
        for batch in batches(backlog.take(now, &shared.admission)) {
            let in_flight = backlog.send(batch.held.len());
            calls.spawn(renew(Arc::clone(&shared), reaper.clone(), batch, in_flight));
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
    held: Vec<Arc<Held>>,
    renewals: Vec<Renewal>,
    /// The tightest limit of its leases.
    limit: Duration,
}

impl Batch {
    /// Takes out what was released or lost since the batch was put together, so that no renewal is
    /// sent after a release.
    fn drop_ended(&mut self, now: Instant) {
        let (held, renewals) = (mem::take(&mut self.held), mem::take(&mut self.renewals));
        (self.held, self.renewals) = held
            .into_iter()
            .zip(renewals)
            .filter(|(held, _)| held.observe(now).is_held())
            .unzip();
    }
}

/// Begins the renewals that are due.
fn begin_renewals(shared: &Shared, now: Instant, backlog: &mut Backlog) {
    for held in shared.schedule.due(now) {
        let renewal = held
            .observe(now)
            .is_held()
            .then(|| held.begin_renewal(now))
            .flatten();
        // A lease under renewal is still to be looked at when its deadline passes.
        shared.schedule.plan(&held);
        if let Some((renewal, limit)) = renewal {
            backlog.push(
                Due {
                    held,
                    renewal,
                    limit,
                },
                now,
            );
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
async fn given<T>(mut call: Reply<'_, T>, decided: Unfinished) -> Option<T> {
    let mut decided = Some(decided);
    poll_fn(|context| {
        let answer = catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(context)));
        decided = None;
        answer.map_or(Poll::Ready(None), |answer| answer.map(Some))
    })
    .await
}

async fn renew(
    shared: Arc<Shared>,
    reaper: WeakUnboundedSender<Job>,
    mut batch: Batch,
    in_flight: InFlight,
) {
    let decided = Unfinished::new(&shared.renewing);
    // Read before the call: what the store grants counts from here at the earliest.
    let sent = shared.clock.now();
    batch.drop_ended(sent);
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
    for held in &batch.held {
        let answer = answers
            .next()
            .unwrap_or_else(|| Err(shared.no_answer("the renewal")));
        let outcome = match &answer {
            Ok(answer) => Outcome::Answered(*answer),
            Err(_) => Outcome::Failed,
        };
        held.story.renewal(&answer);
        let was_suspect = matches!(held.observe(now), State::Suspect { .. });
        let state = held.renewed(now, sent, outcome, shared.random.dice());
        if let (Err(failure), State::Suspect { .. }, false) = (&answer, state, was_suspect) {
            held.story.renewals_fail(failure, held.deadline() - now);
        }
        if matches!(answer, Ok(Renewed::NotOurs | Renewed::Missing)) && state != State::Released {
            // What the store no longer has may still wait in its queue, or leave one asleep: a
            // release settles it, whatever the guard's owner does.
            shared.hand_to(&reaper, &held.name, &held.owner, held.longest());
        }
        shared.schedule.plan(held);
    }
    for held in &batch.held {
        republish(&shared, held).await;
    }
}

/// Keeps what a holder published alive with its lease. That it fails changes nothing for the lease:
/// it is done again with the next renewal.
async fn republish(shared: &Shared, held: &Held) {
    let Some(note) = held.note() else { return };
    let decided = Unfinished::new(&shared.renewing);
    let now = shared.clock.now();
    if !held.observe(now).is_held() {
        return;
    }
    let renewal = held.renewal(held.ttl());
    let until = now.after(shared.settings.call_limit).min(held.deadline());
    tokio::select! { biased;
        _ = given(shared.backend.annotate(&renewal, Some(&note)), decided) => {}
        () = shared.clock.sleep_until(until) => {}
    }
}
