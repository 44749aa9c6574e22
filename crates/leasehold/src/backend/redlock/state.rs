//! Everything that the client knows about one node, without I/O.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use leasehold_core::{Instant, Name, Owner};

use crate::backend::{Failure, node::Session};

/// After this long without a reply, a node is skipped. That fails no call, because it only happens
/// while the other nodes are a majority.
const MAX_SILENCE: Duration = Duration::from_millis(300);

/// The same for a node that responds, but this long after the majority.
const MAX_LAG: Duration = Duration::from_millis(500);

/// Further locks expire with their TTL.
const MAX_PENDING_RELEASES: usize = 4096;

/// The state of one node. Only the node's task changes its connection and takes its pending
/// releases. Callers count their requests here.
#[derive(Debug, Default)]
pub(super) struct NodeState {
    pub(super) connection: Connection,
    /// Its permanent exclusion has been logged.
    pub(super) is_reported: bool,
    in_flight: usize,
    /// The last reply, or the request that ended a time without any in flight.
    silent_since: Option<Instant>,
    /// Since when each request in flight has had no caller. A connection replies in FIFO order.
    late_replies: VecDeque<Instant>,
    pending_releases: VecDeque<PendingRelease>,
}

#[derive(Clone, Debug, Default)]
pub(super) enum Connection {
    #[default]
    Connecting,
    /// The node has not been contacted since the client became idle.
    Idle,
    Unavailable(Failure),
    /// The node refused a connection, after this many calls had begun.
    Refused(u64, Failure),
    Ready(Handshake),
}

/// A session, and what its last handshake found.
#[derive(Clone, Debug)]
pub(super) struct Handshake {
    pub(super) session: Arc<dyn Session>,
    /// How far the node's clock is ahead of this machine's, in microseconds.
    pub(super) clock_offset: i64,
    pub(super) round_trip: Duration,
    /// When all leases that the node may have lost are expired; `None` until it has a restart marker.
    pub(super) votes_from: Option<Instant>,
}

/// A release that the node has missed.
#[derive(Clone, Debug)]
pub(super) struct PendingRelease {
    pub(super) name: Name,
    pub(super) owner: Owner,
    /// When the lock has certainly expired.
    pub(super) expiry: Instant,
}

impl Connection {
    pub(super) const fn handshake(&self) -> Option<&Handshake> {
        match self {
            Self::Ready(handshake) => Some(handshake),
            _ => None,
        }
    }

    /// Whether this says nothing about what the call with this number will find.
    pub(super) const fn is_outdated(&self, call: u64) -> bool {
        match self {
            Self::Idle => true,
            Self::Refused(before, _) => *before < call,
            _ => false,
        }
    }
}

impl NodeState {
    pub(super) const fn request_sent(&mut self, now: Instant) {
        self.in_flight += 1;
        if self.in_flight == 1 {
            self.silent_since = Some(now);
        }
    }

    /// A request has its reply, or has timed out.
    pub(super) const fn request_ended(&mut self, now: Instant) {
        self.in_flight -= 1;
        self.silent_since = Some(now);
    }

    pub(super) const fn request_cancelled(&mut self) {
        self.in_flight -= 1;
    }

    /// A caller has gone on without this node's reply.
    pub(super) fn reply_is_late(&mut self, now: Instant) {
        self.late_replies.push_back(now);
    }

    pub(super) fn late_reply_ended(&mut self, now: Instant) {
        self.late_replies.pop_front();
        self.request_ended(now);
    }

    pub(super) fn has_late_replies(&self) -> bool {
        !self.late_replies.is_empty()
    }

    /// Whether the node seems hung. Further votes would pile up there, and each needs a release.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        self.in_flight > 0 && self.silent_since.is_some_and(|it| now - it > MAX_SILENCE)
    }

    /// Whether the node has a backlog, which further votes would grow without bound.
    pub(super) fn is_lagging(&self, now: Instant) -> bool {
        self.late_replies
            .front()
            .is_some_and(|it| now - *it > MAX_LAG)
    }

    pub(super) fn defer(&mut self, release: PendingRelease, now: Instant) {
        self.drop_expired(now);
        let pending = &mut self.pending_releases;
        // Every retry of a release comes here.
        if pending.len() < MAX_PENDING_RELEASES
            && pending.iter().all(|it| it.owner != release.owner)
        {
            pending.push_back(release);
        }
    }

    /// The oldest pending release. It stays pending until it is [confirmed](Self::confirm_release).
    pub(super) fn next_release(&mut self, now: Instant) -> Option<PendingRelease> {
        self.drop_expired(now);
        self.pending_releases.front().cloned()
    }

    pub(super) fn confirm_release(&mut self, owner: &Owner) {
        self.pending_releases.pop_front_if(|it| it.owner == *owner);
    }

    fn drop_expired(&mut self, now: Instant) {
        let pending = &mut self.pending_releases;
        while pending.pop_front_if(|it| it.expiry <= now).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::ORIGIN.after(Duration::from_millis(millis))
    }

    #[test]
    fn a_node_is_silent_while_it_leaves_requests_unanswered() {
        let mut state = NodeState::default();
        state.request_sent(at(0));
        state.request_ended(at(10));
        assert!(!state.is_silent(at(1000)), "nothing is asked");
        state.request_sent(at(1000));
        assert!(!state.is_silent(at(1001)), "it has just been asked");
        state.request_sent(at(1250));
        assert!(state.is_silent(at(1301)), "both are unanswered");
        state.request_ended(at(1302));
        assert!(!state.is_silent(at(1303)), "it has just answered");
        assert!(state.is_silent(at(1603)), "the other is unanswered");
        state.request_cancelled();
        assert!(!state.is_silent(at(2000)), "nobody waits for it");
    }
}
