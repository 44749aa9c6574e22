//! What a store with compare-and-swap implements to keep locks.

use std::{fmt, future::Future, time::Duration};

use leasehold_core::{Instant, register::GracePeriod};

use super::{
    edit::{Edit, Edited},
    listener::Listener,
    loss::Failover,
    properties::Properties,
};
use crate::backend::{CallContext, ClientId, Cursor, Failure, Finding};

/// A store that replaces a value on condition that it is still the one that was read.
///
/// Calls for one key that wait together share a write, whose context is that of the most urgent one.
///
/// # Cancellation
///
/// A future of these methods may be dropped at any point. A write may then have been made or not,
/// or may be made later. While a reply is overdue, further calls for the same key may be made.
pub trait Register: fmt::Debug + Send + Sync + 'static {
    /// What a value is compared by: a revision, an `ETag`, a row's version.
    type Version: Clone + fmt::Debug + PartialEq + Send + Sync + 'static;

    /// What it can do, and its limits. They are read once, when the store is opened.
    fn properties(&self) -> Properties;

    /// Reads the value of `key`; `None` when there is none.
    ///
    /// Behaviour:
    /// - answers what was written last, never what a cache or a replica still has
    fn read(
        &self,
        cx: &CallContext,
        key: &str,
    ) -> impl Future<Output = Result<Option<Found<Self::Version>>, Failure>> + Send;

    /// Reads the value of `key` for a write that may grant the lock.
    ///
    /// Behaviour: as [`read`](Self::read). A store that removes values creates an empty one here if
    /// there is none: [`Found::floor`] counts only if it was read after the value was there.
    fn open(
        &self,
        cx: &CallContext,
        key: &str,
    ) -> impl Future<Output = Result<Option<Found<Self::Version>>, Failure>> + Send {
        self.read(cx, key)
    }

    /// Creates the value of a key that has none, with a fencing token that the store chooses.
    /// Otherwise answers as [`open`](Self::open). Requires [`Properties::can_claim`].
    ///
    /// Behaviour:
    /// - sent once, and as durable as a [`write`](Self::write)
    /// - the token is above [`base`](Self::base) and the [`Found::floor`] of an empty value
    /// - an `open` that is sent after the claim's deadline sees its grant, or there never is one
    fn claim(
        &self,
        cx: &CallContext,
        claim: Claim<'_>,
    ) -> impl Future<Output = Result<Claimed<Self::Version>, Failure>> + Send {
        async move { self.open(cx, claim.key).await.map(Claimed::Found) }
    }

    /// Makes all of these changes or none.
    ///
    /// Behaviour:
    /// - one atomic step, sent once. A client library that repeats requests by itself would report
    ///   its own success as a change by others
    /// - a change is made only if its key still has the version that was `seen`
    /// - no two values of a key ever have the same version, also if it was removed in between
    /// - if a failover can lose commits, a version from one server matches on no other
    /// - afterwards each change's `notifications` are told to those who [`listen`](Self::listen)
    fn write(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, Self::Version>],
    ) -> impl Future<Output = Result<Written<Self::Version>, Failure>> + Send;

    /// [`write`](Self::write) for one key that others use too. If it loses, it may return the
    /// current value as [`read`](Self::read) would, which saves that round trip.
    #[doc(hidden)]
    fn swap(
        &self,
        cx: &CallContext,
        swap: Swap<'_, Self::Version>,
    ) -> impl Future<Output = Result<Swapped<Self::Version>, Failure>> + Send {
        async move { Ok((self.write(cx, &[swap.change]).await?, None)) }
    }

    /// Makes `edit` if its conditions hold, in one atomic step that is sent once. Requires
    /// `Properties::can_edit`.
    #[doc(hidden)]
    fn edit(
        &self,
        cx: &CallContext,
        key: &str,
        edit: &Edit,
    ) -> impl Future<Output = Result<Edited<Self::Version>, Failure>> + Send {
        let _ = (cx, key, edit);
        async { Err(Failure::unsupported("this store makes no edits")) }
    }

    /// Whether a read can show a write that a failover may still lose, although the store would not
    /// confirm that write.
    #[doc(hidden)]
    fn shows_unconfirmed_writes(&self) -> bool {
        true
    }

    /// Takes the value of `key` that came with the notification of a hand-off. Anybody may have
    /// sent it, so a store that has hints compares [`Swap::hinted`].
    #[doc(hidden)]
    fn take_hint(&self, key: &str) -> Option<Found<Self::Version>> {
        let _ = key;
        None
    }

    /// An upper bound on the fencing tokens of grants that a failover or restore has lost; zero if
    /// there was none. Every new holder gets a greater token, also one that joins a shared lock.
    ///
    /// Behaviour: never decreases, and covers a server before any value from it is returned.
    fn base(&self) -> u64 {
        0
    }

    /// The period that began when the [`base`](Self::base) was last raised for another server. Like the
    /// base, it is known before any value from that server is returned. No claim is granted in it.
    #[doc(hidden)]
    fn grace_period(&self) -> Option<GracePeriod> {
        None
    }

    /// What this process knows of the store's last change of server, as early as it knows the base.
    /// It is `None` if there is known to be none.
    #[doc(hidden)]
    fn failover(&self) -> Option<Failover> {
        None
    }

    /// One step of a pass over the keys that begin with `prefix`: some hundred at most, in any order.
    fn scan(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> impl Future<Output = Result<ScannedKeys<Self::Version>, Failure>> + Send;

    /// Keys that nobody has written for long, whose expired holders and waiters are then cleared
    /// away. A store in which many can pile up examines a bounded number at one end of `range`, and
    /// also returns the last of those, unless that was all.
    fn stale_keys(
        &self,
        cx: &CallContext,
        range: &SweepRange,
    ) -> impl Future<Output = Result<(Vec<String>, Option<String>), Failure>> + Send {
        let _ = (cx, range);
        async { Ok((Vec::new(), None)) }
    }

    /// Removes the values that have been free for long, unless [`stale_keys`](Self::stale_keys) does.
    fn purge(&self, cx: &CallContext) -> impl Future<Output = Result<(), Failure>> + Send {
        let _ = cx;
        async { Ok(()) }
    }

    /// What can cost a lock, by what the store says of itself.
    fn diagnose(
        &self,
        cx: &CallContext,
    ) -> impl Future<Output = Result<Vec<Finding>, Failure>> + Send {
        let _ = cx;
        async { Ok(Vec::new()) }
    }

    /// From now on, passes on to `listener` what writes tell `client`.
    ///
    /// Behaviour: several may listen for one client, and it may be asked for again.
    fn listen(&self, client: &ClientId, listener: Listener) {
        let _ = (client, listener);
    }
}

