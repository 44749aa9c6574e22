//! What a client asks of a store and what the store answers, one attempt at a time.

use core::time::Duration;

use crate::{FencingToken, Holder, Instant, Mode, Name, Owner, Ttl, acquisition::handed_over};

/// One attempt to take a lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Request {
    /// The resource.
    pub name: Name,
    /// Who asks; new for every acquisition.
    pub owner: Owner,
    /// How the lock is to be held.
    pub mode: Mode,
    /// The TTL asked for; a store may round it up and says so in the [`Grant`].
    pub ttl: Ttl,
    /// How long the name stays taken at least, counted from the grant.
    pub min_hold: Option<Duration>,
    /// Whether to wait in the queue when the lock is not available now.
    pub wait: Option<Wait>,
}

impl Request {
    /// A try: the lock now or not at all.
    #[must_use]
    pub const fn new(name: Name, owner: Owner, mode: Mode, ttl: Ttl) -> Self {
        Self {
            name,
            owner,
            mode,
            ttl,
            min_hold: None,
            wait: None,
        }
    }
}

/// What a waiter says of itself with every attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wait {
    /// Number of this attempt within the acquisition, from 0. A push repeats the number of the
    /// last attempt the store processed, so that the client knows from when to count.
    pub seq: u32,
    /// The ticket an earlier attempt was given, to take up the old place if the queue was lost.
    pub ticket: Option<u64>,
    /// How long the waiter counts as alive when it is not heard from.
    pub patience: Duration,
    /// When the wait ends, on the client's clock.
    pub give_up: Instant,
    /// Until when the first attempt can afford to back off from a crowd of concurrent writes.
    pub backoff_deadline: Instant,
}

impl Wait {
    /// A waiter's attempt number `seq`, in a wait without a limit.
    #[must_use]
    pub const fn new(seq: u32, ticket: Option<u64>, patience: Duration) -> Self {
        Self {
            seq,
            ticket,
            patience,
            give_up: Instant::MAX,
            backoff_deadline: Instant::ORIGIN,
        }
    }
}

/// The answer to a [`Request`]. That another holds the lock is an answer, not an error.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums)] // a driver that ignores an answer would be wrong
pub enum Attempt {
    /// The caller holds the lock, now or already: the lease has at least [`Grant::first`] left,
    /// counted from the moment this attempt was sent, unless it was only [found](Grant::found).
    Granted(Grant),
    /// The caller waits in the queue.
    Queued(Queued),
    /// Another holds the lock, and the caller is not in the queue: it only tried, or the queue
    /// could not take it (then a waiter asks again after [`Busy::change_in`]).
    Busy(Busy),
    /// The name is held in permits of another limit. A try is told so; a waiter waits.
    Conflict {
        /// The limit in force.
        limit: u32,
    },
    /// This owner released the lock earlier and its minimum hold still runs; the owner is used up.
    Ended,
    /// Several asked at once, and perhaps none of them was granted it. The owner is used up: the
    /// caller asks again under a new one after this pause, also one that does not wait.
    Undecided(Duration),
    /// The store may have lost locks in a restart or a failover, and grants none while their holders
    /// restore them. It keeps nothing of this attempt.
    InGrace {
        /// When the grace period ends, on the caller's clock.
        until: Instant,
    },
}

/// A lock given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Grant {
    /// Greater than that of every earlier grant of this name; readers of one phase share theirs.
    pub token: FencingToken,
    /// The TTL in effect, which each renewal brings anew.
    pub ttl: Ttl,
    /// How long the lease lasts until it is renewed: longer with a minimum hold, shorter for one
    /// that [waited](crate::acquisition::handed_over).
    pub first: Ttl,
    /// The attempt has only [found](Self::found) the lease, and has not lengthened it.
    pub is_found: bool,
    /// The store may have lost writes from before this time, in a crash or a failover. A job that was
    /// due earlier may thus have run without a trace. It counts from 1970 on the caller's wall clock.
    /// A store may leave it out for a name that is not a job's run marker.
    pub lost_before: Option<Duration>,
}

impl Grant {
    /// A grant under `token` for `ttl`.
    #[must_use]
    pub const fn new(token: FencingToken, ttl: Ttl) -> Self {
        Self {
            token,
            ttl,
            first: ttl,
            is_found: false,
            lost_before: None,
        }
    }

