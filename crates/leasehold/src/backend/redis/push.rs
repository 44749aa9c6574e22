//! What the server pushes, and whom it is for.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, MutexGuard, OnceLock},
    time::Duration,
};

use leasehold_core::{ClientId, Name, Owner};
use tokio::sync::mpsc;

use super::{
    config::Config,
    keys::Prefix,
    recovery::Recovery,
    replication::{LastQuorum, Replicas},
    topology::Topology,
    wire,
};
use crate::{
    backend::{Event, common::clients::listeners::Listeners, node::NodeEvent},
    sync::Mutex,
};

/// Knows the clients of this process and what they listen to.
#[derive(Debug)]
pub(super) struct Router {
    prefix: Prefix,
    pub(super) listeners: Listeners,
    /// `None` for a node among several, and without a grace period.
    pub(super) recovery: Option<Recovery>,
    /// `None` without Sentinels.
    pub(super) quorum: Option<Arc<LastQuorum>>,
    /// For a node among several: what is told to all.
    events: Option<mpsc::Sender<NodeEvent>>,
    /// For a cluster, whose members all pass on what one of them publishes: the last grants told.
    told: Option<Mutex<VecDeque<Vec<u8>>>>,
    /// A grant is to be asked for once more by the one that hears of it.
    confirms: bool,
    /// The channels to subscribe to, each with the adopted leases for whose sake alone that is so.
    channels: Mutex<BTreeMap<String, BTreeSet<Owner>>>,
    /// The first client whose channel is heard. Most stores have no other, and need not look it up
    /// for each lock.
    first: OnceLock<ClientId>,
}

impl Router {
    pub(super) fn new(prefix: Prefix) -> Self {
        Self {
            prefix,
            listeners: Listeners::default(),
            recovery: None,
            quorum: None,
            events: None,
            told: None,
            confirms: false,
            channels: Mutex::default(),
            first: OnceLock::new(),
        }
    }

    /// The router for what `config` describes. In a cluster a message comes over each connection;
    /// and where replicas are to have a lock, one that was handed over is acquired after another call.
    pub(super) fn of(config: &Config) -> Self {
        Self {
            told: matches!(config.topology, Topology::Cluster(_)).then(Mutex::default),
            confirms: config.replicas != Replicas::Off,
            recovery: (!config.grace.is_zero()).then(|| Recovery::new(config.clock.clone())),
            quorum: matches!(config.topology, Topology::Sentinel(_))
                .then(|| LastQuorum::new(config.clock.clone()).into()),
            ..Self::new(config.prefix().clone())
        }
    }

    /// A router for a node among several, which tells everybody what happens.
    pub(super) fn with_events(prefix: Prefix, events: mpsc::Sender<NodeEvent>) -> Self {
        Self {
            events: Some(events),
            ..Self::new(prefix)
        }
    }

    /// Whether the server is one node of a Redlock.
    pub(super) const fn is_for_node(&self) -> bool {
        self.events.is_some()
    }

    /// The channel of `owner`'s client, if nobody has heard it yet.
    pub(super) fn unheard(&self, owner: &Owner) -> Option<String> {
        if self.first.get().is_some_and(|client| owner.is_of(client)) {
            return None;
        }
        let client = owner.client();
        let channel = self.prefix.channel(&client);
        let is_new = self.hear(&channel);
        let _ = self.first.set(client);
        is_new.then_some(channel)
    }

    /// Notes that `channel` is to be subscribed to again after a reconnect; `true` the first time.
    /// There are few.
    pub(super) fn hear(&self, channel: &str) -> bool {
        let mut channels = self.lock();
        let is_new = !channels.contains_key(channel);
        if is_new {
            channels.insert(channel.into(), BTreeSet::new());
        }
        is_new
    }

    /// A lease of `owner` is renewed here. If another process's client made it, its channel is to
    /// be heard too: the answer, the first time.
    pub(super) fn adopt(&self, owner: &Owner) -> Option<String> {
        if self.listeners.knows(owner) {
            return None;
        }
        let channel = self.prefix.channel(&owner.client());
        let mut channels = self.lock();
        let adopted = channels.entry(channel.clone()).or_default();
        adopted.insert(owner.clone()).then_some(channel)
    }

    /// The lease of `owner` is given up. The channel that nobody needs any more, if there is one.
    pub(super) fn forget(&self, owner: &Owner) -> Option<String> {
        let mut channels = self.lock();
        // Most clients adopt nothing, and release much.
        channels.values().find(|adopted| !adopted.is_empty())?;
        let channel = self.prefix.channel(&owner.client());
        let adopted = channels.get_mut(&channel)?;
        let is_last = adopted.remove(owner) && adopted.is_empty();
        is_last.then(|| {
            channels.remove(&channel);
            channel
        })
    }

