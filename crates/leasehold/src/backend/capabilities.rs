use std::time::Duration;

use leasehold_core::Ttl;

/// What a store can do and what it promises, as data.
///
/// Tests, documents and errors read this: a case that a store cannot do must be answered
/// `Unsupported`, and the tables in `docs/` are generated from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// The store's name in documents and errors, for example `file`.
    pub name: &'static str,
    /// Readers, not only exclusive holders.
    pub shared: bool,
    /// Permits of a semaphore.
    pub permits: bool,
    /// Waiters are served first come, first served.
    pub fair: bool,
    /// A waiter that the queue forgot takes up its old place by its ticket.
    pub tickets: bool,
    /// A release hands the lock to the next waiter itself and tells it.
    pub hand_off: bool,
    /// A lease can outlive the process that took it.
    pub detach: bool,
    /// A minimum hold outlives the release and the process.
    pub min_hold: bool,
    /// Several locks are taken in one step.
    pub multi_lock: bool,
    /// A writer can become a reader without releasing.
    pub downgrade: bool,
    /// A holder can publish a note, which elections need.
    pub notes: bool,
    /// A holder whose process is gone is noticed at once, not after its TTL.
    pub notices_death: bool,
    /// A holder can be asked to release, and keeps the others out until it has.
    pub release_requests: bool,
    /// A holder that was force-released hears of it at once, not at its next renewal.
    pub notifies_revocation: bool,
    /// An owner asks once: each further attempt needs a new owner, and nothing is kept of one that
    /// was not granted.
    pub fresh_owners: bool,
    /// The first field of an owner names its key, and deleted keys slow the store down. So a
    /// client gives a new owner the first field of one that it no longer uses.
    pub reuses_keys: bool,
    /// Works across machines.
    pub networked: bool,
    /// The renewal of a reader or a permit can lose to the writes of the others, as a
    /// compare-and-swap does. So only an exclusive waiter starts on a short lease.
    pub(crate) shared_renewals_race: bool,
    /// The TTL of locks that ask for none of their own.
    pub ttl: Ttl,
    /// The least default TTL of a job, if `ttl` was raised to cover a slow failover. With all of
    /// that, a crash would cost a frequent job its next runs.
    pub(crate) least_job_ttl: Option<Ttl>,
    /// The longest TTL that it grants.
    #[doc(hidden)] // for the driver and the benchmarks
    pub max_ttl: Ttl,
    /// After how many milliseconds those who watch all locks may list them again: seldom where each
    /// request is paid for.
    pub watch_every_ms: u32,
}

impl Capabilities {
    /// A store called `name` that can do nothing beyond exclusive locks.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            shared: false,
            permits: false,
            fair: false,
            tickets: false,
            hand_off: false,
            detach: false,
            min_hold: false,
            multi_lock: false,
            downgrade: false,
            notes: false,
            notices_death: false,
            release_requests: false,
            notifies_revocation: true,
            fresh_owners: false,
            reuses_keys: false,
            networked: false,
            shared_renewals_race: false,
            ttl: Ttl::DEFAULT,
            least_job_ttl: None,
            max_ttl: Ttl::MAX,
            watch_every_ms: 1000,
        }
    }

    /// Raises the default TTL to one that outlasts the store's failover, if that needs one.
    pub(crate) fn with_failover_ttl(mut self, ttl: Option<Duration>) -> Self {
        if let Some(ttl) = ttl {
            self.least_job_ttl = Some(self.ttl);
            self.ttl = Ttl::clamped(ttl);
        }
        self
    }
}
