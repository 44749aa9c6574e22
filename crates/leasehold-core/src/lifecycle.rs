//! Everything that can happen to one owner in one client, from its first request until the store
//! has forgotten it or another process has taken it over.
//!
//! This is the only place that decides whether a guard is valid, and whether, by whom and with
//! which minimum hold a release is sent. The driver reports [`Event`]s and performs [`Actions`].
//! When to retry an acquisition and when to renew are questions of timing, which
//! [`acquisition`](crate::acquisition) and [`lease`](crate::lease) answer.
//!
//! ARCHITECTURE.md has the state diagram, and `model/` checks every sequence of events.

use core::{mem, time::Duration};

use crate::{
    FencingToken, Grant, Instant, Mode, Reclaim, Renewed, Ttl,
    acquisition::DOUBTED,
    lease::{Lease, Loss, Outcome, State},
};

mod types;

pub use self::types::{
    Actions, Conversion, Event, Inbox, Notification, Origin, Phase, Refusal, Sender, Stored, Terms,
};

/// The state of one owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lifecycle {
    phase: Phase,
    terms: Terms,
    /// Both are placeholders until the grant. The lease outlives its phases, because a guard must
    /// be able to say how it ended.
    token: FencingToken,
    lease: Lease,
    inbox: Inbox,
    /// The waiter has heard of a reconnect or a loss. So a grant that is pushed to it, before or after
    /// that, may be over already, or come from a server that has been replaced.
    doubts_grants: bool,
    /// The client is shutting down: whatever is held from now on is given up.
    is_closing: bool,
}

impl Lifecycle {
    /// An owner for which nothing has been sent.
    #[must_use]
    pub fn new(terms: Terms) -> Self {
        Self {
            phase: Phase::New,
            terms,
            token: FencingToken::MAX,
            lease: Lease::ungranted(terms.ttl, terms.min_hold),
            inbox: Inbox::default(),
            doubts_grants: false,
            is_closing: false,
        }
    }

    /// Takes in what happened at `now`, and says what to do about it.
    pub fn apply(&mut self, now: Instant, event: Event) -> Actions {
        let (phase, lease) = (self.phase, self.lease.state());
        let (inbox, wake_at, was_held) = (self.inbox, self.wake_at(), self.is_held());
        self.notice_loss(now);
        let refusal = self.step(now, event).err();
        self.notice_loss(now);
        let is_shut_down = self.is_closing && self.phase.has_guard();
        if is_shut_down {
            self.abandon(now);
        }
        let is_lost = lease.is_held() && matches!(self.lease.state(), State::Lost(_));
        let is_unreserved = phase == Phase::Reserved && self.phase != phase;
        let entered = |it| self.phase == it && phase != it;
        Actions {
            refusal,
            release: entered(Phase::Releasing(Sender::Background)),
            reschedule: self.wake_at() != wake_at,
            wake: was_held && !self.is_held() || is_unreserved || self.inbox.is_newer(inbox),
            signal_loss: is_lost || is_shut_down,
            forget: entered(Phase::Done),
        }
    }

