//! An operator's pause of a cron job, as its marker and the record's note both store it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold_core::Owner;

/// A pause of a cron job, which `leasehold jobs --pause` sets.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobPause {
    /// When it ends. Scheduled calls skip every occurrence up to and including this time.
    pub until: SystemTime,
    /// Who set it, as `user@host` or only the host: untrusted text.
    pub by: String,
    /// Whether the store may have lost a resume in a crash or a failover, and that has kept the job
    /// from running for an hour. The pause is in effect all the same.
    pub unconfirmed: bool,
    /// An occurrence before this time had started or was overdue when the pause was set.
    pub(super) first: SystemTime,
}

impl JobPause {
    /// From the entry of `owner`, whose times are since 1970.
    pub(super) fn new(first: Duration, last: Duration, user: Option<&str>, owner: &Owner) -> Self {
        Self {
            until: UNIX_EPOCH + last,
            by: operator(user, owner),
            unconfirmed: false,
            first: UNIX_EPOCH + first,
        }
    }

    /// The pause that is in effect `now`. Concurrent commands can leave several, and all apply.
    pub(super) fn current(all: impl Iterator<Item = Self>, now: SystemTime) -> Option<Self> {
        all.filter(|it| now < it.until).max_by_key(|it| it.until)
    }

    /// Whether `occurrence` is neither overdue nor missed because of this pause.
    pub(super) fn excuses(&self, occurrence: SystemTime) -> bool {
        (self.first..=self.until).contains(&occurrence)
    }
}

/// Who has written the entry of `owner`, as `user@host` or only the host.
pub(super) fn operator(user: Option<&str>, owner: &Owner) -> String {
    let host = owner.host();
    match user {
        Some(user) => format!("{user}@{host}"),
        None => host,
    }
}
