//! Backpressure on acquisitions: they wait here rather than in front of renewals.
//!
//! An attempt is sent when no renewal waits in the [backlog](super::backlog), and when the [`Window`]
//! of attempts in flight has room. A call whose wait ends before that is shed.

use std::{
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use leasehold_core::{Instant, Name, Ttl};
use tokio::sync::oneshot;

use self::{
    queue::{Queue, Ticket},
    window::Window,
};
use super::{
    Driver,
    progress::{InFlightGuard, Progress},
    shared::Shared,
};
use crate::{backend::Failure, clock::Clock};

mod baseline;
mod congestion;
mod probe;
mod queue;
mod spike;
mod timeouts;
mod window;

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

    /// Takes the `permit` of an attempt that hangs, so that it starves no other shard.
    pub(super) fn excuse(&self, permit: &mut Option<Permit<'_>>, sent: Instant) {
        if self.state().window.excuse_hung(sent) {
            *permit = None;
        }
    }

    pub(super) fn slow_renewal(&self, took: Duration, ttl: Ttl) {
        self.state().window.slow_renewal(took, ttl);
    }

    pub(super) fn is_congested(&self, now: Instant) -> bool {
        self.state().window.is_congested(now)
    }

    fn try_admit(&self) -> Option<Permit<'_>> {
        let State { window, waiting } = &mut *self.state();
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
        let now = self.clock.now();
        window.hold_back(now);
        let cutoff = window
            .timeouts
            .needed()
            .map_or(Instant::ORIGIN, |it| now.after(it));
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
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Learns from the round trip of a request other than an attempt.
    pub(super) fn replied(&self, span: Range<Instant>) {
        let took = span.end - span.start;
        let timeouts = &mut self.admission.state().window.timeouts;
        timeouts.replied(took.min(self.settings.call_limit), span.end);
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
            let load = latencies.answered(sample.sent, sample.ended(), sample.ttl);
            let concurrent = permit.as_ref().map(|it| it.concurrent);
            admission.update(|it| it.window.answered(sample, concurrent, load));
        } else if sample.is_timeout() {
            let is_silent = admission.update(|it| {
                it.window.timed_out(sample, name);
                it.window.timeouts.is_silent_since(sample.sent)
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