    fn step(&mut self, now: Instant, event: Event) -> Result<(), Refusal> {
        match event {
            Event::Acquire => self.begin(Phase::Acquiring(Stored::No))?,
            Event::Reserve => self.begin(Phase::Reserved)?,
            Event::ReleaseLease if matches!(self.phase, Phase::Releasing(_)) => {}
            Event::ReleaseLease if self.phase == Phase::Reserved => {
                self.phase = Phase::Releasing(Sender::Background);
            }
            Event::ReleaseLease => self.begin(Phase::Releasing(Sender::Background))?,
            Event::Send => {
                // The reply will be newer than any notification so far, but an unread grant is not.
                self.inbox.recheck &= self.inbox.grant.is_some();
                match self.phase {
                    Phase::Acquiring(Stored::No) => self.phase = Phase::Acquiring(Stored::ByLast),
                    Phase::Acquiring(_) => self.phase = Phase::Acquiring(Stored::Maybe),
                    _ => {}
                }
            }
            Event::Rejected => {
                if self.phase == Phase::Acquiring(Stored::ByLast) {
                    self.phase = Phase::Acquiring(Stored::No);
                }
            }
            Event::Granted { grant, sent, dice } => self.grant(now, grant, sent, dice)?,
            Event::Deliver => {
                if self.phase == Phase::Granted(Origin::Adopted) {
                    // This renewal binds the lease to this client, and routes its notifications.
                    self.lease.renew_once(now);
                }
                if let Phase::Granted(_) = self.phase {
                    self.phase = Phase::Held;
                }
            }
            Event::Check => self.check()?,
            Event::Progress => self.lease.progressed(now),
            Event::Rely(span) => self.lease.relies_on(now, span),
            Event::SetRenew(renew) => self.check().map(|()| self.lease.set_renew(now, renew))?,
            Event::Complete(hold) => {
                if matches!(self.phase, Phase::Held | Phase::Lost) {
                    self.terms.min_hold.get_or_insert(hold);
                }
            }
            Event::Hold(hold) => {
                self.check()?;
                self.terms.min_hold = self.terms.min_hold.max(Some(hold));
            }
            Event::Extend(ttl) => self.check().map(|()| self.lease.asks(ttl))?,
            Event::Extended { sent, answer } => self.extended(now, sent, answer),
            // A writer's renewal says nothing about the reader that it has become.
            Event::Overdue(mode) | Event::Renewed { mode, .. } if mode != self.terms.mode => {}
            Event::Overdue(_) => self.lease.suspect(now),
            Event::Renewed {
                sent,
                outcome,
                dice,
                ..
            } => self.renewed(now, sent, outcome, dice),
            Event::Convert(conversion) => self.convert(now, conversion)?,
            Event::Converted {
                sent,
                outcome,
                dice,
            } => self.converted(now, sent, outcome, dice)?,
            Event::Release => self.release(now)?,
            Event::Released => {
                if let Phase::Releasing(_) = self.phase {
                    self.phase = Phase::Done;
                }
            }
            Event::CallerGone => self.abandon(now),
            Event::Notified(notification) => self.notified(now, notification),
            Event::Shutdown => (self.is_closing, self.inbox.recheck) = (true, true),
        }
        Ok(())
    }

    /// One call at a time works on an owner: two guards would release each other's lock.
    const fn begin(&mut self, first: Phase) -> Result<(), Refusal> {
        match self.phase {
            Phase::New => {
                self.phase = first;
                Ok(())
            }
            Phase::Reserved => Err(Refusal::Busy),
            Phase::Acquiring(_) | Phase::Granted(_) | Phase::Held | Phase::Converting(_) => {
                Err(Refusal::InUse)
            }
            Phase::Lost | Phase::Releasing(_) => Err(self.ended()),
            Phase::Done => Err(Refusal::Forgotten),
        }
    }

    /// Notes that the store is asked to keep the lock for `ttl`.
    pub fn asks(&mut self, ttl: Ttl) {
        self.lease.asks(ttl);
    }

    fn grant(
        &mut self,
        now: Instant,
        grant: Grant,
        sent: Instant,
        dice: u64,
    ) -> Result<(), Refusal> {
        self.phase = Phase::Granted(match self.phase {
            Phase::Acquiring(_) => Origin::Acquired,
            Phase::Reserved => Origin::Adopted,
            _ => return Err(self.ended()),
        });
        let Terms { drift, renew, .. } = self.terms;
        let longest = self.lease.longest();
        self.lease = Lease::granted(sent, now, grant, drift, renew, dice);
        self.lease.asks(longest);
        self.token = grant.token;
        self.doubts_grants = false;
        let Inbox { grant, recheck } = mem::take(&mut self.inbox);
        if recheck || grant.is_some_and(|(token, _)| token > self.token) {
            // A notification overtook the grant, which may be over already.
            self.lease.renew_once(now);
        }
        if self.is_closing {
            return Err(Refusal::Closed);
        }
        Ok(())
    }

    fn renewed(&mut self, now: Instant, sent: Instant, outcome: Outcome, dice: u64) {
        if !self.phase.has_guard() {
            return;
        }
        self.lease.renewed(now, sent, outcome, dice);
        if let Outcome::Answered(Renewed::NotOurs | Renewed::Missing) = outcome {
            self.clean_up();
        }
    }

    fn extended(&mut self, now: Instant, sent: Instant, answer: Renewed) {
        if !self.phase.has_guard() {
            return;
        }
        self.lease.extended(now, sent, answer);
        if let Renewed::NotOurs | Renewed::Missing = answer {
            self.clean_up();
        }
    }

