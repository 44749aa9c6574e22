//! One attempt to acquire a lock: its admission, its request, and what its timeout means.
//!
//! Every attempt keeps two invariants:
//!
//! - The clock is read before the request is sent, and a grant's validity counts from that reading.
//!   The store starts the lease later, so the guard ends before the lease does.
//! - The owner's lifecycle learns of the request before it is sent. However the attempt ends, even
//!   if its future is dropped, a grant that the store may have made is then withdrawn.

use std::mem;

use leasehold_core::{
    Attempt, FencingToken, Instant, Request,
    acquisition::{Next, Stop},
    lifecycle::Event,
};

use super::{Acquiring, AttemptKind};
use crate::{
    backend::{CallContext, Failure, hedge},
    driver::admission::{self, FEW_CALLS, Permit, Sample},
};

/// The timing of an attempt, which is fixed before its request is sent.
#[derive(Clone, Copy, Debug)]
struct Timing {
    kind: AttemptKind,
    sent: Instant,
    /// When the driver stops waiting for the reply.
    timeout: Instant,
    limit: Limit,
}

/// The limit that has set an attempt's timeout. It decides whether the store is to blame for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    /// The request had its full time: the call timeout, or the second that a short wait is granted
    /// for its first answer. A timeout is a failure of the store.
    Request,
    /// The caller's wait ends first. The request may have been sent a moment earlier, so a timeout
    /// proves no outage.
    Wait,
    /// Like `Wait`, but the attempt may complete a hand-off, and so can outlast the wait by a second.
    HandOff,
}

/// How the wait for an attempt's reply has ended.
#[derive(Debug)]
enum Outcome {
    Replied(Result<Attempt, Failure>),
    /// The store has handed the lock to this waiter's attempt number `seq`, and pushed the news.
    Pushed {
        token: FencingToken,
        seq: u32,
    },
    /// It has the store's explanation, if the store responds but could not finish.
    TimedOut(Option<Failure>),
}

