//! Takes a lock: runs the core's acquisition against the backend, in the caller's task.

use std::{mem, slice, sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, FencingToken, Instant, Renewal,
    acquisition::{Acquisition, Next, Stop, Terms},
    lease::Renew,
    lifecycle::Event,
};
use tracing::Instrument;

use self::{
    deadlines::{AttemptKind, Deadlines},
    responses::{AfterDenial, Responses},
    spec::LockSpec,
    withdrawal::Withdrawal,
};
use super::{Driver, caller::Caller, grace::GraceWait, release, telemetry::Telemetry};
use crate::{
    backend::{DropGuard, Failure, Sent},
    error::{ErrorKind, Result},
};

pub(crate) mod all;
mod attempt;
mod deadlines;
pub(super) mod keys;
mod report;
mod responses;
pub(crate) mod spec;
mod withdrawal;

/// The longest anyone waits: a year.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// From this place in the queue, a waiter stays a little beyond its deadline.
const LONG_QUEUE: u32 = 16;

/// After how long a wait is worth a warning, and then ten times as long.
const LONG: Duration = Duration::from_secs(10);

/// Takes the lock, waiting for `wait` at most while another has it. Without any time to wait it is
/// a try, which leaves no trace in the queue.
///
/// Dropping the future withdraws from the queue and undoes a grant that may have been made, in the
/// background.
pub(crate) async fn acquire(
    driver: &Arc<Driver>,
    spec: &LockSpec,
    wait: Duration,
) -> Result<Caller> {
    let shared = &driver.shared;
    shared.count_call();
    let telemetry = Telemetry::begin(&spec.name, &shared.settings.meter, shared.clock.now());
    let specs = slice::from_ref(spec);
    // Only a try has this, and only for its first refusal.
    let mut was_releasing = wait.is_zero().then(|| shared.is_releasing(specs));
    let acquired = loop {
        let attempt = run(driver, spec, wait, &telemetry).instrument(telemetry.span.clone());
        let outcome = attempt.await;
        let (Err(refusal), Some(was_releasing)) = (&outcome, was_releasing.take()) else {
            break outcome;
        };
        let is_refused = matches!(refusal.kind(), ErrorKind::Busy | ErrorKind::Conflict);
        if !(is_refused && (was_releasing || shared.is_releasing_holder(refusal.holder()))) {
            break outcome;
        }
        Box::pin(shared.expedite(specs)).await;
    };
    acquired.map_err(|error| {
        let error = error.with_lock_name(spec.name.as_str());
        telemetry.not_acquired(&error, shared.clock.now());
        error
    })
}

async fn run(
    driver: &Arc<Driver>,
    spec: &LockSpec,
    wait: Duration,
    telemetry: &Telemetry,
) -> Result<Caller> {
    let mut acquiring = Acquiring::new(driver, spec, wait, telemetry)?;
    let mut next = Next::Call;
    loop {
        next = match acquiring.machine.proceed(next) {
            Next::Call => match acquiring.admit().await {
                Ok(permit) => {
                    let starts_hold = wait.is_zero() || acquiring.machine.starts_min_hold();
                    let _turn = match spec.hold_turn.as_ref().filter(|_| starts_hold) {
                        Some(turn) => Some(Box::pin(turn.lock()).await),
                        None => None,
                    };
                    driver.check_open()?;
                    driver.check_not_draining()?;
                    acquiring.call(permit).await
                }
                Err(next) => next,
            },
            Next::Sleep(until) => acquiring.rest(until).await,
            Next::Confirm(token) => acquiring.confirm(token).await,
            Next::StartOver(pause) => acquiring.start_over(pause).await?,
            Next::Hold { grant, sent } => {
                acquiring.caller.hold(grant, sent)?;
                return Ok(acquiring.caller);
            }
            Next::Stop(Stop::Failed) if Box::pin(acquiring.retry()).await? => Next::Call,
            Next::Stop(stop) => return Err(acquiring.stop(stop).await),
        };
        driver.check_accepting()?;
    }
}

