//! One attempt: its admission, its request and its timeout.

use std::mem;

use leasehold_core::{
    Instant,
    acquisition::{Next, Stop},
    lifecycle::Event,
};

use super::{Acquiring, AttemptKind};
use crate::{
    backend::{Failure, hedge},
    driver::admission::{FEW_CALLS, Permit, Sample},
};

impl<'a> Acquiring<'a> {
    /// Waits until the client has capacity for an attempt. A waiter's heartbeat is never held back:
    /// it would lose its place.
    pub(super) async fn admit(&mut self) -> Result<Option<Permit<'a>>, Next> {
        let shared = &self.driver.shared;
        if self.responses.has_queued() || self.machine.starts_min_hold() {
            return Ok(None);
        }
        let until = self.deadlines.admission(self.next_attempt);
        let permit = shared
            .admission
            .admit(until, self.deadlines.give_up())
            .await;
        permit.map(Some).map_err(|overloaded| {
            // What the store said to an earlier attempt tells the caller more.
            self.responses.last_failure.get_or_insert(overloaded);
            if self.deadlines.waits() {
                self.machine.woke(until)
            } else {
                Next::Stop(Stop::Failed)
            }
        })
    }

    pub(super) async fn call(&mut self, mut permit: Option<Permit<'_>>) -> Next {
        let shared = &self.driver.shared;
        // Read before anything is sent: the validity of what is granted counts from here.
        let sent = shared.clock.now();
        let mut request = self.spec.request(&self.caller.owner);
        let keeps_holds = request.min_hold.is_some() && shared.backend.capabilities().min_hold;
        self.machine.prepare(sent, &mut request, keeps_holds);
        self.caller.report(Event::Send);
        // Unlike `kind`, this also counts a notification from a store without hand-offs.
        let may_complete_hand_off =
            self.responses.has_queued() && self.next_attempt == AttemptKind::Woken;
        let kind = self.begin_attempt();
        let (limit, give_up) = (self.deadlines.attempt(kind, sent), self.deadlines.give_up());
        let is_admitted = permit.is_some();
        // A few attempts cannot fill the window, and an early timer costs tokio a system call.
        let mut wake = limit;
        if shared.pending.left() > FEW_CALLS {
            wake = limit.min(sent.after(shared.admission.threshold(self.spec.ttl)));
        }
        // On a slow store a pushed hand-off may have expired, while this request earns a full grant.
        let takes_push = request.wait.is_some() && shared.latencies.last() < hedge::DELAY;
        let answer = {
            let mut call = shared.backend.acquire(&request);
            loop {
                tokio::select! { biased;
                    answer = &mut call => break Ok(answer),
                    (token, seq) = self.caller.wait_for(|it| it.lifecycle.inbox().grant.take()),
                        if takes_push => {
                        return self.machine.pushed(shared.clock.now(), token, seq);
                    }
                    () = shared.clock.sleep_until(wake) => {
                        if wake == limit {
                            break Err(shared.backend.explain_timeout(&request.name));
                        }
                        if is_admitted {
                            shared.admission.excuse(&mut permit, sent);
                        }
                        wake = limit;
                    }
                }
            }
        };
        if let Ok(Err(failure)) = &answer
            && let Some(end) = failure.grace_end()
        {
            // The store was not asked, so this says nothing about its load.
            drop(permit);
            return self.await_grace(failure, end);
        }
        if is_admitted {
            let (now, budget) = (shared.clock.now(), self.deadlines.first_timeout());
            let sample = Sample::new(sent..limit, now, budget, self.spec.ttl);
            let is_answered = matches!(answer, Ok(Ok(_)));
            (self.driver).attempt_ended(permit, &request.name, &sample, is_answered);
        }
        let is_first = kind == AttemptKind::First;
        self.responses.is_join_unfinished = answer.is_err() && is_first && limit >= give_up;
        let was_extended = may_complete_hand_off && limit == self.deadlines.hand_off(sent);
        match answer {
            // The store has answered that the lock is held, and the wait is over.
            Ok(Err(it)) if was_extended && it.is_transient() && shared.clock.now() >= give_up => {
                self.cut_off()
            }
            Ok(answer) => self.take_in(answer),
            Err(reason) if limit == give_up || was_extended => {
                self.responses.last_failure = reason.or(self.responses.last_failure.take());
                self.cut_off()
            }
            Err(reason) => self.take_in(Err(
                reason.unwrap_or_else(|| shared.no_answer("the request"))
            )),
        }
    }

    /// Makes a fresh attempt at the `end` of a grace period, if the call may last so long.
    fn await_grace(&mut self, failure: &Failure, end: Instant) -> Next {
        self.driver.shared.note_grace(end);
        let now = self.driver.shared.clock.now();
        let give_up = match self.deadlines.waits() {
            true => self.deadlines.give_up(),
            false => now,
        };
        let Some(extension) = self.grace.extend(now, end, give_up) else {
            return self.take_in(Err(failure.clone()));
        };
        self.telemetry.failed(failure);
        self.caller.report(Event::Rejected);
        self.deadlines.extend(extension);
        self.machine.extend(extension);
        self.next_attempt = AttemptKind::First;
        Next::Sleep(end)
    }

    /// Returns the kind of the attempt that is sent now.
    fn begin_attempt(&mut self) -> AttemptKind {
        let backend = &self.driver.shared.backend;
        match mem::replace(&mut self.next_attempt, AttemptKind::Repeat) {
            _ if self.machine.starts_min_hold() => AttemptKind::MinHold,
            AttemptKind::Woken if !backend.capabilities().hand_off => AttemptKind::Repeat,
            kind => kind,
        }
    }
}
