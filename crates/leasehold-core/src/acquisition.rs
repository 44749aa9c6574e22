//! The client's side of one acquisition: when to ask, when to wait, when the lock is acquired.
//!
//! A state machine without I/O. The driver sends what [`Next`] says, and feeds back what happens:
//! answers, failures, pushes, the passing of time.
//!
//! The deadline of a lock that was granted by a push counts from when the attempt was sent that
//! the store had processed last before the grant; the push names it by number. Counting from the
//! last attempt *sent*, or from the last *answered*, is unsound: both let two holders believe.
//! A grant that a poll has found names no attempt, so it counts from the first.
//!
//! Such a lease is [short](handed_over). A waiter *starts early* if it takes the lease as it is, and
//! leaves the extension to its [`Lease`](crate::lease::Lease). Otherwise it *confirms* the grant with
//! a renewal, which costs the lock a round trip in which nobody works.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::{
    Attempt, FencingToken, Grant, Instant, Mode, Renewed, Request, Ttl, Wait,
    backoff::{Backoff, jittered},
    validity::{self, Drift},
};

/// The number of no attempt. A push that names it is a mere hint, so its grant is confirmed.
pub const DOUBTED: u32 = u32::MAX;

/// How many of the first waiters ask again when the lock can come free without a push. More than
/// one, because a waiter is not told when it becomes the first.
pub(crate) const WATCHFUL: u32 = 4;

/// What separates the watchful ones, so that they do not ask at the same instant.
const RANK_STEP: Duration = Duration::from_millis(3);

/// How many send times are kept for pushes that repeat an old attempt's number.
const REMEMBERED: usize = 32;

/// After this wait, a round trip is too small a gain to start early for.
const BRIEF_WAIT: Duration = Duration::from_secs(3);

/// A waiter that needs longer to get a request through does not start early. On a compare-and-swap
/// store, nearer waiters could defeat its extension for most of the short lease.
const PROMPT_ANSWER: Duration = Duration::from_millis(250);

/// What the driver is to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a driver that ignores one would be wrong
pub enum Next {
    /// Send an attempt.
    Call,
    /// Wait for a push, and send an attempt at this instant at the latest.
    Sleep(Instant),
    /// The lock is acquired: the attempt that earned it was sent at `sent`.
    Hold {
        /// The grant.
        grant: Grant,
        /// From when its validity counts.
        sent: Instant,
    },
    /// Maybe acquired, but not for its full TTL: renew this fencing token before anything.
    Confirm(FencingToken),
    /// Give up this owner and start over with a new one, after a pause until this instant.
    StartOver(Instant),
    /// Over without the lock.
    Stop(Stop),
}

/// Why an acquisition ended without the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a driver that ignores one would be wrong
pub enum Stop {
    /// Another holds the lock, and the caller does not wait.
    Busy,
    /// The name is held in permits of this other limit.
    Conflict(u32),
    /// The last attempt failed in a way that waiting does not fix, or the time is up and it had
    /// failed.
    Failed,
    /// The answer came so late that nothing worth having was left of the lease.
    TooSlow,
    /// The time is up and another holds the lock.
    TimedOut,
}

/// How a caller wants the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs)] // a driver fills in every field
#[allow(clippy::struct_excessive_bools)] // they are independent
pub struct Terms {
    /// The TTL asked for.
    pub ttl: Ttl,
    /// What clocks may differ by.
    pub drift: Drift,
    /// Whether to wait when the lock is not available now.
    pub waits: bool,
    /// When to stop waiting.
    pub give_up: Instant,
    /// Until when the first attempt may back off from concurrent writes.
    pub backoff_deadline: Instant,
    /// Whether the lease is going to be renewed. One that is not must be granted for its whole TTL from the
    /// beginning.
    pub renews: bool,
    /// Whether the work may start on a lease that is shorter than the TTL.
    pub starts_early: bool,
    /// Whether each attempt needs an owner of its own.
    pub fresh_owners: bool,
}

