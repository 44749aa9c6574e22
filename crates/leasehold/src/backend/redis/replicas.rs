//! The `replicas` option.

/// How many replicas are to have a lock before it counts as had.
///
/// This narrows the window in which a failover loses a lock, and does not close it: a replica may
/// be promoted that was not among those that confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replicas {
    /// None is waited for.
    #[default]
    Off,
    /// So many are waited for, half a second at most; then the lock is had all the same.
    Prefer(u32),
    /// Without so many the lock is given back.
    Require(u32),
}
