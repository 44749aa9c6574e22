//! The `replicas` option.

/// How many replicas must acknowledge a lock before it counts as acquired.
///
/// A failover can still lose the lock if it promotes a replica that was not among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replicas {
    /// Does not wait for replicas.
    #[default]
    Off,
    /// Acquisitions wait up to 500 ms for this many, and then succeed anyway.
    Prefer(u32),
    /// Acquisitions and renewals fail unless this many acknowledge them.
    Require(u32),
}