/// One acquisition under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Acquisition {
    terms: Terms,
    seq: u32,
    /// When this owner's first attempt was sent.
    first: Option<Instant>,
    /// The same for the latest of its other attempts.
    sent: VecDeque<(u32, Instant)>,
    ticket: Option<u64>,
    /// Whether every attempt that has queued it was answered promptly; none before the first.
    is_near: Option<bool>,
    /// The place of a waiter that must poll, and since when it has had it.
    polled_place: Option<(u32, Instant)>,
    /// The owner has made its only attempt.
    spent: bool,
    /// Attempts answered "ask again at once" in a row.
    repeats: u32,
    backoff: Backoff,
    last: Last,
    min_hold: MinHold,
}

/// Whether the store knows the minimum hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MinHold {
    /// It does, or there is none.
    Sent,
    /// The last attempt left it out.
    Owed,
    /// The lock is granted, and the next attempt adds it.
    Starting,
}

/// How the last attempt ended: it decides what a caller is told whose time is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Last {
    Unanswered,
    Answered,
    Failed,
}

impl Acquisition {
    /// An acquisition on these terms.
    #[must_use]
    pub const fn new(terms: Terms) -> Self {
        const BASE: Duration = Duration::from_millis(50);
        const CAP: Duration = Duration::from_secs(1);
        Self {
            terms,
            seq: 0,
            first: None,
            sent: VecDeque::new(),
            ticket: None,
            is_near: None,
            polled_place: None,
            spent: false,
            repeats: 0,
            backoff: Backoff::new(BASE, CAP),
            last: Last::Unanswered,
            min_hold: MinHold::Sent,
        }
    }

    /// When to stop waiting.
    #[must_use]
    pub const fn give_up(&self) -> Instant {
        self.terms.give_up
    }

    /// Makes the wait longer by `span`.
    pub fn extend(&mut self, span: Duration) {
        self.terms.give_up = self.terms.give_up.after(span);
    }

    /// Begins an attempt at `now`, before anything is sent, and says what a waiter sends with it.
    pub fn call(&mut self, now: Instant) -> Option<Wait> {
        self.spent = self.terms.fresh_owners;
        let seq = self.seq;
        self.seq += 1;
        if self.sent.len() + 1 == REMEMBERED {
            self.sent.pop_front();
        }
        match seq {
            0 => self.first = Some(now),
            _ => self.sent.push_back((seq, now)),
        }
        self.terms.waits.then(|| Wait {
            give_up: self.terms.give_up,
            backoff_deadline: self.terms.backoff_deadline,
            ..Wait::new(seq, self.ticket, patience(self.terms.ttl))
        })
    }

    /// [`call`](Self::call) for `request`. If the store `keeps_holds`, a waiter queues without its
    /// minimum hold: otherwise a hand-off to a dead process would block the name for all of it. A
    /// rate limit whose window ends within a hand-off's lease is spared that second request.
    pub fn prepare(&mut self, now: Instant, request: &mut Request, keeps_holds: bool) {
        request.wait = self.call(now).filter(|_| !self.starts_min_hold());
        let is_permit = matches!(request.mode, Mode::Permit { .. });
        let is_brief = |hold| is_permit && hold <= handed_over(request.ttl).get();
        let defers = |hold: &mut _| keeps_holds && request.wait.is_some() && !is_brief(*hold);
        if request.min_hold.take_if(defers).is_some() {
            self.min_hold = MinHold::Owed;
        }
    }

    /// What to do in place of `next`: a grant counts only once the store knows its minimum hold.
    pub const fn proceed(&mut self, next: Next) -> Next {
        let is_granted = matches!(next, Next::Hold { .. } | Next::Confirm(_));
        match (self.min_hold, is_granted) {
            (MinHold::Owed, true) => {
                self.min_hold = MinHold::Starting;
                return Next::Call;
            }
            (MinHold::Starting, true) => self.min_hold = MinHold::Sent,
            (MinHold::Starting, false) => self.min_hold = MinHold::Owed,
            _ => {}
        }
        next
    }

    /// Whether the next attempt repeats a granted one, to add its minimum hold.
    #[must_use]
    pub const fn starts_min_hold(&self) -> bool {
        matches!(self.min_hold, MinHold::Starting)
    }

