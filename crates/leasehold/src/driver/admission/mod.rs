//! Backpressure on acquisitions: they wait here rather than in front of renewals.
//!
//! An attempt is sent when no renewal waits in the backlog (`renew/backlog.rs`), and when the [`Window`]
//! of attempts in flight has room. A call whose wait ends before that is shed.

use std::{
    ops::Range,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::{Instant, Name, Ttl};
use tokio::sync::oneshot;

use self::{
    queue::{Queue, Ticket},
    window::{Diagnosis, Window},
};
use super::{
    Driver,
    progress::{InFlightGuard, Progress},
};
use crate::{
    backend::{Failure, hedge, latency::Latency},
    clock::Clock,
    sync::Mutex,
};

mod probe;
mod queue;
mod window;

/// The sizes of the windows of attempts and of renewals, in requests.
pub(super) const INITIAL_WINDOW: usize = 64;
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
    window: Window,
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
    ended: Instant,
    ttl: Ttl,
    /// The timeout that it would have had at the start of its call. It can have had less.
    budget: Duration,
    /// If it has failed, whether that counts as a timeout.
    is_timeout: bool,
}

impl Sample {
    /// It was `allowed` the time from its request to its timeout.
    pub(super) fn new(allowed: Range<Instant>, ended: Instant, budget: Duration, ttl: Ttl) -> Self {
        let budget = budget.min(ttl.get());
        Self {
            sent: allowed.start,
            ended,
            ttl,
            budget,
            // Some stores time out sooner than the driver. A quick failure says nothing about the load.
            is_timeout: ended >= allowed.end.min(allowed.start.after(budget / 4)),
        }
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

    /// Takes the `permit` of an attempt that has been unanswered for `took`, if it hangs.
    pub(super) fn excuse(&self, permit: &mut Option<Permit<'_>>, took: Duration) {
        if self.state().window.excuse(took) {
            *permit = None;
        }
    }

    /// Notes that the store has renewed a lock with this `ttl`.
    pub(super) fn renews(&self, ttl: Ttl, now: Instant) {
        self.state().window.lease_answered(ttl, now);
    }

    fn try_admit(&self) -> Option<Permit<'_>> {
        let State { window, waiting } = &mut *self.state();
        window.resume(|| self.clock.now());
        if !self.pauses.is_idle() || !window.has_room(waiting.len() + 1) {
            return None;
        }
        window.in_flight += 1;
        Some(Permit {
            admission: self,
            ticket: None,
            concurrent: window.in_flight,
        })
    }

    /// Makes a `change`, and admits the calls that have room then.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state();
        let result = change(&mut state);
        let State { window, waiting } = &mut *state;
        if waiting.len() == 0 {
            return result;
        }
        // In a standing FIFO queue, every attempt would be sent too late. So a call that has too
        // little time left yields, unless the time that every attempt gets is enough.
        let needed = Some(window.time_needed()).filter(|it| *it > FIRST_ANSWER);
        let cutoff = needed.map_or(Instant::ORIGIN, |it| self.clock.now().after(it));
        let mut admitted = Vec::new();
        while window.has_room(waiting.len())
            && let Some(call) = waiting.pop(cutoff)
        {
            window.in_flight += 1;
            admitted.push((call, window.in_flight));
        }
        // Waking runs code of the waiter's executor.
        drop(state);
        for (call, concurrent) in admitted {
            let _ = call.send(concurrent);
        }
        result
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The `latency` above which a request for a lock with this `ttl` has met a long queue, or hangs.
pub(super) fn threshold(latency: &Latency, ttl: Duration) -> Duration {
    // A renewal is overdue after a quarter of the TTL, so the distance to the store counts only in part.
    let delay = (ttl / 16).min(hedge::SLOW);
    latency.least().min(delay * 2) + delay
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
        let admission = &self.shared.admission;
        if is_answered {
            self.shared.latency.record(sample.sent, sample.ended);
            let concurrent = permit.as_ref().map_or(INITIAL_WINDOW, |it| it.concurrent);
            admission.update(|it| it.window.answered(sample, concurrent));
        } else if sample.is_timeout {
            match admission.update(|it| it.window.timed_out(sample, name)) {
                Diagnosis::Nothing => {}
                Diagnosis::Silence => probe::start(self, name),
                Diagnosis::Overload => tracing::debug!(
                    target: "leasehold",
                    "attempts time out although the store answers, so the client sends fewer"
                ),
            }
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.admission.update(|state| {
            let queued = self.ticket.and_then(|it| state.waiting.remove(it));
            state.window.in_flight -= usize::from(queued.is_none());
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
