//! Each acquisition of a run again, by the client's own state machines.
//!
//! Random pauses and the moment at which an answer was read are unknown, so what is compared is
//! what must not depend on them: what each request says, who may have the lock, and until when. The
//! records are a little later than what the client did, so a deadline here is never too early.

use std::{collections::BTreeMap, mem, time::Duration};

use leasehold::{Loss, Renew};
use leasehold_core::{
    Attempt, Busy, FencingToken, Grant, Instant, Queued, Renewed, Ttl,
    acquisition::{Acquisition, Next, Terms},
    lease::{Lease, Outcome, State},
    validity::Drift,
};

use super::{Check, Violation};
use crate::history::{Answer, Message, Record, Wait, What};

/// When something can change that is not at once: how long the client then waits is not compared.
const LATER: Duration = Duration::from_millis(1);

pub(super) fn replay(records: &[Record], found: &mut Vec<Violation>) {
    let mut acquisitions: BTreeMap<(&str, u64), Option<Replayed<'_>>> = BTreeMap::new();
    for record in records {
        let key = (record.process.as_str(), record.op);
        match &record.what {
            What::Asked { renewed, .. } => {
                acquisitions.insert(key, Some(Replayed::new(*renewed)));
            }
            // The session is over on which all leases of all clients hang.
            What::Ended if record.process == "-" => {
                for replayed in acquisitions.values_mut().flatten() {
                    replayed.end();
                }
            }
            _ => {}
        }
        let Some(replayed) = acquisitions.get_mut(&key) else {
            continue;
        };
        let step = replayed.as_mut().map(|it| it.step(record));
        if let Some(Err(wrong)) = step {
            found.push(Violation {
                check: Check::Client,
                seen: format!("{wrong}: {record:?}"),
            });
            // What comes later is wrong because this is.
            *replayed = None;
        }
    }
}

/// One acquisition and what comes of it.
struct Replayed<'a> {
    renew: Renew,
    asking: Option<Asking<'a>>,
    /// What the machine answers to pushes, which are heeded now or later.
    pushed: Vec<Next>,
    /// The newest renewal, and when it was sent.
    renewal: Option<(FencingToken, Instant)>,
    /// It has neither been answered nor timed out.
    is_renewing: bool,
    lease: Option<(FencingToken, Lease)>,
    /// Whether the caller has its guard.
    is_delivered: bool,
}

struct Asking<'a> {
    machine: Acquisition,
    owner: &'a str,
    waits: bool,
    /// What the machine made of the last answer; none while there is none.
    next: Option<Next>,
}

type Step = Result<(), &'static str>;

impl<'a> Replayed<'a> {
    fn new(renewed: bool) -> Self {
        Self {
            renew: if renewed {
                Renew::UntilReleased
            } else {
                Renew::Never
            },
            asking: None,
            pushed: Vec::new(),
            renewal: None,
            is_renewing: false,
            lease: None,
            is_delivered: false,
        }
    }

    fn step(&mut self, record: &'a Record) -> Step {
        let now = Instant::from_nanos(record.at);
        match &record.what {
            What::Sent { message, owner } => match message {
                Message::Acquire { ttl, wait, .. } => self.asks(now, owner, millis(*ttl), *wait),
                Message::Renew { token, .. } => self.renews(now, self::token(*token)),
                Message::Release if self.is_delivered => Ok(()),
                Message::Release => {
                    self.time_out(now, owner);
                    Ok(())
                }
            },
            What::Answered { answer, .. } => {
                self.hears(now, *answer);
                Ok(())
            }
            What::Pushed { token, seq, .. } => {
                self.is_pushed(now, self::token(*token), *seq);
                Ok(())
            }
            What::Ended => {
                self.end();
                Ok(())
            }
            What::Granted { token, deadline } => {
                if self.lease.as_ref().map(|it| it.0.get()) != Some(*token) {
                    return Err("the client says it holds, and its state machine does not");
                }
                self.is_delivered = true;
                self.holds_until(*deadline)
            }
            What::Held { deadline } | What::Release { deadline } => self.holds_until(*deadline),
            What::Lost { deadline } => {
                self.holds_until(*deadline)?;
                let ended = |it: &mut (_, Lease)| !it.1.observe(now).is_held();
                let is_over = record.at >= *deadline || self.lease.as_mut().is_some_and(ended);
                is_over
                    .then_some(())
                    .ok_or("a loss for which there is no reason")
            }
            _ => Ok(()),
        }
    }