    /// The answer to the last attempt.
    pub fn answered(&mut self, now: Instant, answer: &Attempt, dice: u64) -> Next {
        self.last = Last::Answered;
        let asked = (self.sent.back().map(|it| it.1).or(self.first)).unwrap_or(now);
        match answer {
            Attempt::Granted(grant) if grant.is_found => self.take(now, *grant, self.sent_at(0)),
            Attempt::Granted(grant) if grant.first < grant.ttl && self.ticket.is_some() => {
                self.take(now, *grant, Some(asked))
            }
            Attempt::Granted(grant) => self.judge(now, *grant, asked, dice),
            Attempt::Queued(queued) => {
                self.ticket = Some(queued.ticket);
                *self.is_near.get_or_insert(true) &= now - asked < PROMPT_ANSWER;
                let unmoved = self.polled_place.filter(|it| it.0 == queued.place);
                self.polled_place = queued
                    .must_poll
                    .then(|| unmoved.unwrap_or((queued.place, now)));
                self.rest(now, asked, queued.change_in, queued.place, dice)
            }
            Attempt::Busy(_) if !self.terms.waits => Next::Stop(Stop::Busy),
            Attempt::Busy(held) => self.rest(now, asked, held.change_in, 0, dice),
            Attempt::Conflict { limit } => Next::Stop(Stop::Conflict(*limit)),
            Attempt::Ended => self.start_over(now, dice),
            Attempt::Undecided(pause) => self.ask_anew(now, *pause),
            // The driver waits for the end by itself, unless that is too late for this call.
            Attempt::InGrace { .. } => self.failed(now, true, dice),
        }
    }

    /// Whether the store certainly keeps nothing of an attempt that got `answer`.
    #[must_use]
    pub const fn is_rejected(&self, answer: &Attempt) -> bool {
        match answer {
            Attempt::Granted(_) => false,
            Attempt::Queued(_) => self.terms.fresh_owners,
            Attempt::Busy(_) => self.terms.fresh_owners || !self.terms.waits,
            Attempt::Conflict { .. }
            | Attempt::Ended
            | Attempt::Undecided(_)
            | Attempt::InGrace { .. } => true,
        }
    }

    /// The last attempt failed; `passing` when another may succeed.
    pub fn failed(&mut self, now: Instant, passing: bool, dice: u64) -> Next {
        self.last = Last::Failed;
        if !passing || !self.terms.waits || now >= self.terms.give_up {
            return Next::Stop(Stop::Failed);
        }
        let pause = self.backoff.next(dice);
        self.sleep(now.after(pause))
    }

    /// A push: the lock was granted to attempt number `seq` under `token`.
    pub fn pushed(&self, now: Instant, token: FencingToken, seq: u32) -> Next {
        let ttl = self.terms.ttl;
        let grant = Grant::new(token, ttl).with_first(handed_over(ttl));
        self.take(now, grant, self.sent_at(seq))
    }

    /// The answer to the renewal, sent at `sent`, that was to confirm `token`; none when it failed.
    pub fn confirmed(
        &mut self,
        now: Instant,
        sent: Instant,
        token: FencingToken,
        answer: Option<Renewed>,
        dice: u64,
    ) -> Next {
        match answer {
            Some(Renewed::Renewed(ttl)) => self.judge(now, Grant::new(token, ttl), sent, dice),
            Some(Renewed::NotOurs | Renewed::Missing) => self.start_over(now, dice),
            // Maybe acquired: the next attempt is answered "already yours" if so.
            None => self.failed(now, true, dice),
        }
    }

    /// The instant a [`Next::Sleep`] named has come.
    #[must_use]
    pub fn woke(&self, now: Instant) -> Next {
        if now < self.terms.give_up {
            return if self.spent {
                Next::StartOver(now)
            } else {
                Next::Call
            };
        }
        Next::Stop(if self.last == Last::Answered {
            Stop::TimedOut
        } else {
            Stop::Failed
        })
    }

    /// The same acquisition under a new owner: only its place in the queue is kept.
    pub fn renew_owner(&mut self) {
        self.spent = false;
        self.seq = 0;
        self.first = None;
        self.sent.clear();
    }

    fn sent_at(&self, seq: u32) -> Option<Instant> {
        let attempt = self.sent.iter().find(|(number, _)| *number == seq);
        (attempt.map(|&(_, sent)| sent)).or(self.first.filter(|_| seq == 0))
    }

