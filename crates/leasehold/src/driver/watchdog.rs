//! Renews what is held, in batches, and notices the deadlines that pass.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use leasehold_core::{
    Instant, Renewal, Renewed,
    lease::{Outcome, State},
    lifecycle::Event,
};
use tokio::task::JoinSet;

use super::{
    backlog::{Backlog, Due, InFlight},
    latency::Load,
    progress::InFlightGuard,
    shared::Shared,
    state::LockState,
};
use crate::backend::{Failure, Reply, hedge};

/// The most leases in one call to the backend, which cuts them to its own size.
const BATCH: usize = 1024;

/// A batch's limit is near zero if one of its leases is about to end. The others need no such haste.
const SHORTEST_DELAY: Duration = Duration::from_millis(50);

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
#[derive(Clone)]
struct Batch {
    held: Vec<Arc<LockState>>,
    renewals: Vec<Renewal>,
    /// How soon the most urgent of its renewals is overdue.
    limit: Duration,
}

impl Batch {
    /// Removes what was released, lost or downgraded since the batch was made, so that no renewal
    /// is sent after a release. The renewal policy applies anew, because a repeat can be much later.
    fn refresh(&mut self, shared: &Arc<Shared>, sent: Instant) -> Result<(), Failure> {
        let (all, mut stalled) = (mem::take(&mut self.held).into_iter(), Vec::new());
        for (held, mut renewal) in all.zip(mem::take(&mut self.renewals)) {
            let mode = renewal.mode;
            if shared.apply(&held, Event::Check).is_err()
                || held.lock().lifecycle.terms().mode != mode
            {
                continue;
            }
            let ttl = held.lock().lifecycle.lease().renewal_ttl(sent);
            if let Some(ttl) = ttl {
                renewal.ttl = ttl;
                self.renewals.push(renewal);
                self.held.push(held);
            } else {
                stalled.push((held, mode));
            }
        }
        if self.held.is_empty() && !stalled.is_empty() {
            // A failure leaves the earlier requests alive.
            return Err(Failure::unavailable("the holder has reported no progress"));
        }
        for (held, mode) in stalled {
            let (outcome, dice) = (Outcome::Failed, shared.random.dice());
            let failed = Event::Renewed {
                mode,
                sent,
                outcome,
                dice,
            };
            shared.report(&held, failed);
        }
        Ok(())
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

/// The reply to `call`; `None` if the backend panics, which counts as a failed call.
async fn caught<T>(mut call: Reply<'_, T>) -> Option<T> {
    poll_fn(|context| {
        let answer = catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(context)));
        answer.map_or(Poll::Ready(None), |answer| answer.map(Some))
    })
    .await
}

/// One request's leases, when it was sent, and its answers.
type Answered = (Batch, Instant, Vec<Result<Renewed, Failure>>);

/// One request for the leases that are still held. It fails only if it fails for all of them.
async fn request(shared: &Arc<Shared>, mut batch: Batch) -> Result<Answered, Failure> {
    let decided = InFlightGuard::new(&shared.renewing);
    // Read before the call: what the store grants counts from here at the earliest.
    let sent = shared.clock.now();
    batch.refresh(shared, sent)?;
    if batch.held.is_empty() {
        return Ok((batch, sent, Vec::new()));
    }
    let answers = decided.until_polled(caught(shared.backend.renew(&batch.renewals)));
    let mut answers = answers.await.unwrap_or_default();
    answers.resize_with(batch.held.len(), || Err(shared.no_answer("the renewal")));
    match &answers[0] {
        Err(failure) if answers.iter().all(Result::is_err) => Err(failure.clone()),
        _ => Ok((batch, sent, answers)),
    }
}

/// How long to wait for a reply to `batch` after so many requests. A repeat that `has_failed` has
/// left no load on the store, so the next follows soon.
fn delay(shared: &Shared, batch: &Batch, has_failed: &AtomicBool) -> impl Fn(u32) -> Duration {
    let left = batch.held[0].deadline() - shared.clock.now();
    let shortest_ttl = batch.renewals.iter().map(|it| it.ttl.get()).min();
    let longest = (batch.limit).max(hedge::renewal_spacing(shortest_ttl.unwrap_or_default()));
    let soon = batch.limit;
    move |count| {
        let longest = if has_failed.load(Relaxed) {
            soon
        } else {
            longest
        };
        let factor = 1 << count.min(16);
        let backoff = longest.min(hedge::DELAY * factor / 2).max(SHORTEST_DELAY);
        // A store that is known to be slow gets no more load, while time remains for a repeat.
        backoff.max((2 * shared.latencies.last()).min(left / factor))
    }
}

