//! The nodes of one store, as its callers see them.
//!
//! Each node's task keeps its state current, so a call knows at once which nodes to ask, and never
//! waits for an unavailable one.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::{Instant, Name, Owner, quorum::Size};
use tokio::{runtime::Handle, sync::Notify, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use super::{
    config::Settings,
    restore::Leases,
    state::{Connection, NodeState, PendingRelease},
    voter::{self, Exclusion, Voter, any_connecting},
};
use crate::{
    backend::{
        Failure, Sent,
        common::{clients::activity::Activity, warnings::Acknowledged},
        node::{HandshakeRequest, Mark, Node, Session, Unmarked},
    },
    error::ErrorKind,
    sync::Mutex,
    task::spawn_on,
};

/// After an idle time, how long a call waits for the other nodes once a majority is back.
const RESUME_GRACE: Duration = Duration::from_millis(10);

/// All nodes, in the order in which they were listed.
#[derive(Debug)]
pub(super) struct Nodes {
    pub(super) members: Vec<Member>,
    /// One for each member.
    pub(super) activities: Vec<Activity>,
    pub(super) size: Size,
    pub(super) settings: Settings,
    /// Less than the call timeout, so that an error can name the nodes.
    pub(super) round_timeout: Duration,
    pub(super) leases: Leases,
    /// A node's connection has changed.
    pub(super) changed: Notify,
    /// The store has been dropped.
    pub(super) stop: CancellationToken,
    pub(super) runtime: Handle,
    /// This client's nodes and `max_ttl`, for other clients to compare.
    config: String,
    /// The last differing configuration that was logged.
    reported_config: Mutex<Option<String>>,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) node: Arc<dyn Node>,
    pub(super) address: String,
    state: Mutex<NodeState>,
}

impl Member {
    pub(super) fn state(&self) -> MutexGuard<'_, NodeState> {
        self.state.lock()
    }
}

impl Nodes {
    pub(super) fn new(nodes: Vec<Arc<dyn Node>>, size: Size, settings: Settings) -> Self {
        let own = || Activity::new(settings.clock.clone(), None, Acknowledged::default(), None);
        let activities = Vec::from_iter(nodes.iter().map(|it| it.runtime().0.unwrap_or_else(own)));
        let members = Vec::from_iter(nodes.into_iter().map(|node| Member {
            address: node.address(),
            node,
            state: Mutex::default(),
        }));
        let mut addresses: Vec<&str> = members.iter().map(|it| &*it.address).collect();
        addresses.sort_unstable();
        let call_timeout = members.iter().map(|it| it.node.call_timeout()).max();
        Self {
            round_timeout: call_timeout.unwrap_or_default() / 5 * 4,
            config: format!("max_ttl {:?}, {}", settings.max_ttl, addresses.join(", ")),
            runtime: activities[0]
                .runtime()
                .cloned()
                .unwrap_or_else(Handle::current),
            members,
            activities,
            size,
            settings,
            leases: Leases::default(),
            changed: Notify::new(),
            stop: CancellationToken::new(),
            reported_config: Mutex::default(),
        }
    }

