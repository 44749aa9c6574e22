//! Whether a node has a vote, and if not, why.

use std::{fmt, mem::discriminant, sync::Arc, time::Duration};

use crate::{
    backend::{Failure, node::Session},
    error::ErrorKind,
};

/// How to ask a node that has a vote, or why it has none.
pub(super) type Seat = Result<Arc<dyn Session>, NoVote>;

/// Why a node has no vote. It then counts nowhere: not in renewals and releases either.
#[derive(Clone, Debug)]
pub(super) enum NoVote {
    /// It is being connected to.
    Coming,
    Away(Failure),
    /// Another address of the list leads to the same server.
    SameAs(String),
    HasReplicas,
    ClockOff,
    /// Too few nodes are connected to compare its clock with.
    Alone,
    /// For this long.
    MayHaveForgotten(Duration),
    /// It is there, and leaves everything unanswered.
    Silent,
}

impl NoVote {
    /// Whether this can never become a vote.
    pub(super) fn is_hopeless(&self) -> bool {
        match self {
            Self::SameAs(_) | Self::HasReplicas => true,
            Self::Away(failure) => matches!(
                failure.kind(),
                ErrorKind::Invalid | ErrorKind::Unsupported | ErrorKind::Protocol
            ),
            _ => false,
        }
    }

    /// For how long, where that is known.
    pub(super) const fn left(&self) -> Option<Duration> {
        match self {
            Self::MayHaveForgotten(left) => Some(*left),
            _ => None,
        }
    }

    /// What to do about it.
    pub(super) fn hint(&self) -> Option<&str> {
        match self {
            Self::Away(failure) if failure.kind() == ErrorKind::Denied => failure
                .hint()
                .or(Some("check this node's user and password")),
            Self::Away(failure) => failure.hint().or(Some("start the node, or check its log")),
            Self::MayHaveForgotten(_) => Some(
                "a restarted node is excluded for max_ttl; if all nodes have just been \
                 started for the first time, run `leasehold first-start`",
            ),
            Self::ClockOff => Some("synchronize the nodes' clocks"),
            _ => None,
        }
    }
}

/// The hint for the cause that excludes the most nodes.
pub(super) fn hint(seats: &[Seat]) -> Option<&str> {
    let causes = || seats.iter().filter_map(|seat| seat.as_ref().err());
    let weight = |cause: &&NoVote| {
        let alike = causes().filter(|it| discriminant(*it) == discriminant(*cause));
        (alike.count(), matches!(cause, NoVote::Away(_)))
    };
    causes()
        .filter(|it| it.hint().is_some())
        .max_by_key(weight)?
        .hint()
}

impl fmt::Display for NoVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coming => f.write_str("connecting"),
            Self::Away(failure) => failure.fmt(f),
            Self::SameAs(address) => write!(f, "excluded: it is the same server as {address}"),
            Self::HasReplicas => {
                f.write_str("excluded: it has replicas, and a failover can lose locks")
            }
            Self::ClockOff => {
                f.write_str("excluded: its clock is more than 5 s from the majority's")
            }
            Self::MayHaveForgotten(left) => {
                let seconds = left.as_secs() + 1;
                write!(
                    f,
                    "excluded from the quorum for another {seconds} s: new or restarted"
                )
            }
            Self::Alone => f.write_str("up, waiting for the other nodes"),
            Self::Silent => f.write_str("no response"),
        }
    }
}
