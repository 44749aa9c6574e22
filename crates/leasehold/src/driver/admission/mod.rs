//! Backpressure on acquisitions: they wait here rather than in front of renewals.
//!
//! An attempt is sent when no renewal waits in the backlog (`renew/backlog.rs`), and when the [`Limit`]
//! on attempts in flight has room. A call whose wait ends before that is shed.

use std::{ops::Range, sync::Arc, time::Duration};

use leasehold_core::{Instant, Name, Released, Ttl};
use tokio::sync::oneshot;

pub(super) use self::rtt::Load;
use self::{
    limit::Limit,
    log::Locked,
    queue::{Queue, Ticket},
};
use super::{
    Driver,
    progress::{InFlightGuard, Progress},
    release::retry_budget::Answer,
    shared::Shared,
};
use crate::{backend::Failure, clock::Clock, sync::Mutex};

mod limit;
mod log;
mod probe;
mod queue;
mod rtt;
mod timeouts;

/// The bounds within which latency moves a window, in requests.
pub(super) const BASE_WINDOW: usize = 64;
pub(super) const MAX_WINDOW: usize = 4096;

/// How long the store has to answer the first request, however short the wait: until then nobody
/// knows whether the lock is free. A longer wait gives it longer.
pub(super) const FIRST_ANSWER: Duration = Duration::from_secs(1);

/// So many calls always have room.
pub(super) const FEW_CALLS: usize = 8;

#[derive(Debug)]
pub(super) struct Admission {
    clock: Clock,
    state: Mutex<State>,
    pauses: Arc<Progress>,
    /// The probe in flight holds it.
    probe: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct State {
    limit: Limit,
    /// Each is sent the number of attempts in flight when it is admitted.
    waiting: Queue<oneshot::Sender<usize>>,
}

/// A place in the queue, and then in the window, until it is dropped.
#[derive(Debug)]
pub(super) struct Permit<'a> {
    admission: &'a Admission,
    ticket: Option<Ticket>,
    /// How many attempts were in flight when it was admitted, including its own.
    concurrent: usize,
}

/// An attempt that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    sent: Instant,
    took: Duration,
    ttl: Ttl,
    /// Its timeout.
    allowed: Duration,
    /// The timeout that it would have had at the start of its call.
    budget: Duration,
}

impl Sample {
    /// It was `allowed` the time from its request to its timeout.
    pub(super) fn new(allowed: Range<Instant>, ended: Instant, budget: Duration, ttl: Ttl) -> Self {
        Self {
            sent: allowed.start,
            took: ended - allowed.start,
            ttl,
            allowed: allowed.end - allowed.start,
            budget: budget.min(ttl.get()),
        }
    }

    /// Some stores time out sooner than the driver. A quick failure says nothing about the load.
    fn is_timeout(&self) -> bool {
        self.took >= self.allowed.min(self.budget / 4)
    }

    /// Whether it had so little of its timeout left that the store is not to blame if it timed out.
    fn was_sent_late(&self) -> bool {
        self.allowed < self.budget / 4 * 3
    }

    /// A `span` as a fraction of the timeout.
    fn fraction(&self, span: Duration) -> f64 {
        span.div_duration_f64(self.budget)
    }

    fn ended(&self) -> Instant {
        self.sent.after(self.took)
    }
}