    /// Runs `task` on the store's runtime, until the store is dropped at the latest.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let task = self.stop.clone().run_until_cancelled_owned(task);
        spawn_on(&self.runtime, async { task.await.unwrap_or_default() })
    }

    /// Which nodes count towards a quorum now.
    pub(super) fn voters(&self) -> Vec<Voter> {
        let address = |at: usize| self.members[at].address.clone();
        voter::judge(
            self.size,
            &self.connections(),
            self.settings.clock.now(),
            address,
        )
    }

    /// Also excludes the silent `voters`, and then the lagging ones, while a majority remains.
    pub(super) fn responsive(&self, mut voters: Vec<Voter>) -> Vec<Voter> {
        let now = self.settings.clock.now();
        let mut exclude = |exclusion: Exclusion, applies: fn(&NodeState, Instant) -> bool| {
            let is_slow =
                |at: &usize| voters[*at].is_ok() && applies(&self.members[*at].state(), now);
            let slow = Vec::from_iter((0..voters.len()).filter(is_slow));
            if voters.iter().flatten().count() - slow.len() >= self.size.majority() {
                for at in slow {
                    voters[at] = Err(exclusion.clone());
                }
            }
        };
        exclude(Exclusion::Silent, NodeState::is_silent);
        exclude(Exclusion::Lagging, NodeState::is_lagging);
        voters
    }

    /// The responsive voters. Without a majority, it waits up to `limit` for connecting nodes.
    pub(super) async fn await_voters(&self, limit: Duration) -> Vec<Voter> {
        let clock = &self.settings.clock;
        let end = clock.now().after(limit);
        self.resume(limit).await;
        loop {
            let changed = self.changed.notified();
            let voters = self.voters();
            if self.is_majority(&voters) || !any_connecting(&voters) || clock.now() >= end {
                return self.responsive(voters);
            }
            tokio::select! { biased;
                () = changed => {}
                () = clock.sleep_until(end) => {}
            }
        }
    }

    /// Waits up to `limit` until no node is connecting.
    pub(super) async fn settle(&self, limit: Duration) {
        let clock = &self.settings.clock;
        let end = clock.now().after(limit);
        self.resume(limit).await;
        tokio::select! { biased;
            () = self.until(|| !any_connecting(&self.voters())) => {}
            () = clock.sleep_until(end) => {}
        }
    }

    /// Waits up to `limit` for nodes that are idle, or have not been tried since they refused an
    /// earlier call, unless the others are a majority.
    pub(super) async fn resume(&self, limit: Duration) {
        let calls = self.activities[0].clients().calls();
        let is_current = |calls| {
            let is_outdated = |it: &Member| it.state().connection.is_outdated(calls);
            !self.members.iter().any(is_outdated)
        };
        if is_current(calls) {
            return;
        }
        let clock = &self.settings.clock;
        let resumed = async {
            self.until(|| is_current(calls) || self.is_majority(&self.voters()))
                .await;
            clock
                .within(RESUME_GRACE, self.until(|| is_current(0)))
                .await;
        };
        // Boxed, or each request's future would have its size.
        Box::pin(clock.within(limit, resumed)).await;
    }

    /// Waits for a `condition` on the nodes' connections.
    pub(super) async fn until(&self, condition: impl Fn() -> bool + Send + Sync) {
        loop {
            let changed = self.changed.notified();
            if condition() {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn connections(&self) -> Vec<Connection> {
        let connection = |it: &Member| it.state().connection.clone();
        self.members.iter().map(connection).collect()
    }

    /// Whether a majority has answered its last handshake within this time.
    pub(super) fn is_within(&self, round_trip: Duration) -> bool {
        let connections = self.connections();
        let handshakes = connections.iter().filter_map(Connection::handshake);
        handshakes.filter(|it| it.round_trip <= round_trip).count() >= self.size.majority()
    }

    /// The open sessions, including those of excluded nodes.
    pub(super) fn sessions(&self) -> Vec<Option<Arc<dyn Session>>> {
        let session = |it: &Member| Some(Arc::clone(&it.state().connection.handshake()?.session));
        self.members.iter().map(session).collect()
    }

    /// Leaves a release that the node `at` has missed to its task.
    pub(super) fn defer_release(&self, at: usize, name: &Name, owner: &Owner) {
        let now = self.settings.clock.now();
        let release = PendingRelease {
            name: name.clone(),
            owner: owner.clone(),
            expiry: now.after(self.settings.max_ttl),
        };
        self.members[at].state().defer(release, now);
    }

    /// Reads a node's restart marker, and stores this client's config there.
    pub(super) async fn read_mark(
        &self,
        session: &dyn Session,
        unmarked: Unmarked,
    ) -> Result<Mark, Failure> {
        let config = &self.config;
        session
            .handshake(HandshakeRequest { unmarked, config })
            .await
    }

    /// Logs another client's differing `config`. Nobody knows which side is wrong, so both go on.
    pub(super) fn compare_config(&self, config: String) {
        let mut reported = self.reported_config.lock();
        if config != self.config && reported.as_ref() != Some(&config) {
            tracing::error!(
                own = self.config,
                other = config,
                "another client uses different nodes or a different max_ttl: locks may be \
                 held twice"
            );
            *reported = Some(config);
        }
    }

    /// A failure that lists each node's exclusion.
    pub(super) fn no_majority(&self, what: &str, voters: &[Voter]) -> Failure {
        let cause = |voter: &Voter| voter.as_ref().err().map(ToString::to_string);
        self.failure(what, voters.iter().map(cause))
    }

    /// A failure that lists the `causes`, which are in the order of the nodes.
    pub(super) fn failure(
        &self,
        what: &str,
        causes: impl Iterator<Item = Option<String>>,
    ) -> Failure {
        let members = self.members.iter().zip(causes);
        let causes: Vec<String> = members
            .filter_map(|(member, cause)| Some(format!("{}: {}", member.address, cause?)))
            .collect();
        let mut message = format!("no majority of the nodes {what}; {}", causes.join("; "));
        let voters = self.voters();
        if voters
            .iter()
            .all(|voter| matches!(voter, Err(Exclusion::Restarted(_))))
        {
            // Waiters log the message without the hint.
            message.push_str(
                "; if all nodes are new, run `leasehold first-start` once, or in Rust call \
                 `Client::builder().first_start(url)`",
            );
        }
        // Retrying cannot help where permanent errors alone prevent a majority.
        let prevents = |kind: &ErrorKind| {
            let has = |voter: &&Voter| matches!(voter, Err(Exclusion::Unavailable(it)) if it.kind() == *kind);
            voters.iter().filter(has).count() > self.size.spare()
        };
        let kind = [ErrorKind::Denied, ErrorKind::Protocol]
            .into_iter()
            .find(prevents);
        let failure = Failure::new(kind.unwrap_or(ErrorKind::Unavailable), Sent::No, message);
        voter::hint(&voters)
            .into_iter()
            .fold(failure, Failure::with_hint)
    }

    fn is_majority(&self, voters: &[Voter]) -> bool {
        voters.iter().flatten().count() >= self.size.majority()
    }
}
