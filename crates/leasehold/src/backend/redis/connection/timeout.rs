//! How long the responses to a batch are waited for.

use std::time::Duration;

use leasehold_core::Renewal;

#[derive(Clone, Copy, Debug)]
pub(in crate::backend::redis) struct Timeouts {
    /// The call timeout applies if it is longer.
    pub(in crate::backend::redis) response: Duration,
    /// The delay that the batch can afford. A silent shard may hold back the others' responses for
    /// this long.
    pub(in crate::backend::redis) slack: Duration,
}

impl Timeouts {
    /// The call timeout, for every shard.
    pub(in crate::backend::redis) const CALL: Self = Self {
        response: Duration::ZERO,
        slack: Duration::MAX,
    };

    /// A response counts for as long as one of the leases can be valid.
    pub(in crate::backend::redis) fn of(renewals: &[Renewal]) -> Self {
        const MAX_SLACK: Duration = Duration::from_millis(1500);
        let ttls = renewals.iter().map(|it| it.ttl.get());
        Self {
            response: ttls.clone().max().unwrap_or_default(),
            slack: ttls.map(|ttl| ttl / 8).fold(MAX_SLACK, Duration::min),
        }
    }
}
