//! Puts each lease on every voting node, so that it survives the loss of any minority.
//!
//! A grant needs only a majority, and a node that gets its vote back is empty. A restoration is a
//! renewal for the time that the lease has left. It lengthens nothing, so it needs no consent of
//! the holder, and like any renewal it re-creates a key only after a majority has confirmed it.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Weak},
    time::Duration,
};

use leasehold_core::{Instant, Owner, Renewal, Ttl, quorum::Nodes as Set};
use tokio::sync::Notify;

use super::{nodes::Nodes, renew, voter::absent};
use crate::{sync::Mutex, task::JoinSet};

/// How often incomplete leases are restored. One that is released sooner costs no request.
const PERIOD: Duration = Duration::from_millis(250);

/// The longest backoff for a node that keeps refusing a lease.
const LONGEST_PAUSE: Duration = Duration::from_secs(4);

/// The leases that this process has acquired or renewed, until they are released or over.
#[derive(Debug, Default)]
pub(super) struct Leases {
    known: Mutex<HashMap<Owner, Lease>>,
    added: Notify,
}

#[derive(Debug)]
struct Lease {
    renewal: Renewal,
    since: Instant,
    /// A majority keeps it at least this long.
    until: Instant,
    /// The nodes that are known to have it.
    nodes: Set,
    origin: Origin,
    retry: Retry,
}

/// What the release of a lease needs to know about its acquisition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Origin {
    /// The nodes that cannot have the lease, because nobody has offered it to them.
    pub(super) skipped: Set,
    /// The ticket of its place in the queue, if it has one.
    pub(super) ticket: Option<u64>,
    /// When it was granted, if a release had reserved the lock for it.
    pub(super) granted_in_turn: Option<Instant>,
}

/// The last restoration, while it has left a gap.
#[derive(Debug, Default)]
struct Retry {
    /// The nodes that it was for.
    nodes: Set,
    at: Option<Instant>,
    pause: Duration,
    /// Alive while its round is in flight.
    round: Weak<()>,
}

impl Lease {
    /// Begins a restoration, if one of the `voters` may lack the lease and it is time for that.
    fn restore(&mut self, voters: Set, now: Instant, round: &Arc<()>) -> Option<Renewal> {
        let lacking = voters.without(self.nodes);
        if lacking.is_empty() || !lacking.without(self.retry.nodes).is_empty() {
            self.retry = Retry::default();
        }
        let is_lasting = now - self.since >= PERIOD && self.until - now >= PERIOD;
        let is_early = self.retry.at > Some(now) || self.retry.round.strong_count() > 0;
        if lacking.is_empty() || !is_lasting || is_early {
            return None;
        }
        self.retry = Retry {
            nodes: lacking,
            at: Some(now.after(self.retry.pause)),
            pause: (self.retry.pause * 2).clamp(PERIOD, LONGEST_PAUSE),
            round: Arc::downgrade(round),
        };
        let mut renewal = self.renewal.clone();
        renewal.ttl = Ttl::clamped(self.until - now);
        Some(renewal)
    }
}

impl Leases {
    /// Notes a lease, unless it is known, that was requested at `sent` and is on these `nodes`.
    pub(super) fn add(&self, renewal: &Renewal, sent: Instant, nodes: Set, origin: Origin) {
        let lease = || Lease {
            renewal: renewal.clone(),
            since: sent,
            until: sent.after(renewal.ttl.get()),
            nodes,
            origin,
            retry: Retry::default(),
        };
        (self.known.lock().entry(renewal.owner.clone())).or_insert_with(lease);
        self.added.notify_one();
    }

    pub(super) fn remove(&self, owner: &Owner) -> Origin {
        let lease = self.known.lock().remove(owner);
        lease.map(|it| it.origin).unwrap_or_default()
    }

    /// From now on other processes may restore or release the lease.
    pub(super) fn detach(&self, owner: &Owner) -> Origin {
        let mut known = self.known.lock();
        let origin = known.get_mut(owner).map(|it| mem::take(&mut it.origin));
        origin.unwrap_or_default()
    }

    pub(super) fn contains(&self, owner: &Owner) -> bool {
        self.known.lock().contains_key(owner)
    }

    /// The nodes that are known to have the lease of `owner`.
    pub(super) fn nodes_of(&self, owner: &Owner) -> Set {
        self.known
            .lock()
            .get(owner)
            .map_or(Set::NONE, |it| it.nodes)
    }