    /// The store no longer has the lease. A delayed attempt may have queued the owner or given it
    /// another grant, and a waiter may need waking; a release settles all three.
    const fn clean_up(&mut self) {
        self.terms.min_hold = None;
        self.phase = Phase::Releasing(Sender::Background);
    }

    fn convert(&mut self, now: Instant, conversion: Conversion) -> Result<(), Refusal> {
        match self.phase {
            Phase::Held => {
                self.phase = Phase::Converting(conversion);
                return Ok(());
            }
            Phase::Granted(_) | Phase::Lost => self.abandon(now),
            Phase::New
            | Phase::Acquiring(_)
            | Phase::Reserved
            | Phase::Converting(_)
            | Phase::Releasing(_)
            | Phase::Done => {}
        }
        Err(self.ended())
    }

    /// The lease goes on through a conversion, so it keeps its deadline and can still be lost.
    fn converted(
        &mut self,
        now: Instant,
        sent: Instant,
        outcome: Outcome,
        dice: u64,
    ) -> Result<(), Refusal> {
        let Phase::Converting(conversion) = self.phase else {
            return Err(self.ended());
        };
        if let State::Lost(loss) = self.lease.renewed(now, sent, outcome, dice) {
            self.abandon(now);
            return Err(Refusal::Lost(loss));
        }
        match (outcome, conversion) {
            (Outcome::Failed, _) => self.abandon(now),
            (Outcome::Answered(_), Conversion::HandOver) => self.end(now, Phase::Done),
            (Outcome::Answered(_), Conversion::Downgrade) => {
                (self.phase, self.terms.mode) = (Phase::Held, Mode::Read);
                self.lease.progressed(now);
            }
        }
        Ok(())
    }

    /// Unless this is refused, the caller sends the release itself.
    fn release(&mut self, now: Instant) -> Result<(), Refusal> {
        let waits = match self.phase {
            Phase::Acquiring(_) | Phase::Granted(_) | Phase::Held => true,
            // A holder that was asked to release keeps the others out until the store knows.
            Phase::Lost => self.lease.state() == State::Lost(Loss::Revoked),
            Phase::New
            | Phase::Reserved
            | Phase::Converting(_)
            | Phase::Releasing(_)
            | Phase::Done => return Err(self.ended()),
        };
        self.abandon(now);
        if !waits || self.phase == Phase::Done {
            return Err(self.ended());
        }
        self.phase = Phase::Releasing(Sender::Caller);
        Ok(())
    }

    /// Nobody goes on with this owner.
    fn abandon(&mut self, now: Instant) {
        let next = match self.phase {
            // A lease whose adoption does not reach its caller stays as it was handed over.
            Phase::New
            | Phase::Acquiring(Stored::No)
            | Phase::Reserved
            | Phase::Granted(Origin::Adopted)
            | Phase::Done => Phase::Done,
            // No work was done under this grant, so it earns no minimum hold.
            Phase::Acquiring(_) | Phase::Granted(Origin::Acquired) => {
                self.terms.min_hold = None;
                Phase::Releasing(Sender::Background)
            }
            // A lost lease may still be in the store.
            Phase::Held | Phase::Lost | Phase::Converting(_) | Phase::Releasing(_) => {
                Phase::Releasing(Sender::Background)
            }
        };
        self.end(now, next);
    }

    fn end(&mut self, now: Instant, next: Phase) {
        self.lease.release(now);
        self.phase = next;
    }

    /// A notification may be late, repeated or about a lease that another process has adopted since.
    /// It can end a guard or prompt a request, but never starts a release.
    fn notified(&mut self, now: Instant, notification: Notification) {
        match (self.phase, notification) {
            (Phase::Acquiring(_), Notification::Granted { token, seq }) => {
                let seq = if self.doubts_grants { DOUBTED } else { seq };
                self.inbox.grant = self.inbox.grant.max(Some((token, seq)));
            }
            (Phase::Acquiring(_), Notification::Retry) => self.inbox.recheck = true,
            (Phase::Acquiring(_), _) => {
                self.doubts_grants = true;
                self.inbox.recheck = true;
                self.inbox.grant = self.inbox.grant.map(|(token, _)| (token, DOUBTED));
            }
            (_, Notification::Granted { token, .. }) if token > self.token => {
                self.lease.lose(Loss::Taken);
            }
            (_, Notification::Granted { .. } | Notification::Retry) => {}
            (_, Notification::Revoked) => self.lease.lose(Loss::Revoked),
            (_, Notification::SessionLost) => self.lease.lose(Loss::SessionEnded),
            (_, Notification::Reconnected) => self.lease.renew_once(now),
            (_, Notification::Flushed) => self.lease.verify(now),
        }
    }

