//! The client's side of one lease: held, suspect, lost, released.
//!
//! ```text
//!            renewal failed            renewed
//!   Held ───────────────────► Suspect ─────────► Held
//!    │  deadline, or the store says so   │
//!    └──────────────► Lost ◄─────────────┘            Held, Suspect ──release──► Released
//! ```
//!
//! Lost and Released are final. A deadline moves only on a good answer that arrives before the old
//! deadline, and it is counted from before that renewal was sent.
//!
//! A lease is *short* if its holder has [started early](crate::acquisition), with less than its TTL.
//! Its first renewal then comes soon, and extends it.

use core::time::Duration;

use crate::{
    Grant, Instant, Renewed, Ttl,
    acquisition::handed_over,
    backoff::jittered,
    validity::{self, Drift},
};

mod types;

pub use self::types::{Loss, Outcome, Renew, State};

/// How soon a renewal is overdue, or retried after a failure, however long the TTL is.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);

/// When a short lease is extended. A brief hold is over by then, which saves the store a write.
const EXTENSION_DELAY: Duration = Duration::from_millis(100);

/// One lease, by the holder's clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    ttl: Ttl,
    /// The longest TTL that was asked for or given.
    longest: Ttl,
    drift: Drift,
    deadline: Instant,
    /// Where [`Renew::AtMost`] ends the lease.
    cap: Instant,
    /// The store has promised the lease until the cap, so nothing else explains an expiry.
    covers_cap: bool,
    state: State,
    /// When the next renewal is due; none while one is under way, or when none are wanted.
    due: Option<Instant>,
    renews: bool,
    /// The store may have less than it has promised. Whatever the policy, renewals ask for the whole
    /// remaining validity until the store has answered one that was sent since `doubted`.
    needs_check: bool,
    /// The store may have lost what was sent before this.
    doubted: Instant,
    /// When the holder got the lock.
    granted: Instant,
    /// When the last request was sent that the store has confirmed.
    confirmed: Instant,
    /// With [`Renew::WhileProgress`], how often progress is to be reported, and when it last was.
    progress: Option<(Duration, Instant)>,
    /// No renewal is planned because no progress was reported.
    stalled: bool,
    /// It has less than its TTL, until its first renewal succeeds.
    is_short: bool,
}

impl Lease {
    /// The lease that was granted to an attempt sent at `sent` and is held since `now`, `dice` being
    /// random bits.
    ///
    /// Its validity counts from when it was asked for; what the caller set as a limit to its own
    /// work counts from when it has the lock, which after a hand-off is seconds later.
    #[must_use]
    pub fn granted(
        sent: Instant,
        now: Instant,
        grant: Grant,
        drift: Drift,
        renew: Renew,
        dice: u64,
    ) -> Self {
        let Grant { ttl, first, .. } = grant;
        let mut lease = Self {
            ttl,
            longest: ttl,
            drift,
            deadline: Instant::ORIGIN,
            cap: renew.cap(now),
            covers_cap: false,
            state: State::Held,
            due: None,
            renews: renew != Renew::Never,
            needs_check: false,
            doubted: Instant::ORIGIN,
            granted: now,
            confirmed: sent,
            progress: renew.progress(now),
            stalled: false,
            is_short: false,
        };
        lease.prolong(sent, first);
        lease.is_short = first < ttl && lease.renews && !lease.covers_cap;
        lease.plan(match lease.is_short {
            true => now.after(EXTENSION_DELAY),
            false => sent.after(jittered(ttl.min(first).get() / 3, dice)),
        });
        lease
    }

    /// A lease that is only asked for, and never valid.
    pub(crate) fn ungranted(ttl: Ttl, min_hold: Option<Duration>) -> Self {
        Self {
            ttl,
            longest: ttl.covering(min_hold),
            drift: Drift::DEFAULT,
            deadline: Instant::ORIGIN,
            cap: Instant::MAX,
            covers_cap: false,
            state: State::Released,
            due: None,
            renews: false,
            needs_check: false,
            doubted: Instant::ORIGIN,
            granted: Instant::ORIGIN,
            confirmed: Instant::ORIGIN,
            progress: None,
            stalled: false,
            is_short: false,
        }
    }

    /// Where the lease stood when it was last observed.
    #[must_use]
    pub const fn state(&self) -> State {
        self.state
    }

    /// The TTL in effect.
    #[must_use]
    pub const fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// The longest TTL that was asked for or given: how long the store keeps the lease at most.
    #[must_use]
    pub const fn longest(&self) -> Ttl {
        self.longest
    }

    /// Notes that the store is asked for `ttl`: it may grant it and the answer be lost.
    pub fn asks(&mut self, ttl: Ttl) {
        self.longest = self.longest.max(ttl);
    }

