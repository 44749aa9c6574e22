//! A store's answer to a request for several locks.

use super::{Grant, Instant};

/// The result of [`acquire_all`](super::Backend::acquire_all).
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // it is all or none
pub enum MultiAttempt {
    /// All locks are granted, in the order of the requests.
    Granted(Vec<Grant>),
    /// None is granted, because the request with this index is not available.
    Busy(usize),
    /// None is granted, as after [`Attempt::InGrace`](super::Attempt::InGrace).
    InGrace {
        /// When the grace period ends, on the caller's clock.
        until: Instant,
    },
}

impl MultiAttempt {
    /// The grants, if there are any.
    #[must_use]
    pub fn granted(self) -> Option<Vec<Grant>> {
        match self {
            Self::Granted(grants) => Some(grants),
            Self::Busy(_) | Self::InGrace { .. } => None,
        }
    }
}