/// The pacing and the diagnostics of one acquisition. What it may have left in the store is known
/// to the lifecycle of its current owner.
struct Acquiring<'a> {
    driver: &'a Arc<Driver>,
    spec: &'a LockSpec,
    telemetry: &'a Telemetry,
    machine: Acquisition,
    deadlines: Deadlines,
    grace: GraceWait,
    responses: Responses,
    caller: Caller,
    /// The owner of a failed first attempt, if a call without a wait has made a second.
    withdrawn: Option<Caller>,
    next_attempt: AttemptKind,
    /// Where each attempt has its own owner, this keeps the waiter's place across them.
    place: Option<DropGuard>,
    /// When to warn next that this takes long.
    next_warning: Instant,
}

impl<'a> Acquiring<'a> {
    fn new(
        driver: &'a Arc<Driver>,
        spec: &'a LockSpec,
        wait: Duration,
        telemetry: &'a Telemetry,
    ) -> Result<Self> {
        let shared = &driver.shared;
        let began = shared.clock.now();
        let settings = &shared.settings;
        let deadlines = Deadlines::new(began, wait, settings.call_timeout, settings.bounds_waits);
        let capabilities = shared.backend.capabilities();
        let may_lose_extension = spec.mode.is_shared() && capabilities.shared_renewals_race;
        let terms = Terms {
            ttl: spec.ttl,
            drift: settings.drift,
            waits: deadlines.waits(),
            give_up: deadlines.give_up(),
            backoff_deadline: deadlines.backoff(),
            renews: spec.renew != Renew::Never,
            starts_early: settings.starts_early && !spec.needs_full_ttl && !may_lose_extension,
            fresh_owners: capabilities.fresh_owners,
        };
        Ok(Self {
            driver,
            spec,
            telemetry,
            machine: Acquisition::new(terms),
            deadlines,
            grace: GraceWait::default(),
            responses: Responses::default(),
            caller: spec.begin(driver, telemetry)?,
            withdrawn: None,
            next_attempt: AttemptKind::First,
            place: None,
            next_warning: began.after(LONG),
        })
    }

    /// The time is up while a request is under way. The store may have an `explanation`.
    fn cut_off(&mut self, explanation: Option<Failure>) -> Next {
        self.responses.last_failure = explanation.or(self.responses.last_failure.take());
        self.responses.is_cut_off = true;
        self.machine.woke(self.driver.shared.clock.now())
    }

    fn take_in(&mut self, answer: Result<Attempt, Failure>) -> Next {
        let shared = &self.driver.shared;
        let now = shared.clock.now();
        let dice = shared.random.dice();
        let is_rejected = match &answer {
            Ok(answer) => self.machine.is_rejected(answer),
            Err(failure) => failure.sent() == Sent::No,
        };
        if is_rejected {
            self.caller.report(Event::Rejected);
        }
        if matches!(answer, Ok(Attempt::Ended) | Err(_)) {
            // Its key may be what is in the way.
            shared.retire_key(&self.spec.name, &self.caller.owner);
        }
        match answer {
            Ok(answer) => {
                let fresh_owners = shared.backend.capabilities().fresh_owners;
                self.responses.answered(&answer, fresh_owners);
                if matches!(answer, Attempt::Queued(_)) && self.place.is_none() {
                    self.place = shared.backend.keep_place(&self.caller.owner);
                }
                if matches!(&answer, Attempt::Queued(it) if it.place >= LONG_QUEUE)
                    && shared.backend.capabilities().hand_off
                {
                    self.deadlines.allow_overstay(dice);
                }
                self.tell(now, &answer);
                self.machine.answered(now, &answer, dice)
            }
            Err(failure) => {
                let is_transient = failure.is_transient() || self.may_be_rotation(&failure, now);
                // The backoff begins once the pause that the store has asked for is over.
                let resumes = now.after(failure.retry_after());
                let next = self.machine.failed(resumes, is_transient, dice);
                self.telemetry.failed(&failure);
                if is_transient
                    && self.is_warning_due(now)
                    && shared.outage_warnings.admit(&self.spec.name, now)
                {
                    self.telemetry.fails_long(&failure, now);
                }
                self.responses.last_failure = Some(failure);
                next
            }
        }
    }