    /// A majority has confirmed a `renewal` that was `sent` then, but not to the `absent` nodes.
    pub(super) fn prolong(&self, renewal: &Renewal, sent: Instant, absent: Set) {
        if let Some(lease) = self.known.lock().get_mut(&renewal.owner) {
            lease.until = lease.until.max(sent.after(renewal.ttl.get()));
            lease.nodes = lease.nodes.without(absent);
        }
    }

    /// Notes whether the node `at` has the lease of `owner`.
    pub(super) fn note(&self, owner: &Owner, at: usize, has_it: bool) {
        if let Some(lease) = self.known.lock().get_mut(owner) {
            let node = Set::from_iter([at]);
            // If not, it is about to be restored there.
            lease.origin.skipped = lease.origin.skipped.without(node);
            match has_it {
                true => lease.nodes.insert(at),
                false => lease.nodes = lease.nodes.without(node),
            }
        }
    }

    /// The node `at` has a new connection, and may have lost its data.
    pub(super) fn doubt(&self, at: usize) {
        for lease in self.known.lock().values_mut() {
            lease.nodes = lease.nodes.without(Set::from_iter([at]));
            lease.retry = Retry::default();
        }
    }

    /// The restorations of the leases that one of the `voters` may lack; `None` if there is no lease.
    fn incomplete(&self, voters: Set, now: Instant, round: &Arc<()>) -> Option<Vec<Renewal>> {
        let mut known = self.known.lock();
        known.retain(|_, lease| lease.until > now);
        let due = known
            .values_mut()
            .filter_map(|it| it.restore(voters, now, round));
        let mut due: Vec<Renewal> = due.collect();
        // The map's order is random, and a simulation must be reproducible.
        due.sort_unstable_by(|a, b| a.owner.cmp(&b.owner));
        (!known.is_empty()).then_some(due)
    }
}

/// Runs for as long as it is polled, and sleeps while there is no lease.
pub(super) async fn run(nodes: Arc<Nodes>) {
    let clock = &nodes.settings.clock;
    // Rounds overlap, so that one that waits for a hung node delays no other.
    let mut rounds = JoinSet::new();
    loop {
        // An operator may restart the next node as soon as one has its vote back.
        // Voters keep their sockets open, so none is held across a wait.
        let exclusions = nodes.voters().into_iter().filter_map(|it| it.err()?.left());
        let pause = exclusions.fold(PERIOD, Ord::min);
        clock.sleep_until(clock.now().after(pause)).await;
        let absent = absent(&nodes.responsive(nodes.voters()));
        let voters = Set::all(nodes.size).without(absent);
        while rounds.try_join_next().is_some() {}
        let round = Arc::new(());
        match nodes.leases.incomplete(voters, clock.now(), &round) {
            None => nodes.leases.added.notified().await,
            Some(due) if due.is_empty() || voters.len() < nodes.size.majority() => {}
            Some(due) => _ = rounds.spawn(restore(Arc::clone(&nodes), due, round)),
        }
    }
}

/// One round. Once a majority has replied, it waits only briefly for the other nodes.
async fn restore(nodes: Arc<Nodes>, due: Vec<Renewal>, _round: Arc<()>) {
    let clock = &nodes.settings.clock;
    let began = clock.now();
    let restored = async {
        let (_, rest) = renew::round(&nodes, &due).await;
        clock.within(PERIOD + (clock.now() - began) * 2, rest).await
    };
    clock.within(nodes.round_timeout, restored).await;
}

#[cfg(test)]
mod tests {
    use leasehold_core::{ClientId, FencingToken, Label, Mode, Name};

    use super::*;

    #[test]
    fn a_node_that_keeps_refusing_is_backed_off_from_but_a_new_gap_is_not() {
        let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
        let (name, token) = (Name::new("a").unwrap(), FencingToken::MAX);
        let renewal = Renewal::new(name, owner.clone(), Mode::Exclusive, token, Ttl::DEFAULT);
        let leases = Leases::default();
        leases.add(
            &renewal,
            Instant::ORIGIN,
            Set::from_iter([0, 1]),
            Origin::default(),
        );
        let is_due = |tick: &u32| {
            let now = Instant::ORIGIN.after(PERIOD * *tick);
            let due = leases.incomplete((0..3).collect(), now, &Arc::new(()));
            due.unwrap().len() == 1
        };
        let due = Vec::from_iter((0..60).filter(is_due));
        assert_eq!(due, [1, 2, 3, 5, 9, 17, 33, 49]);
        leases.prolong(&renewal, Instant::ORIGIN, Set::from_iter([1]));
        assert!(is_due(&60));
    }
}