    /// Holds or confirms a lease that was handed on. It counts from `sent`, if that is known.
    fn take(&self, now: Instant, grant: Grant, sent: Option<Instant>) -> Next {
        let waited = self.sent_at(0).map_or(Duration::MAX, |first| now - first);
        // A push can overtake the first answer.
        let is_near = self.is_near.unwrap_or(waited < PROMPT_ANSWER);
        let starts_early = self.terms.starts_early && is_near && waited < BRIEF_WAIT;
        let is_enough = grant.first >= grant.ttl || starts_early;
        let is_fresh = |sent: &Instant| self.left(now, *sent, grant.first) > grant.first.get() / 2;
        match sent.filter(is_fresh) {
            Some(sent) if self.terms.renews && is_enough => Next::Hold { grant, sent },
            _ => Next::Confirm(grant.token),
        }
    }

    fn judge(&mut self, now: Instant, grant: Grant, sent: Instant, dice: u64) -> Next {
        if grant.first < grant.ttl {
            return Next::Confirm(grant.token);
        }
        if self.left(now, sent, grant.first) >= validity::minimum(grant.first) {
            return Next::Hold { grant, sent };
        }
        if self.terms.waits && now < self.terms.give_up {
            return self.start_over(now, dice);
        }
        Next::Stop(Stop::TooSlow)
    }

    fn left(&self, now: Instant, sent: Instant, ttl: Ttl) -> Duration {
        validity::deadline(sent, ttl, self.terms.drift) - now
    }

    /// When a waiter asks again that was told `change_in`: the first few when something can
    /// change, the others when their heartbeat is due, unless they must poll.
    fn rest(
        &mut self,
        now: Instant,
        asked: Instant,
        change_in: Duration,
        place: u32,
        dice: u64,
    ) -> Next {
        const MOST_REPEATS: u32 = 100;
        self.backoff.reset();
        if change_in.is_zero() && self.repeats < MOST_REPEATS && now < self.terms.give_up {
            self.repeats += 1;
            return self.woke(now);
        }
        self.repeats = 0;
        let next_heartbeat = asked.after(jittered(heartbeat(self.terms.ttl), dice));
        let change = now.after(change_in.max(RANK_STEP)).after(RANK_STEP * place);
        let poll = match self.polled_place {
            // The store has timed its poll.
            Some(_) if place < WATCHFUL && !change_in.is_zero() => now.after(change_in),
            _ if place < WATCHFUL => change,
            // In time to see the head of a moving queue, and ever more rarely while it stands still.
            Some((_, since)) => {
                let interval = change_in.max(RANK_STEP).saturating_mul(place) / WATCHFUL;
                now.after(interval.max(now - since))
            }
            None => next_heartbeat,
        };
        self.sleep(poll.min(next_heartbeat))
    }

    fn start_over(&mut self, now: Instant, dice: u64) -> Next {
        if !self.terms.waits {
            return Next::Stop(Stop::TooSlow);
        }
        Next::StartOver(now.after(self.backoff.next(dice)).min(self.terms.give_up))
    }

    /// A free lock goes to one of those that ask at once, so also a try asks until that is decided.
    fn ask_anew(&mut self, now: Instant, pause: Duration) -> Next {
        const MOST_REPEATS: u32 = 30;
        self.repeats += 1;
        if now >= self.terms.give_up {
            return Next::Stop(Stop::TimedOut);
        }
        if !self.terms.waits && self.repeats > MOST_REPEATS {
            return Next::Stop(Stop::Busy);
        }
        Next::StartOver(now.after(pause).min(self.terms.give_up))
    }

    fn sleep(&self, until: Instant) -> Next {
        Next::Sleep(until.min(self.terms.give_up))
    }
}

/// How long the lease lasts at first that a release hands to a waiter: no longer than a waiter that
/// is not heard from counts as alive. So one that has died or was stopped keeps the others out for
/// seconds, whatever TTL it asked for. Its minimum hold is kept all the same.
#[must_use]
pub fn handed_over(ttl: Ttl) -> Ttl {
    ttl.min(Ttl::clamped(patience(ttl)))
}

/// How often a waiter sends a heartbeat.
#[must_use]
pub fn heartbeat(ttl: Ttl) -> Duration {
    (ttl.get() / 3).clamp(Duration::from_millis(100), Duration::from_secs(3))
}

/// How long a waiter not heard from counts as alive: three heartbeats, at least a second.
#[must_use]
pub fn patience(ttl: Ttl) -> Duration {
    (heartbeat(ttl) * 3).max(Duration::from_secs(1))
}

#[cfg(test)]
mod tests;