    fn may_be_rotation(&mut self, failure: &Failure, now: Instant) -> bool {
        if failure.kind() != ErrorKind::Denied {
            return false;
        }
        let next = self.responses.denied(now);
        if next == AfterDenial::RetryWithLogin {
            self.driver.shared.insist_on_login();
        }
        next != AfterDenial::Fail
    }

    async fn rest(&mut self, until: Instant) -> Next {
        let shared = &self.driver.shared;
        let give_up = self.deadlines.give_up();
        let until = self.deadlines.wake_at(until);
        let notified = self.caller.wait_for(|it| {
            let inbox = mem::take(it.lifecycle.inbox());
            // A grant leaves the other notifications unread: they may be about that grant.
            it.lifecycle.inbox().recheck = inbox.recheck && inbox.grant.is_some();
            (inbox.grant.is_some() || inbox.recheck).then_some(inbox.grant)
        });
        // After a grace period, even a wait that has ended gets its attempt.
        let is_owed = self.next_attempt == AttemptKind::First;
        let grant = tokio::select! { biased;
            grant = notified => {
                self.next_attempt = match grant {
                    Some(_) => AttemptKind::Repeat,
                    None if is_owed => AttemptKind::First,
                    None => AttemptKind::Woken,
                };
                grant
            }
            () = shared.clock.sleep_until(until) => None,
        };
        let now = shared.clock.now();
        match grant {
            Some((token, seq)) => self.machine.pushed(now, token, seq),
            None if is_owed || (give_up..until).contains(&now) => Next::Call,
            None => self.machine.woke(now),
        }
    }

    async fn confirm(&mut self, token: FencingToken) -> Next {
        let shared = &self.driver.shared;
        let sent = shared.clock.now();
        let LockSpec {
            name, mode, ttl, ..
        } = self.spec;
        let renewal = Renewal::new(name.clone(), self.caller.owner.clone(), *mode, token, *ttl);
        self.caller.report(Event::Send);
        let limit = self.deadlines.confirmation(sent);
        let answer = shared.hedged(limit, "the renewal", |cx| {
            Box::pin(shared.renew(cx, &renewal))
        });
        let answer = Box::pin(answer).await;
        let now = shared.clock.now();
        let is_timeout = answer.is_err() && now >= limit;
        let explanation = is_timeout
            .then(|| shared.backend.explain_timeout(name))
            .flatten();
        if is_timeout && now >= self.deadlines.hand_off(sent) {
            return self.cut_off(explanation);
        }
        let answer = answer
            .map_err(|it| self.responses.last_failure = Some(explanation.unwrap_or(it)))
            .ok();
        let dice = shared.random.dice();
        self.machine.confirmed(now, sent, token, answer, dice)
    }

    /// Withdraws this owner, and goes on under a new one.
    async fn start_over(&mut self, pause: Instant) -> Result<Next> {
        let clock = &self.driver.shared.clock;
        if self.withdraw().await != Withdrawal::Needless {
            self.telemetry.starts_over();
        }
        self.caller = self.spec.begin(self.driver, self.telemetry)?;
        self.machine.renew_owner();
        let closed = self.caller.wait_for(|it| {
            // Otherwise the next notification would wake nobody.
            it.lifecycle.inbox().recheck = false;
            self.driver.check_accepting().err()
        });
        tokio::select! { biased;
            () = clock.sleep_until(pause) => Ok(self.machine.woke(clock.now())),
            error = closed => Err(error),
        }
    }

    /// Gives a call without a wait one more attempt, because its idle connection may have been
    /// dropped.
    async fn retry(&mut self) -> Result<bool> {
        let is_first = !self.deadlines.waits() && self.withdrawn.is_none();
        let Some(failure) = self.responses.last_failure.as_ref().filter(|_| is_first) else {
            return Ok(false);
        };
        let began = self.deadlines.began();
        if !release::clear_for_retry(slice::from_ref(&self.caller), failure, began).await {
            return Ok(false);
        }
        let second = self.spec.begin(self.driver, self.telemetry)?;
        self.withdrawn = Some(mem::replace(&mut self.caller, second));
        self.machine.renew_owner();
        Ok(true)
    }
}
