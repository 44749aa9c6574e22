//! What a register can do, as data.

use std::time::Duration;

use leasehold_core::Ttl;

use crate::backend::Capabilities;

/// What a [`Register`](super::Register) can do, and its limits. Begin with [`new`](Self::new).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Properties {
    /// The store's name in documents and errors, for example `postgres`.
    pub name: &'static str,
    /// A [claim](super::Register::claim) can grant, which saves a round trip for a free name.
    pub can_claim: bool,
    /// It makes the edits that keep a contended name at one round trip for each hand-off.
    #[doc(hidden)]
    pub can_edit: bool,
    /// A [write](super::Register::write) takes more than one change.
    pub writes_several: bool,
    /// The value of a free name stays for at least ten minutes. Clients then detect that another
    /// program has deleted or restored a value, and wait for the holders that they have seen.
    pub keeps_free_values: bool,
    /// A client may forget its own minimum holds. That needs ages that are precise to a round trip, and
    /// [`stale_keys`](super::Register::stale_keys) that include expired holds.
    pub can_forget_holds: bool,
    /// The notifications of a write reach those who [listen](super::Register::listen). Otherwise
    /// waiters poll, as often as the [`pace`](Self::pace) says.
    pub notifies: bool,
    /// Listeners poll for their notifications, so waiters also read the value while holds are brief.
    pub polls: bool,
    /// A waiter without notifications may read more often than its pace says, while holds are brief.
    pub has_cheap_reads: bool,
    /// The size of the largest value that can be written. A name is busy for new holders and waiters
    /// once its value has about half of that.
    pub max_value_bytes: usize,
    /// How many requests can be in flight before the next has to wait for one of them.
    pub max_in_flight: usize,
    /// How often clients ask for something, where each request has its price.
    pub pace: Pace,
    /// Replaces the TTL of the pace, if a failover outlasts that.
    pub(crate) failover_ttl: Option<Duration>,
}

impl Properties {
    /// A register called `name` that can only read and write one key, of up to 4 MiB.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            can_claim: false,
            can_edit: false,
            writes_several: false,
            keeps_free_values: false,
            can_forget_holds: false,
            notifies: false,
            polls: false,
            has_cheap_reads: false,
            max_value_bytes: 4 << 20,
            max_in_flight: 1 << 20,
            pace: Pace::default(),
            failover_ttl: None,
        }
    }
}

/// How often clients ask for something.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // a register fills in every field
pub struct Pace {
    /// How long a waiter that nobody can tell anything lets pass before it looks again.
    pub look_every: Duration,
    /// For how long at least a waiter counts as alive that is not heard from: a heartbeat is a
    /// write. One that has died costs those behind it no more for that than nine seconds.
    pub patience: Duration,
    /// The TTL of locks that ask for none of their own.
    pub ttl: Ttl,
    /// After how many milliseconds those who watch all locks may list them again.
    pub watch_every_ms: u32,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            look_every: Duration::from_millis(100),
            patience: Duration::ZERO,
            ttl: Ttl::DEFAULT,
            watch_every_ms: Capabilities::new("").watch_every_ms,
        }
    }
}