    fn asks(&mut self, now: Instant, owner: &'a str, ttl: Ttl, wait: Option<Wait>) -> Step {
        self.time_out(now, owner);
        let renews = self.renew != Renew::Never;
        let asking = self.asking.get_or_insert_with(|| {
            let terms = Terms {
                ttl,
                drift: Drift::DEFAULT,
                waits: wait.is_some(),
                give_up: Instant::MAX,
                backoff_deadline: Instant::ORIGIN,
                renews,
                // The history does not say whether it may, and this allows for both.
                starts_early: true,
                fresh_owners: false,
            };
            Asking {
                machine: Acquisition::new(terms),
                owner,
                waits: terms.waits,
                next: None,
            }
        });
        let is_over = matches!(
            asking.next,
            Some(Next::StartOver(_) | Next::Hold { .. } | Next::Stop(_))
        );
        let is_granted = matches!(asking.next, Some(Next::Hold { .. } | Next::Confirm(_)))
            || !self.pushed.is_empty();
        if asking.waits && wait.is_none() && is_granted && asking.owner == owner {
            // A waiter repeats a granted request to start its minimum hold: this answer counts.
            asking.machine.call(now);
            (asking.next, self.lease) = (None, None);
            return Ok(());
        }
        if asking.owner != owner {
            let is_pushed = !self.pushed.is_empty();
            // A try that cannot wait for a grace period makes its second attempt under a new owner.
            let is_deferred = !asking.waits && asking.next == Some(Next::Call);
            if !is_over && !is_pushed && !is_deferred {
                return Err("a new owner although the old one was good");
            }
            asking.machine.renew_owner();
            asking.owner = owner;
            self.pushed.clear();
            self.lease = None;
        } else if is_over {
            return Err("an owner asks again that has what it wants, or cannot have it");
        }
        asking.next = None;
        let said = asking.machine.call(now).map(|wait| Wait {
            seq: wait.seq,
            ticket: wait.ticket,
            patience: u64::try_from(wait.patience.as_millis()).unwrap_or(u64::MAX),
        });
        (said == wait)
            .then_some(())
            .ok_or("the state machine would say something else of the waiter")
    }

    /// Timeouts are not recorded. An attempt or a confirmation has timed out if its `owner` asks
    /// again or withdraws before the answer.
    fn time_out(&mut self, now: Instant, owner: &str) {
        let Some(asking) = self.asking.as_mut().filter(|it| it.owner == owner) else {
            return;
        };
        let was_renewing = mem::take(&mut self.is_renewing);
        let is_unanswered = |next| was_renewing && matches!(next, Next::Confirm(_));
        if asking.next.is_none_or(is_unanswered) {
            asking.next = Some(asking.machine.failed(now, true, 0));
        }
    }

    fn hears(&mut self, now: Instant, answer: Answer) {
        let renewed = match answer {
            Answer::Renewed { ttl } => Some(Renewed::Renewed(millis(ttl))),
            Answer::NotOurs => Some(Renewed::NotOurs),
            Answer::Missing => Some(Renewed::Missing),
            _ => None,
        };
        // A repeat and its original can both be answered. The history does not say which is which,
        // so only the driver's own tests check that each counts from its own request.
        if (mem::take(&mut self.is_renewing) || renewed.is_some())
            && let Some((token, sent)) = self.renewal
        {
            return self.is_renewed(now, token, sent, renewed);
        }
        let Some(asking) = &mut self.asking else {
            return;
        };
        let attempt = match answer {
            Answer::Granted { token, ttl, first } => {
                let grant = Grant::new(self::token(token), millis(ttl));
                Attempt::Granted(grant.with_first(millis(first)))
            }
            Answer::Queued {
                ticket,
                place,
                at_once,
            } => {
                let change_in = if at_once { Duration::ZERO } else { LATER };
                Attempt::Queued(Queued::new(place, ticket, change_in, None))
            }
            Answer::Busy => Attempt::Busy(Busy::new(LATER, None)),
            Answer::Conflict { limit } => Attempt::Conflict { limit },
            Answer::Deferred => {
                asking.next = Some(Next::Call);
                return;
            }
            Answer::Failed { passing } => {
                asking.next = Some(asking.machine.failed(now, passing, 0));
                return;
            }
            _ => Attempt::Ended,
        };
        let next = asking.machine.answered(now, &attempt, 0);
        asking.next = Some(next);
        self.take(now, next);
    }