    fn notice_loss(&mut self, now: Instant) {
        if !self.lease.observe(now).is_held() && self.phase == Phase::Held {
            self.phase = Phase::Lost;
        }
        // The store may keep the lease for much longer: none is ever shortened.
        if self.phase == Phase::Lost && self.lease.has_reached_cap() {
            self.abandon(now);
        }
    }

    const fn check(&self) -> Result<(), Refusal> {
        if self.is_held() {
            Ok(())
        } else {
            Err(self.ended())
        }
    }

    const fn ended(&self) -> Refusal {
        match self.lease.state() {
            State::Lost(loss) => Refusal::Lost(loss),
            _ => Refusal::Released,
        }
    }

    /// Whether a guard was valid at the last event.
    #[must_use]
    pub const fn is_held(&self) -> bool {
        self.phase.has_guard() && self.lease.state().is_held()
    }

    /// When a renewal is due or the deadline passes; `None` if the lease is not renewed here.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        let is_own = matches!(self.phase, Phase::Granted(Origin::Acquired) | Phase::Held);
        self.lease.wake_at().filter(|_| is_own)
    }

    /// Starts the renewal that is due at `now`, and says which TTL to ask for.
    pub fn begin_renewal(&mut self, now: Instant) -> Option<Ttl> {
        self.wake_at()?;
        // Only an event may end the lease, so that somebody is told.
        (now < self.lease.deadline()).then(|| self.lease.begin_renewal(now))?
    }

    /// The lease to write again in front of a request that is sent at `now`, if its guard is valid.
    /// Once the guard is given up, only its release may do that, or the lock would return.
    #[must_use]
    pub fn reclaim(&self, now: Instant, is_release: bool) -> Option<Reclaim> {
        let is_valid = match self.phase {
            Phase::Granted(_) | Phase::Held | Phase::Converting(_) => self.lease.state().is_held(),
            Phase::Releasing(_) => is_release && self.lease.state() == State::Released,
            _ => false,
        };
        let (granted, min_hold) = (self.lease.granted_at(), self.terms.min_hold);
        let rest_of_hold = min_hold.map(|it| granted.after(it) - now);
        (is_valid && now < self.lease.deadline()).then(|| Reclaim {
            mode: self.terms.mode,
            token: self.token,
            ttl: self.lease.promised(now).covering(rest_of_hold),
            // A release may have dropped a minimum hold that the store knows.
            granted: (min_hold.is_some() || is_release).then_some(granted),
            confirmed: self.lease.confirmed_at(),
        })
    }

    /// The minimum hold that a release or a hand-over carries at `now`.
    ///
    /// For a permit it is what is left, because a rate limit must count from when the grant arrived
    /// here. The store may have made it much earlier, in a hand-off.
    #[must_use]
    pub fn carried_hold(&self, now: Instant) -> Option<Duration> {
        let hold = self.terms.min_hold?;
        if !matches!(self.terms.mode, Mode::Permit { .. }) || self.token == FencingToken::MAX {
            return Some(hold);
        }
        Some(self.lease.granted_at().after(hold) - now).filter(|it| !it.is_zero())
    }

    /// The notifications that a waiter has not read.
    pub const fn inbox(&mut self) -> &mut Inbox {
        &mut self.inbox
    }

    /// The current phase.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// The current mode and minimum hold.
    #[must_use]
    pub const fn terms(&self) -> &Terms {
        &self.terms
    }

    /// The fencing token of the grant.
    #[must_use]
    pub const fn token(&self) -> FencingToken {
        self.token
    }

    /// The lease's timing.
    #[must_use]
    pub const fn lease(&self) -> &Lease {
        &self.lease
    }
}

#[cfg(test)]
mod tests;