    /// The instant at which validity ends.
    #[must_use]
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Where [`Renew::AtMost`] ends the lease; [`Instant::MAX`] when it does not.
    #[must_use]
    pub const fn cap(&self) -> Instant {
        self.cap
    }

    /// Whether it has expired because of [`Renew::AtMost`].
    #[must_use]
    pub const fn has_reached_cap(&self) -> bool {
        self.covers_cap && matches!(self.state, State::Lost(Loss::Expired))
    }

    /// As much of `ttl` as the holder can use from `now` on.
    #[must_use]
    pub fn capped(&self, ttl: Ttl, now: Instant) -> Ttl {
        ttl.min(Ttl::clamped(self.cap - now))
    }

    /// Where the lease stands at `now`. Asking is what notices a deadline: no timer is needed.
    pub fn observe(&mut self, now: Instant) -> State {
        if self.state.is_held() && now >= self.deadline {
            self.lose(Loss::Expired);
        }
        self.state
    }

    /// When something is to be done: a renewal is due or the deadline passes. None once it is over.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.state
            .is_held()
            .then(|| self.due.map_or(self.deadline, |due| due.min(self.deadline)))
    }

    /// Starts the renewal that is due at `now`, or so soon that it may share a batch with one that
    /// is, and says what TTL to ask for.
    ///
    /// None is due while another is under way: each is answered or failed first.
    pub fn begin_renewal(&mut self, now: Instant) -> Option<Ttl> {
        let soon = now.after(self.ttl.get() / 30);
        if !self.observe(now).is_held() || self.due.is_none_or(|due| due > soon) {
            return None;
        }
        self.due = None;
        let ttl = self.renewal_ttl(now);
        self.stalled |= ttl.is_none();
        ttl
    }

    /// The TTL for a renewal that is sent at `now`; `None` if the holder has reported no progress,
    /// and there is nothing to check.
    #[must_use]
    pub fn renewal_ttl(&self, now: Instant) -> Option<Ttl> {
        let promised = self.needs_check.then(|| self.promised(now));
        // Every holder gets one TTL from its grant, whether or not it reports progress.
        let owed = Ttl::clamped(self.granted.after(self.ttl.get()).min(self.cap) - now);
        let owed = self.is_short.then_some(owed);
        self.wanted_ttl(now).max(promised).max(owed)
    }

    /// Whether it is still owed the extension to its TTL.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.is_short
    }

    /// The span by which to pace the retries of a renewal for `ttl`.
    #[must_use]
    pub fn pace(&self, ttl: Ttl) -> Duration {
        if self.is_short { handed_over(ttl) } else { ttl }.get()
    }

    /// After when the holder is to be told that less than `span` is left. A short lease is no reason
    /// for that until its extension is overdue.
    #[must_use]
    pub fn warn_at(&self, span: Duration) -> Instant {
        let as_it_is = self.deadline.before(span);
        if !self.is_short {
            return as_it_is;
        }
        let extended = validity::deadline(self.granted, self.ttl, self.drift).min(self.cap);
        let overdue = self.granted.after(MAX_RETRY_DELAY);
        as_it_is.max(extended.before(span).min(overdue))
    }

    /// The holder relies on having `span` left. If a short lease has less, it is extended at once.
    pub(crate) fn relies_on(&mut self, now: Instant, span: Duration) {
        if self.is_short && self.state == State::Held && self.deadline - now < span {
            self.verify(now);
        }
    }

    /// What the store must still have at `now` for the deadline to be safe.
    pub(crate) fn promised(&self, now: Instant) -> Ttl {
        validity::ttl_for(now, self.deadline, self.drift)
    }

    pub(crate) const fn granted_at(&self) -> Instant {
        self.granted
    }

    pub(crate) const fn confirmed_at(&self) -> Instant {
        self.confirmed
    }

    fn wanted_ttl(&self, now: Instant) -> Option<Ttl> {
        if self
            .progress
            .is_some_and(|(span, last)| now > last.after(span))
        {
            return None;
        }
        // The store need not keep the lease for longer than the policy lets the holder claim it.
        let end = if self.renews { self.cap } else { self.deadline };
        Some(self.ttl.min(Ttl::clamped(end - now)))
    }

    /// How long a renewal may take before it is overdue. Its reply counts until the deadline.
    #[must_use]
    pub fn renewal_limit(&self, now: Instant) -> Duration {
        const SHORTEST: Duration = Duration::from_millis(50);
        (self.ttl.get() / 4)
            .clamp(SHORTEST, MAX_RETRY_DELAY)
            .min(self.deadline - now)
    }

    /// Takes in how a renewal ended that was sent at `sent`, and plans the next.
    pub fn renewed(&mut self, now: Instant, sent: Instant, outcome: Outcome, dice: u64) -> State {
        if !self.observe(now).is_held() {
            return self.state;
        }
        match outcome {
            Outcome::Answered(Renewed::Renewed(ttl)) => {
                self.prolong(sent, ttl);
                self.state = State::Held;
                self.is_short = false;
                // While the check is only due, this is the answer to an earlier renewal.
                self.needs_check &= sent < self.doubted || self.due.is_some();
                // A store can grant less than before, as when a session's timeout has shrunk.
                let span = if self.covers_cap {
                    self.ttl
                } else {
                    self.ttl.min(ttl)
                };
                self.plan(sent.after(jittered(span.get() / 3, dice)).max(now));
            }
            Outcome::Answered(Renewed::NotOurs) => self.lose(Loss::Taken),
            Outcome::Answered(Renewed::Missing) => self.lose(Loss::Missing),
            Outcome::Failed => {
                self.suspect(sent);
                let pause = self.pace(self.ttl) / 20;
                let pause = pause.clamp(Duration::from_millis(20), MAX_RETRY_DELAY);
                self.plan(now.after(jittered(pause, dice)));
            }
        }
        self.state
    }

    /// Notes that renewals have not succeeded `since`.
    pub(crate) fn suspect(&mut self, since: Instant) {
        if self.state == State::Held {
            self.state = State::Suspect { since };
        }
    }

    /// Takes in how an extension ended that the holder asked for, beside the planned renewals.
    pub fn extended(&mut self, now: Instant, sent: Instant, answer: Renewed) -> State {
        if !self.observe(now).is_held() {
            return self.state;
        }
        match answer {
            Renewed::Renewed(ttl) => {
                self.prolong(sent, ttl);
                // The check after a reconnect may have asked for the earlier deadline.
                if sent < self.doubted {
                    self.renew_once(now);
                }
            }
            Renewed::NotOurs => self.lose(Loss::Taken),
            Renewed::Missing => self.lose(Loss::Missing),
        }
        self.state
    }

    /// The holder reports progress; a renewal that was held back for want of it is due at once.
    pub fn progressed(&mut self, now: Instant) {
        if let Some((_, last)) = &mut self.progress {
            *last = now.max(*last);
        }
        if self.stalled && self.observe(now).is_held() {
            self.stalled = false;
            self.plan(now);
        }
    }

    /// Replaces the policy, whose limit then counts from `now`.
    ///
    /// The deadline can only come closer. If the former policy has cut it short, it takes a renewal
    /// to move it, because the store may not have been asked for more.
    pub(crate) fn set_renew(&mut self, now: Instant, renew: Renew) {
        self.cap = renew.cap(now);
        self.progress = renew.progress(now);
        self.renews = renew != Renew::Never;
        self.stalled = false;
        self.is_short &= self.renews;
        self.covers_cap = self.deadline >= self.cap;
        self.deadline = self.deadline.min(self.cap);
        // Repeated changes must not put a planned renewal off.
        let latest = now.after((self.deadline - now) / 3);
        self.plan(self.due.map_or(latest, |due| due.min(latest)));
    }

    /// Makes the planned renewal due at once, because the store may have deleted the lease.
    pub fn verify(&mut self, now: Instant) {
        if self.due.is_some() {
            self.plan(now);
        }
    }

    /// Makes one renewal due at once, even for a lease that is otherwise never renewed, or has one in
    /// flight. It restores an extension that the store has lost.
    pub(crate) const fn renew_once(&mut self, now: Instant) {
        (self.due, self.needs_check, self.doubted) = (Some(now), true, now);
    }

    /// Ends the lease: the store said so.
    pub const fn lose(&mut self, loss: Loss) {
        if self.state.is_held() {
            self.state = State::Lost(loss);
        }
    }

    /// Ends the lease: the holder gives it up. No renewal starts afterwards. Answers where it
    /// stood.
    pub fn release(&mut self, now: Instant) -> State {
        let before = self.observe(now);
        if before.is_held() {
            self.state = State::Released;
        }
        before
    }

    fn prolong(&mut self, sent: Instant, ttl: Ttl) {
        self.asks(ttl);
        self.confirmed = self.confirmed.max(sent);
        let fresh = validity::deadline(sent, ttl, self.drift).min(self.cap);
        self.deadline = self.deadline.max(fresh);
        // A TTL has whole milliseconds.
        self.covers_cap |= sent.after(ttl.get() + Duration::from_millis(1)) >= self.cap;
    }

    fn plan(&mut self, due: Instant) {
        let check = self.due.filter(|_| self.needs_check);
        let due = due.min(check.unwrap_or(self.deadline));
        self.due = ((self.renews || self.needs_check) && due < self.cap).then_some(due);
    }
}

#[cfg(test)]
mod tests;