/// Waits for the store's answers for as long as any lease of `batch` is held.
async fn await_answers(shared: &Arc<Shared>, batch: &Batch, in_flight: InFlight) -> Answered {
    let (clock, begun, ttl) = (&shared.clock, shared.clock.now(), batch.held[0].ttl());
    let warn = |failure: &Failure| {
        for (held, renewal) in batch.held.iter().zip(&batch.renewals) {
            report(
                shared,
                held,
                Event::Overdue(renewal.mode),
                &Err(failure.clone()),
            );
        }
    };
    // A batch leaves the window once it is overdue, so that a silent shard cannot fill it.
    let mut in_flight = Some(in_flight);
    let mut leave_window = |latency| {
        if let Some(in_flight) = in_flight.take() {
            in_flight.finish(latency);
            shared.schedule.sooner.notify_one();
        }
        if latency == Load::High {
            shared.admission.back_off();
        }
    };
    let has_failed = &AtomicBool::new(false);
    let delay = delay(shared, batch, has_failed);
    let overdue = begun.after(batch.limit.max(delay(1)));
    let answered = hedge::hedged(clock, delay, || {
        has_failed.store(false, Relaxed);
        Box::pin(async move {
            let answered = request(shared, batch.clone()).await;
            // The first request may hang until the deadline, and hide a refused login.
            if let (Err(failure), true) = (&answered, hedge::Context::current().is_repeat) {
                has_failed.store(true, Relaxed);
                warn(failure);
            }
            answered
        })
    });
    let mut answered = pin!(answered);
    let answered = tokio::select! { biased;
        answered = &mut answered => answered,
        () = clock.sleep_until(overdue) => {
            leave_window(shared.latencies.failed(begun, overdue, ttl, false));
            warn(&Failure::no_answer("the renewal is overdue"));
            answered.await
        }
    };
    let failed = |it| (batch.clone(), begun, vec![Err(it); batch.held.len()]);
    let (batch, sent, answers) = answered.unwrap_or_else(failed);
    let count = answers.iter().flatten().count();
    leave_window(if count == answers.len().max(1) {
        shared.latencies.answered(sent, clock.now(), ttl)
    } else {
        shared.latencies.failed(sent, clock.now(), ttl, count > 0)
    });
    (batch, sent, answers)
}

async fn renew(shared: Arc<Shared>, batch: Batch, in_flight: InFlight) {
    let answered = await_answers(&shared, &batch, in_flight).await;
    report_all(&shared, &answered);
    renew_refused(&shared, &answered).await;
    for held in &answered.0.held {
        republish(&shared, held).await;
    }
}

fn report_all(shared: &Arc<Shared>, (batch, sent, answers): &Answered) {
    for ((held, renewal), answer) in batch.held.iter().zip(&batch.renewals).zip(answers) {
        let event = Event::Renewed {
            mode: renewal.mode,
            sent: *sent,
            outcome: answer
                .as_ref()
                .map_or(Outcome::Failed, |it| Outcome::Answered(*it)),
            dice: shared.random.dice(),
        };
        report(shared, held, event, answer);
    }
}

/// A store refuses a whole request because of one name, such as a key that an ACL denies. So the
/// refused leases are renewed separately, but only if a random one succeeds: otherwise the store
/// probably refuses all, and needs no further requests or logins.
async fn renew_refused(shared: &Arc<Shared>, (batch, _, answers): &Answered) {
    let is_refused = |at: &usize| answers[*at].as_ref().is_err_and(|it| !it.is_passing());
    let mut refused = Vec::from_iter((0..answers.len()).filter(is_refused));
    if refused.len() < 2 {
        return;
    }
    let renew_alone = |at: usize| {
        let shared = Arc::clone(shared);
        let single = Batch {
            held: vec![Arc::clone(&batch.held[at])],
            renewals: vec![batch.renewals[at].clone()],
            limit: batch.limit,
        };
        async move {
            let limit = shared.settings.call_limit;
            let answered = shared.clock.within(limit, request(&shared, single)).await;
            answered?.ok().map(|it| report_all(&shared, &it))
        }
    };
    let sample = refused.swap_remove(shared.random.dice() as usize % refused.len());
    if renew_alone(sample).await.is_some() {
        let others = JoinSet::from_iter(refused.into_iter().map(renew_alone));
        others.join_all().await;
    }
}

/// Reports the `event` that `answer` means, and warns of the first failure in a row.
fn report(
    shared: &Arc<Shared>,
    held: &Arc<LockState>,
    event: Event,
    answer: &Result<Renewed, Failure>,
) {
    held.telemetry.renewal(answer);
    let state = || held.lock().lifecycle.lease().state();
    let before = state();
    shared.report(held, event);
    if let (Err(failure), State::Held, State::Suspect { .. }) = (answer, before, state()) {
        held.telemetry
            .renewals_fail(failure, held.deadline() - shared.clock.now());
    }
}

/// Publishes a leader's value again, in case a `proclaim` failed or a failover lost it. A failure
/// changes nothing for the lease.
async fn republish(shared: &Arc<Shared>, held: &Arc<LockState>) {
    let Some(note) = held.lock().note.clone() else {
        return;
    };
    let decided = InFlightGuard::new(&shared.renewing);
    let now = shared.clock.now();
    if shared.apply(held, Event::Check).is_err() {
        return;
    }
    let renewal = held.capped_renewal(held.ttl(), now);
    let until = now.after(shared.settings.call_limit).min(held.deadline());
    tokio::select! { biased;
        _ = decided.until_polled(caught(shared.backend.annotate(&renewal, Some(&note)))) => {}
        () = shared.clock.sleep_until(until) => {}
    }
}