/// Keys, each with its current value if that needs no read, and where their scan continues.
pub type ScannedKeys<V> = (Vec<(String, Option<Found<V>>)>, Option<Cursor>);

/// The value of a key.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs)] // a register fills in every field
pub struct Found<V> {
    /// Which value it is.
    pub version: V,
    /// The value as it was written; empty when [`Register::open`] made it.
    pub text: String,
    /// How long ago it was written by the store's own clock; `None` where the store has none.
    pub age: Option<Duration>,
    /// The next fencing token is above this. For an empty value, it must not be less than any that
    /// the key had in an earlier life. A number of the store will do that rises with every write by
    /// [`TOKENS_A_WRITE`], which is how many a write can use up. Zero where values are never
    /// removed.
    pub floor: u64,
}

/// How many fencing tokens one write uses up at most.
pub const TOKENS_A_WRITE: u64 = 64;

/// How many rows one step of [`Register::stale_keys`] examines.
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) const SWEEP_STEP: usize = 512;

/// The keys that a sweep has yet to examine. Both bounds are exclusive.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SweepRange {
    /// The lower bound.
    pub after: String,
    /// The upper bound, if any.
    pub before: Option<String>,
    /// Whether the next step begins at the upper end.
    pub is_descending: bool,
}

/// One value to be replaced.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // a register reads every field
pub struct Change<'a, V> {
    /// Of which key.
    pub key: &'a str,
    /// The version to replace; `None`: there must be no value.
    pub seen: Option<&'a V>,
    /// The new value.
    pub text: &'a str,
    /// Nobody holds the lock or waits for it: a store whose [`Found::floor`] survives may remove
    /// the value instead.
    pub is_free: bool,
    /// The last fencing token that the name gave; zero for none.
    pub last_token: u64,
    /// Whom to tell what. Hints: they may be late, repeated or lost.
    pub notifications: &'a [(ClientId, String)],
}

/// One value to be replaced by [`Register::swap`].
#[derive(Debug)]
#[allow(clippy::exhaustive_structs)] // a register reads every field
pub struct Swap<'a, V> {
    /// The change.
    pub change: Change<'a, V>,
    /// The text of the hint that it rests on. The value must have that text, besides the version.
    pub hinted: Option<&'a str>,
    /// Whether the value that defeats it is for a grant, like that of [`Register::open`].
    pub opens: bool,
}

/// How a [`Swap`] ended, and the value that defeated it.
pub type Swapped<V> = (Written<V>, Option<Found<V>>);

/// The first value of a name that seems to be free.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Claim<'a> {
    /// Of which key.
    pub key: &'a str,
    /// The value, with [`Claim::TOKEN`] wherever the fencing token belongs.
    pub text: &'a str,
    /// On the store's [`Clock`](crate::clock::Clock). A request that arrives later grants nothing.
    pub deadline: Instant,
}

impl Claim<'_> {
    /// Stands for the fencing token in decimal.
    pub const TOKEN: char = '\u{1}';
}

/// How a [`Claim`] ended. That it may have been granted or not is a [`Failure`].
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_enums)] // there is no third answer
pub enum Claimed<V> {
    /// The value was created.
    Granted {
        /// Its version.
        version: V,
        /// The fencing token in it.
        token: u64,
    },
    /// It was not, and this is what the key has.
    Found(Option<Found<V>>),
}

/// How a conditional write ended. That it may have been made or not is a [`Failure`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // there is no third answer
pub enum Written<V> {
    /// All changes were made; the new version of each, `None` for a value that was removed.
    Done(Vec<Option<V>>),
    /// None was made: a value is no longer the one that was seen, or the store rolled the write
    /// back in favour of another.
    Changed,
}