impl Admission {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            state: Mutex::default(),
            pauses: Arc::default(),
            probe: Arc::default(),
        }
    }

    /// Waits until an attempt may be sent, and no longer than `until`. The call needs its answer by
    /// `deadline`.
    pub(super) async fn admit(
        &self,
        until: Instant,
        deadline: Instant,
    ) -> Result<Permit<'_>, Failure> {
        if let Some(permit) = self.try_admit() {
            return Ok(permit);
        }
        // On the heap: few attempts wait, and each would carry room for it.
        Box::pin(async {
            let admitted = async {
                let (sender, turn) = oneshot::channel();
                let mut permit = Permit {
                    admission: self,
                    ticket: Some(self.update(|it| it.waiting.push(deadline, sender))),
                    concurrent: 0,
                };
                permit.concurrent = turn.await.ok()?;
                permit.ticket = None;
                self.pauses.idle().await;
                Some(permit)
            };
            tokio::select! { biased;
                () = self.clock.sleep_until(until) => Err(overloaded()),
                Some(permit) = admitted => Ok(permit),
            }
        })
        .await
    }

    /// Admits nothing until the result is dropped.
    pub(super) fn pause(&self) -> InFlightGuard {
        InFlightGuard::new(&self.pauses)
    }

    /// The latency above which an attempt is slow.
    pub(super) fn threshold(&self, ttl: Ttl) -> Duration {
        self.state().limit.rtt.threshold(ttl)
    }

    /// Takes the `permit` of a slow attempt if it hangs, so that it starves no other shard.
    pub(super) fn excuse(&self, permit: &mut Option<Permit<'_>>, sent: Instant) {
        if self.state().limit.excuse(sent) {
            *permit = None;
        }
    }

    pub(super) fn slow_renewal(&self, took: Duration, ttl: Ttl) {
        self.state().limit.slow_renewal(took, ttl);
    }

    /// Returns the load that a batch of renewals has met, which has failed entirely or `partly`.
    pub(super) fn renewal_failed(&self, span: Range<Instant>, ttl: Ttl, partly: bool) -> Load {
        self.state().limit.renewal_failed(span, ttl, partly)
    }

    fn try_admit(&self) -> Option<Permit<'_>> {
        let State { limit, waiting } = &mut *self.state();
        if !self.pauses.is_idle() || !limit.has_room(waiting.len() + 1) {
            return None;
        }
        limit.in_flight += 1;
        Some(Permit {
            admission: self,
            ticket: None,
            concurrent: limit.in_flight,
        })
    }

    /// Makes a `change`, and admits the calls that have room then.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state();
        let result = change(&mut state);
        let State { limit, waiting } = &mut *state;
        if waiting.len() == 0 {
            return result;
        }
        let now = self.clock.now();
        limit.crowded(now);
        let cutoff = limit.needed().map_or(Instant::ORIGIN, |it| now.after(it));
        let mut admitted = Vec::new();
        while limit.has_room(waiting.len())
            && let Some(call) = waiting.pop(cutoff)
        {
            limit.in_flight += 1;
            admitted.push((call, limit.in_flight));
        }
        // Waking runs code of the waiter's executor.
        drop(state);
        for (call, concurrent) in admitted {
            let _ = call.send(concurrent);
        }
        result
    }

    fn state(&self) -> Locked<'_> {
        Locked::new(self.state.lock())
    }
}

impl Shared {
    /// Learns from a batch of renewals that was answered, and returns the load that it has met.
    pub(super) fn renewal_answered(&self, span: Range<Instant>, ttl: Ttl) -> Load {
        self.latencies.answered(span.start, span.end);
        self.replied(&span);
        self.admission.state().limit.classify(span, ttl)
    }

    /// Learns from the reply to one copy of a release.
    pub(super) fn release_answered(
        &self,
        span: Range<Instant>,
        released: Released,
        is_retry: bool,
    ) {
        let took = span.end - span.start;
        let fastest = self.retry_budget.fastest(took);
        if took <= rtt::NEGLIGIBLE && self.retry_budget.is_full() {
            return;
        }
        self.retry_budget.earn(&Answer {
            released,
            is_retry,
            took,
            is_prompt: self.replied(&span) || rtt::is_like_fastest(took, fastest),
        });
    }

    /// Learns from a request other than an attempt, and says whether it met no queue.
    fn replied(&self, span: &Range<Instant>) -> bool {
        let took = (span.end - span.start).min(self.settings.call_timeout);
        self.admission.state().limit.replied(took, span.end)
    }
}

impl Driver {
    /// Learns from an admitted attempt for `name`. One that was excused has no `permit` any more.
    pub(super) fn attempt_ended(
        &self,
        permit: Option<Permit<'_>>,
        name: &Name,
        sample: &Sample,
        is_answered: bool,
    ) {
        let Shared {
            admission,
            latencies,
            ..
        } = &*self.shared;
        if is_answered {
            latencies.answered(sample.sent, sample.ended());
            let concurrent = permit.as_ref().map(|it| it.concurrent);
            admission.update(|it| it.limit.answered(sample, concurrent));
        } else if sample.is_timeout() {
            let is_silent = admission.update(|it| {
                it.limit.timed_out(sample, name);
                it.limit.rtt.is_silent_since(sample.sent)
            });
            if is_silent && self.shared.pending.left() > FEW_CALLS {
                probe::start(self, name, sample.budget);
            }
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.admission.update(|state| {
            let queued = self.ticket.and_then(|it| state.waiting.remove(it));
            state.limit.in_flight -= usize::from(queued.is_none());
            queued
        });
    }
}

fn overloaded() -> Failure {
    Failure::unavailable("overloaded: the store does not keep up with this client's requests")
        .with_hint(
            "check the store's health and latency, make fewer calls, hold fewer locks at once, or \
             use a longer TTL",
        )
}