    /// The lease that a release has handed to a waiter for `ttl`, as a read finds it. It counts from
    /// the waiter's first attempt, because the release may have been drafted before any later one.
    ///
    /// The waiter may start on it without a write. So a store must not answer this in a grace period,
    /// or if a read can show a write that a synchronous replica has not acknowledged.
    #[must_use]
    pub fn found(token: FencingToken, ttl: Ttl) -> Self {
        Self {
            first: handed_over(ttl),
            is_found: true,
            ..Self::new(token, ttl)
        }
    }

    /// The same from a store that may have [lost](Self::lost_before) earlier writes.
    #[must_use]
    pub const fn with_lost_before(mut self, lost_before: Option<Duration>) -> Self {
        self.lost_before = lost_before;
        self
    }

    /// The same for a lease that lasts for `first` until it is renewed. A holder counts on at most
    /// [`Ttl::MAX`], however long its minimum hold is.
    #[must_use]
    pub const fn with_first(mut self, first: Ttl) -> Self {
        let is_allowed = first.as_millis() <= Ttl::MAX.as_millis();
        self.first = if is_allowed { first } else { Ttl::MAX };
        self
    }
}

/// A place in the queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Queued {
    /// How many wait in front; zero for the first.
    pub place: u32,
    /// The ticket that orders the queue: smaller is earlier.
    pub ticket: u64,
    /// When something can change without a push; zero to ask again at once.
    pub change_in: Duration,
    /// One of those that hold the lock, for people.
    pub holder: Option<Holder>,
    /// No notification will come, and `change_in` is at most the store's polling interval.
    pub must_poll: bool,
}

impl Queued {
    /// A place in the queue.
    #[must_use]
    pub const fn new(place: u32, ticket: u64, change_in: Duration, holder: Option<Holder>) -> Self {
        Self {
            place,
            ticket,
            change_in,
            holder,
            must_poll: false,
        }
    }
}

/// A lock that another holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Busy {
    /// When something can change.
    pub change_in: Duration,
    /// One of those that hold the lock, for people.
    pub holder: Option<Holder>,
    /// The queue has room for this waiter, but it has no time to pass it.
    #[doc(hidden)]
    pub is_shed: bool,
}

impl Busy {
    /// A lock held by `holder`, for `change_in` as far as the store knows.
    #[must_use]
    pub const fn new(change_in: Duration, holder: Option<Holder>) -> Self {
        Self {
            change_in,
            holder,
            is_shed: false,
        }
    }
}

/// One lease to renew, detach or confirm. Stores compare the owner **and** the fencing token: the
/// same owner granted again under another token is not this lease.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Renewal {
    /// The resource.
    pub name: Name,
    /// Whose lease.
    pub owner: Owner,
    /// How it is held.
    pub mode: Mode,
    /// Under which fencing token.
    pub token: FencingToken,
    /// How long it is to live from now; a lease is only ever lengthened.
    pub ttl: Ttl,
    /// Whether the holder may have a note. A store that keeps it apart from the lease renews both.
    pub may_have_note: bool,
}

impl Renewal {
    /// A renewal of the lease of `owner` under `token`.
    #[must_use]
    pub const fn new(name: Name, owner: Owner, mode: Mode, token: FencingToken, ttl: Ttl) -> Self {
        Self {
            name,
            owner,
            mode,
            token,
            ttl,
            may_have_note: false,
        }
    }
}

/// The lease of a valid guard, to be written again into a store that may have lost it. The times are
/// on the holder's clock.
#[doc(hidden)] // public only for the driver and the stores
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs)]
pub struct Reclaim {
    /// How it is held.
    pub mode: Mode,
    /// Under which fencing token.
    pub token: FencingToken,
    /// What is left of its validity, or of its minimum hold if that is more.
    pub ttl: Ttl,
    /// When it was granted, if it may have a minimum hold.
    pub granted: Option<Instant>,
    /// When the last request was sent that a store has confirmed.
    pub confirmed: Instant,
}

/// The answer to one [`Renewal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums)] // a driver that ignores an answer would be wrong
pub enum Renewed {
    /// The lease has at least this TTL left, counted from the moment the renewal was sent.
    Renewed(Ttl),
    /// Another holds the lock, or the same owner under another fencing token, or its minimum hold
    /// runs after a release.
    NotOurs,
    /// Nobody holds the lock.
    Missing,
}

/// The answer to a release or a withdrawal. All three leave the owner neither holding nor waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums)] // a driver that ignores an answer would be wrong
pub enum Released {
    /// The owner held the lock and no longer does.
    Released,
    /// The owner held the lock; the name stays taken for the rest of its minimum hold.
    Kept,
    /// The owner did not hold the lock. If it waited, it no longer does.
    NotOurs,
}