    /// The channels to subscribe to on a new connection.
    pub(super) fn channels(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    /// Passes on what arrived.
    pub(super) fn route(&self, message: &[u8]) {
        match &self.events {
            Some(events) => {
                read_event(message).map(|told| events.try_send(told));
            }
            None if self.is_repeated(message) => {}
            None => match read(message) {
                Some(Event::Granted { owner, .. }) if self.doubts_grants() => {
                    self.listeners.tell(Event::Again { owner });
                }
                event => event.into_iter().for_each(|it| self.listeners.tell(it)),
            },
        }
    }

    /// Whether a waiter must ask for a lock that it is told to have.
    fn doubts_grants(&self) -> bool {
        self.confirms
            || self.quorum.as_ref().is_some_and(|it| !it.is_recent())
            || self.may_be_in_grace()
    }

    /// What each grant [reports](leasehold_core::Grant::lost_before).
    pub(super) fn lost_before(&self) -> Option<Duration> {
        self.recovery.as_ref()?.lost_before()
    }

    pub(super) fn may_be_in_grace(&self) -> bool {
        (self.recovery.as_ref()).is_some_and(Recovery::may_be_in_grace)
    }

    /// Whether a grant was told already. Its lock may have been released since, and then the driver
    /// would release it again.
    fn is_repeated(&self, message: &[u8]) -> bool {
        const REMEMBERED: usize = 64;
        let Some(told) = self
            .told
            .as_ref()
            .filter(|_| message.starts_with(b"granted "))
        else {
            return false;
        };
        let mut told = told.lock();
        let is_repeated = told.iter().any(|it| it == message);
        if !is_repeated {
            told.truncate(REMEMBERED - 1);
            told.push_front(message.into());
        }
        is_repeated
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<Owner>>> {
        self.channels.lock()
    }
}

/// `granted <fencing token> <seq> <owner> <name>`, `again <owner>` or `revoked <owner>`.
fn read(message: &[u8]) -> Option<Event> {
    let (kind, rest) = std::str::from_utf8(message).ok()?.split_once(' ')?;
    match kind {
        "granted" => {
            let mut words = rest.splitn(4, ' ');
            Some(Event::Granted {
                token: wire::read_token(words.next()?)?,
                seq: words.next()?.parse().ok()?,
                owner: Owner::parse(words.next()?).ok()?,
                name: Name::new(words.next()?).ok()?,
            })
        }
        "again" => Some(Event::Again {
            owner: Owner::parse(rest).ok()?,
        }),
        "revoked" => Some(Event::Revoked {
            owner: Owner::parse(rest).ok()?,
        }),
        _ => None,
    }
}

/// `free <owner> <name>`, `reserved <name>`, `turn <ticket> <delay> <name>` or `revoked <owner>`.
fn read_event(message: &[u8]) -> Option<NodeEvent> {
    let (kind, rest) = std::str::from_utf8(message).ok()?.split_once(' ')?;
    match kind {
        "free" => {
            let (owner, name) = rest.split_once(' ')?;
            Some(NodeEvent::Free(
                Name::new(name).ok()?,
                Owner::parse(owner).ok()?,
            ))
        }
        "reserved" => Some(NodeEvent::Reserved(Name::new(rest).ok()?)),
        "turn" => {
            let mut words = rest.splitn(3, ' ');
            let ticket = words.next()?.parse().ok()?;
            let delay = Duration::from_millis(words.next()?.parse().ok()?);
            Some(NodeEvent::Turn(
                Name::new(words.next()?).ok()?,
                ticket,
                delay,
            ))
        }
        "revoked" => Some(NodeEvent::Revoked(Owner::parse(rest).ok()?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::Label;
    use proptest::prelude::*;

    fn owner() -> Owner {
        Owner::new(7, &ClientId::new(9), "host", 3, &Label::default())
    }

    #[test]
    fn messages_reach_the_client_they_are_for() {
        let router = Router::new(Prefix::default());
        let mut events = router.listeners.attach(&ClientId::new(9));
        let mut others = router.listeners.attach(&ClientId::new(8));
        router.route(format!("granted 12 3 {} a name", owner()).as_bytes());
        let Ok(Event::Granted {
            name, token, seq, ..
        }) = events.try_recv()
        else {
            panic!("no grant");
        };
        assert_eq!((name.as_str(), token.get(), seq), ("a name", 12, 3));
        assert!(others.try_recv().is_err());
    }

    #[test]
    fn in_a_cluster_a_grant_is_told_once() {
        let router = Router::of(&Config::from_url("redis-cluster://h").unwrap());
        let mut events = router.listeners.attach(&ClientId::new(9));
        for token in [12, 12, 13, 12, 13] {
            router.route(format!("granted {token} 3 {} a name", owner()).as_bytes());
        }
        let told = std::iter::from_fn(|| events.try_recv().ok()).count();
        assert_eq!(told, 2);
    }

    #[test]
    fn the_channel_of_an_adopted_lease_is_left_with_the_last() {
        let router = Router::new(Prefix::default());
        let client = ClientId::new(9);
        let of = |number| Owner::new(number, &client, "host", 3, &Label::default());
        let channel = router.adopt(&of(1)).unwrap();
        assert_eq!(router.adopt(&of(2)), Some(channel.clone()));
        assert_eq!(router.adopt(&of(2)), None);
        assert_eq!(router.forget(&of(3)), None);
        assert_eq!(router.forget(&of(1)), None);
        assert_eq!(router.forget(&of(2)), Some(channel.clone()));
        // A client of this process hears all the time.
        let _events = router.listeners.attach(&client);
        router.hear(&channel);
        assert_eq!(router.adopt(&of(1)), None);
        assert_eq!(router.forget(&of(1)), None);
        assert_eq!(router.channels(), [channel]);
    }

    proptest! {
        #[test]
        fn anything_may_arrive(message: Vec<u8>, text in "(granted|again|revoked) .{0,40}") {
            let _ = (read(&message), read(text.as_bytes()), read_event(&message));
        }
    }
}