impl<'a> Acquiring<'a> {
    /// Waits until the client has capacity for an attempt. If the time runs out first, the error is
    /// the call's next step.
    pub(super) async fn admit(&mut self) -> Result<Option<Permit<'a>>, Next> {
        // These attempts need no permit. A delayed heartbeat would cost a waiter its place, and a
        // delayed minimum hold would leave a granted lock unused.
        if self.responses.has_queued() || self.machine.starts_min_hold() {
            return Ok(None);
        }
        let admission = &self.driver.shared.admission;
        let until = self.deadlines.admission(self.next_attempt);
        let permit = admission.admit(until, self.deadlines.give_up()).await;
        permit.map(Some).map_err(|overloaded| {
            // The failure of an earlier attempt tells the caller more than "overloaded" does.
            self.responses.last_failure.get_or_insert(overloaded);
            if self.deadlines.waits() {
                self.machine.woke(until)
            } else {
                Next::Stop(Stop::Failed)
            }
        })
    }

    /// Sends one attempt, and returns the call's next step.
    pub(super) async fn call(&mut self, mut permit: Option<Permit<'_>>) -> Next {
        let shared = &self.driver.shared;
        let sent = shared.clock.now();
        let mut request = self.spec.request(&self.caller.owner);
        let keeps_holds = request.min_hold.is_some() && shared.backend.capabilities().min_hold;
        self.machine.prepare(sent, &mut request, keeps_holds);
        self.caller.report(Event::Send);
        let timing = self.begin_attempt(sent);

        // A hanging attempt can lose its permit, but admission must still learn how it ends.
        let is_admitted = permit.is_some();
        let outcome = self.send(&request, &timing, &mut permit).await;

        // Only a reply or a timeout measures the store's load. A push answers an earlier attempt,
        // and in a grace period the request is refused without asking the store.
        let reply = match outcome {
            Outcome::Pushed { token, seq } => {
                return self.machine.pushed(shared.clock.now(), token, seq);
            }
            Outcome::Replied(Ok(Attempt::InGrace { until })) => {
                drop(permit);
                return self.await_grace(until);
            }
            Outcome::Replied(reply) => Ok(reply),
            Outcome::TimedOut(explanation) => Err(explanation),
        };
        if is_admitted {
            let allowed = sent..timing.timeout;
            let budget = self.deadlines.first_timeout();
            let sample = Sample::new(allowed, shared.clock.now(), budget, self.spec.ttl);
            let is_answered = matches!(reply, Ok(Ok(_)));
            self.driver
                .attempt_ended(permit, &request.name, &sample, is_answered);
        }
        match reply {
            Ok(reply) => self.replied(reply, &timing),
            Err(explanation) => self.timed_out(explanation, &timing),
        }
    }

    /// Fixes the timing of the attempt that is `sent` now.
    fn begin_attempt(&mut self, sent: Instant) -> Timing {
        let backend = &self.driver.shared.backend;
        let planned = mem::replace(&mut self.next_attempt, AttemptKind::Repeat);
        let kind = match planned {
            _ if self.machine.starts_min_hold() => AttemptKind::MinHold,
            // Without hand-offs the store keeps nothing for this waiter, so the attempt has no
            // reason to outlast the wait.
            AttemptKind::Woken if !backend.capabilities().hand_off => AttemptKind::Repeat,
            kind => kind,
        };
        let timeout = self.deadlines.attempt(kind, sent);
        let is_woken_waiter = planned == AttemptKind::Woken && self.responses.has_queued();
        let limit = if is_woken_waiter && timeout == self.deadlines.hand_off(sent) {
            Limit::HandOff
        } else if timeout == self.deadlines.give_up() {
            Limit::Wait
        } else {
            Limit::Request
        };
        Timing {
            kind,
            sent,
            timeout,
            limit,
        }
    }

    /// Sends `request`, and waits for its reply, a pushed grant or the timeout.
    async fn send(
        &self,
        request: &Request,
        timing: &Timing,
        permit: &mut Option<Permit<'_>>,
    ) -> Outcome {
        let shared = &self.driver.shared;
        // Attempts that hang on one dead shard could fill the admission window, and so block the
        // healthy shards. We therefore wake up early, to take the permit of such an attempt. A few
        // calls cannot fill the window, so they skip that timer, which costs tokio a system call.
        let mut wake = timing.timeout;
        if shared.pending.left() > FEW_CALLS {
            let threshold = admission::threshold(&shared.latency, self.spec.ttl.get());
            wake = wake.min(timing.sent.after(threshold));
        }
        // A push saves a waiter the rest of the round trip. On a slow store, though, the pushed
        // hand-off may have expired by now, whereas the reply brings a grant with a full TTL.
        let takes_push = request.wait.is_some() && shared.latency.latest() < hedge::DELAY;
        let mut call = shared.backend.acquire(CallContext::NORMAL, request);
        loop {
            tokio::select! { biased;
                reply = &mut call => return Outcome::Replied(reply),
                (token, seq) = self.caller.wait_for(|state| state.lifecycle.inbox().grant.take()),
                    if takes_push => return Outcome::Pushed { token, seq },
                () = shared.clock.sleep_until(wake) => {
                    if wake == timing.timeout {
                        return Outcome::TimedOut(shared.backend.explain_timeout(&request.name));
                    }
                    if permit.is_some() {
                        shared.admission.excuse(permit, wake - timing.sent);
                    }
                    wake = timing.timeout;
                }
            }
        }
    }

    fn replied(&mut self, reply: Result<Attempt, Failure>, timing: &Timing) -> Next {
        self.responses.is_join_unfinished = false;
        // The store has told this waiter that the lock is held, and the wait is over. If the extra
        // time for the hand-off ends in a transient failure, that earlier answer stands. Otherwise
        // a caller that has merely waited in vain would be told of an outage.
        if timing.limit == Limit::HandOff
            && reply.as_ref().is_err_and(Failure::is_transient)
            && self.driver.shared.clock.now() >= self.deadlines.give_up()
        {
            return self.cut_off(None);
        }
        self.take_in(reply)
    }

    fn timed_out(&mut self, explanation: Option<Failure>, timing: &Timing) -> Next {
        // A first attempt can take several round trips to join the queue. If it has used up the
        // wait, the holder that it has read on the way still makes the error `Busy`.
        self.responses.is_join_unfinished =
            timing.kind == AttemptKind::First && timing.timeout >= self.deadlines.give_up();
        match timing.limit {
            Limit::Request => {
                let shared = &self.driver.shared;
                let failure = explanation.unwrap_or_else(|| shared.no_answer("the request"));
                self.take_in(Err(failure))
            }
            // The withdrawal that follows shows whether the lock was busy or the store is silent.
            Limit::Wait | Limit::HandOff => self.cut_off(explanation),
        }
    }

    /// Starts afresh at the `end` of a grace period, in which the store grants nothing.
    ///
    /// The call's wait stands still meanwhile, even if it is zero. Otherwise a failover would fail
    /// every short call for a free lock. That allowance is bounded, and beyond it the call fails.
    fn await_grace(&mut self, end: Instant) -> Next {
        let failure = Failure::in_grace();
        self.driver.shared.note_grace(end);
        let now = self.driver.shared.clock.now();
        let give_up = match self.deadlines.waits() {
            true => self.deadlines.give_up(),
            false => now,
        };
        let Some(extension) = self.grace.extend(now, end, give_up) else {
            return self.take_in(Err(failure));
        };
        self.telemetry.failed(&failure);
        // The request has left nothing in the store, so it needs no withdrawal.
        self.caller.report(Event::Rejected);
        self.deadlines.extend(extension);
        self.machine.extend(extension);
        self.next_attempt = AttemptKind::First;
        Next::Sleep(end)
    }
}