    fn is_pushed(&mut self, now: Instant, token: FencingToken, seq: u32) {
        if let Some((held, lease)) = &mut self.lease
            && token > *held
        {
            lease.lose(Loss::Taken);
        }
        if let Some(asking) = &self.asking {
            let next = asking.machine.pushed(now, token, seq);
            self.pushed.push(next);
            self.take(now, next);
        }
    }

    fn renews(&mut self, now: Instant, token: FencingToken) -> Step {
        (self.renewal, self.is_renewing) = (Some((token, now)), true);
        // A client may confirm a grant that another would hold at once.
        if let Some(asking) = self.asking.as_mut().filter(|_| !self.is_delivered)
            && matches!(asking.next, Some(Next::Hold { grant, .. }) if grant.token == token)
        {
            asking.next = Some(Next::Confirm(token));
        }
        let is_known = self.lease.as_ref().is_some_and(|it| it.0 == token)
            || self.asking.as_ref().and_then(|it| it.next) == Some(Next::Confirm(token))
            || self.pushed.contains(&Next::Confirm(token));
        is_known
            .then_some(())
            .ok_or("a renewal of what was never granted")
    }

    fn is_renewed(
        &mut self,
        now: Instant,
        token: FencingToken,
        sent: Instant,
        answer: Option<Renewed>,
    ) {
        if let Some((held, lease)) = &mut self.lease
            && *held == token
        {
            let outcome = answer.map_or(Outcome::Failed, Outcome::Answered);
            let state = lease.renewed(now, sent, outcome, 0);
            // A client that handles a push late has no lease yet, and this renewal confirms the push.
            let is_late = state == State::Lost(Loss::Expired) && !self.is_delivered;
            let confirms_push = is_late && !self.pushed.is_empty();
            let Some(asking) = &mut self.asking else {
                return;
            };
            let next = (asking.machine.clone()).confirmed(now, sent, token, answer, 0);
            let confirms_answer = !self.is_delivered && asking.next == Some(Next::Confirm(token));
            if confirms_answer {
                asking.next = Some(next);
            }
            if confirms_push || confirms_answer {
                self.take(now, next);
            }
        } else if let Some(asking) = &mut self.asking {
            let next = asking.machine.confirmed(now, sent, token, answer, 0);
            asking.next = Some(next);
            self.take(now, next);
        }
    }

    /// Begins the lease that the machine says is acquired.
    fn take(&mut self, now: Instant, next: Next) {
        if let Next::Hold { grant, sent } = next {
            let lease = Lease::granted(sent, now, grant, Drift::DEFAULT, self.renew, 0);
            let later = |it: &(_, Lease)| it.1.deadline() < lease.deadline();
            if self.lease.as_ref().is_none_or(later) {
                self.lease = Some((grant.token, lease));
            }
        }
    }

    fn end(&mut self) {
        if let Some((_, lease)) = &mut self.lease {
            lease.lose(Loss::Revoked);
        }
    }

    fn holds_until(&self, deadline: u64) -> Step {
        let known = self.lease.as_ref().map(|it| it.1.deadline().as_nanos());
        match known {
            None => Err("a deadline of what was never granted"),
            Some(known) if known < deadline => Err("valid for longer than the state machine says"),
            Some(_) => Ok(()),
        }
    }
}

fn token(number: u64) -> FencingToken {
    FencingToken::new(number).unwrap_or(FencingToken::MAX)
}

fn millis(number: u64) -> Ttl {
    Ttl::clamped(Duration::from_millis(number))
}
