//! One attempt: its admission, its request and its timeout.

use std::time::Duration;

use leasehold_core::{
    Attempt, Instant,
    acquisition::{Next, Stop},
    lifecycle::Event,
};

use super::{Acquiring, FIRST_ANSWER};
use crate::{
    backend::hedge,
    driver::admission::{FEW_CALLS, Permit, Sample},
};

/// How long a waiter backs off from contended writes at most.
const MAX_BACKOFF: Duration = Duration::from_secs(4);

impl<'a> Acquiring<'a> {
    /// Waits until the client has capacity for an attempt. A waiter's heartbeat is never held back:
    /// it would lose its place.
    pub(super) async fn admit(&mut self) -> Result<Option<Permit<'a>>, Next> {
        let shared = &self.driver.shared;
        let until = match self.waits {
            _ if self.is_queued || self.machine.starts_min_hold() => return Ok(None),
            true if self.is_first => self.machine.give_up().max(self.began.after(FIRST_ANSWER)),
            true => self.machine.give_up(),
            false => self.began.after(shared.settings.call_limit),
        };
        let permit = shared.admission.admit(until, self.machine.give_up()).await;
        permit.map(Some).map_err(|overloaded| {
            // What the store said to an earlier attempt tells the caller more.
            self.failure.get_or_insert(overloaded);
            if self.waits {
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
        let may_complete_hand_off = self.is_queued && self.is_woken;
        let was_first = self.is_first;
        let limit = self.begin_attempt(sent);
        let is_admitted = permit.is_some();
        // A few attempts cannot fill the window, and an early timer costs tokio a system call.
        let mut wake = limit;
        if shared.pending.left() > FEW_CALLS {
            wake = limit.min(sent.after(shared.admission.threshold(self.spec.ttl)));
        }
        // On a slow store a pushed hand-off may have expired, while this request earns a full grant.
        let takes_push = request.wait.is_some() && shared.latencies.last() < hedge::DELAY;
        let answer = {
            let context = hedge::Context {
                give_up: Some(self.machine.give_up()),
                ..hedge::Context::backing_off_until(self.backoff_deadline())
            };
            let call = context.scope(shared.backend.acquire(&request));
            tokio::pin!(call);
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
        if is_admitted {
            let now = shared.clock.now();
            let sample = Sample::new(sent..limit, now, self.budget(), self.spec.ttl);
            let is_answered = matches!(answer, Ok(Ok(_)));
            (self.driver).attempt_ended(permit, &request.name, &sample, is_answered);
            self.is_queued = matches!(answer, Ok(Ok(Attempt::Queued(_))));
        }
        let give_up = self.machine.give_up();
        self.is_join_unfinished = answer.is_err() && was_first && limit >= give_up;
        let was_extended = may_complete_hand_off && limit == self.hand_off_deadline(sent);
        match answer {
            // The store has answered that the lock is held, and the wait is over.
            Ok(Err(it)) if was_extended && it.is_passing() && shared.clock.now() >= give_up => {
                self.cut_off()
            }
            Ok(answer) => self.take_in(answer),
            Err(reason) if limit == give_up || was_extended => {
                self.failure = reason.or(self.failure.take());
                self.cut_off()
            }
            Err(reason) => self.take_in(Err(
                reason.unwrap_or_else(|| shared.no_answer("the request"))
            )),
        }
    }

    /// The timeout of an attempt that is sent at the start of the call.
    fn budget(&self) -> Duration {
        let wait = self.machine.give_up() - self.began;
        wait.max(FIRST_ANSWER)
            .min(self.driver.shared.settings.call_limit)
    }

    /// Returns until when the store may answer the attempt that is `sent` now.
    fn begin_attempt(&mut self, sent: Instant) -> Instant {
        let (shared, mut limit) = (&self.driver.shared, self.machine.give_up());
        if self.is_first || self.machine.starts_min_hold() {
            limit = limit.max(sent.after(FIRST_ANSWER));
        }
        // It may complete a hand-off, and so has as long as a confirming renewal.
        if self.is_woken && shared.backend.capabilities().hand_off {
            limit = limit.max(self.hand_off_deadline(sent));
        }
        (self.is_first, self.is_woken) = (false, false);
        limit.min(sent.after(shared.settings.call_limit))
    }

    /// A backoff leaves the store at least [`FIRST_ANSWER`] and three quarters of the wait.
    fn backoff_deadline(&self) -> Instant {
        let spare = (self.machine.give_up() - self.began).saturating_sub(FIRST_ANSWER);
        self.began.after((spare / 4).min(MAX_BACKOFF))
    }
}
