//! Exclusive locks on a quorum of independent Redis or Valkey servers.
//!
//! The URL lists the nodes. For TLS, use `redlocks://` and the feature `redis-tls`. New servers
//! grant no lock for about 72 s, unless you call
//! [`first_start`](crate::ClientBuilder::first_start) once.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "redlock://10.0.0.1,10.0.0.2,10.0.0.3";
//! let client = leasehold::Client::connect(url).await?;
//! let guard = client.lock("invoices/42").acquire().await?;
//! println!("token {}", guard.fencing_token());
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! Locks stay safe and available while a minority of the nodes fails. Evicted keys, a stepped
//! clock, or clients that list different nodes can admit a second holder. Fencing tokens rise;
//! after a node has lost its data, that needs clocks that are within 5 s and have not been set
//! back. Waiters are usually served in arrival order.
//!
//! `docs/stores/redlock.md` in Leasehold's repository has the setup, the options and the limits.

use std::{fmt, sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, Mode, Name, Owner, Released, Renewal, Renewed, Request, Status, quorum::Size,
};
use tokio_util::sync::DropGuard;

pub use self::config::{Config, Settings};
use self::{node_task::NodeTask, nodes::Nodes, queue::WaitQueue, streaks::Streaks};
use super::{
    Attachment, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor, Event,
    Failure, Finding, MultiAttempt, Replies, ScanStep,
    common::clients::activity::track,
    node::{Node, Unmarked},
};
use crate::sync::Mutex;

mod acquire;
mod ballot;
mod config;
mod force;
mod health;
mod inspect;
mod loss;
mod node_task;
mod nodes;
mod queue;
mod release;
mod renew;
mod restore;
mod round;
mod scan;
mod startup;
mod state;
mod streaks;
mod voter;
mod waiters;

/// Locks on a majority of several servers that know nothing of each other.
pub struct Redlock {
    nodes: Arc<Nodes>,
    queue: Arc<WaitQueue>,
    streaks: Mutex<Streaks>,
    /// Ends the background tasks.
    _stop: DropGuard,
}

impl Redlock {
    /// Connects to these nodes, and checks that they can carry locks together. Answers once a
    /// majority is there; the others follow.
    ///
    /// # Errors
    ///
    /// Within the connect timeout, and nothing was changed: [`Invalid`](crate::ErrorKind::Invalid)
    /// for a list that cannot be, naming the nodes and the reason: one server twice, a replica, a
    /// server with replicas, a cluster's member; [`Unavailable`](crate::ErrorKind::Unavailable)
    /// when no majority answers, with each node's cause.
    ///
    /// # Cancel safety
    ///
    /// Safe: the connections are closed.
    pub async fn connect(nodes: Vec<Arc<dyn Node>>, settings: Settings) -> Result<Self, Failure> {
        let nodes = Arc::new(Self::list(nodes, settings)?);
        let activity = nodes.activities[0].clone();
        crate::runtime::boxed(activity.runtime(), Self::open(nodes)).await
    }

    async fn open(nodes: Arc<Nodes>) -> Result<Self, Failure> {
        let queue = Arc::new(WaitQueue::new(Arc::clone(&nodes)));
        for at in 0..nodes.members.len() {
            let events = nodes.members[at].node.events();
            let new_task = || NodeTask {
                nodes: Arc::clone(&nodes),
                at,
            };
            let task = new_task();
            let supervisor = new_task();
            let queue = Arc::clone(&queue);
            let running = nodes.spawn(async move {
                tokio::select! { biased;
                    () = task.run(|| queue.listeners.tell(Event::NodeReconnected)) => {}
                    () = queue.listen(events) => {}
                }
            });
            nodes.spawn(async move {
                if running.await.is_err_and(|error| error.is_panic()) {
                    supervisor.abandon();
                }
            });
        }
        nodes.spawn(restore::run(Arc::clone(&nodes)));
        let this = Self {
            _stop: nodes.stop.clone().drop_guard(),
            nodes,
            queue,
            streaks: Mutex::default(),
        };
        this.nodes.await_quorum().await?;
        Ok(this)
    }

    /// Declares that all of these nodes have just been started for the first time. Without that
    /// they have no vote for `max_ttl`, since a node that is empty may have forgotten leases.
    ///
    /// # Errors
    ///
    /// Nothing was declared: a node cannot be reached, or it has given locks before.
    ///
    /// # Cancel safety
    ///
    /// Safe: it can be repeated.
    pub async fn first_start(nodes: Vec<Arc<dyn Node>>, settings: Settings) -> Result<(), Failure> {
        Self::list(nodes, settings)?.declare_fresh().await
    }

    fn list(nodes: Vec<Arc<dyn Node>>, settings: Settings) -> Result<Nodes, Failure> {
        let count = nodes.len();
        let size = Size::new(count)
            .ok_or_else(|| Failure::invalid(format!("{count} nodes: from 1 to {}", Size::MAX)))?;
        let nodes = Nodes::new(nodes, size, settings);
        (nodes.activities[0].acknowledged()).log(&health::count(count), &"redlock");
        Ok(nodes)
    }

    /// Whether this can be asked for here at all.
    fn check(&self, request: &Request) -> Result<(), Failure> {
        let max = self.nodes.settings.max_ttl;
        if request.mode != Mode::Exclusive {
            return Err(Failure::lacks_capability(
                "redlock: does not support read-write locks or semaphores",
            ));
        }
        if request.min_hold.is_some() {
            return Err(Failure::lacks_capability(
                "redlock: does not support a minimum hold",
            ));
        }
        if request.ttl.get() > max {
            let message = format!("a TTL of {:?} is above max_ttl, {max:?}", request.ttl.get());
            return Err(Failure::invalid(message)
                .with_hint("use a shorter TTL, or raise max_ttl on all clients"));
        }
        Ok(())
    }
}

impl Backend for Redlock {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new("redlock");
        capabilities.detach = true;
        capabilities.fresh_owners = true;
        capabilities.networked = true;
        capabilities.max_ttl = leasehold_core::Ttl::clamped(self.nodes.settings.max_ttl);
        capabilities
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        for activity in &self.nodes.activities[1..] {
            activity.add_client(client.clone());
        }
        let events = self.queue.listeners.attach(client.id());
        let attachment = self.nodes.activities[0].attach(client, events);
        attachment.with_clock(self.nodes.settings.clock.clone())
    }

    fn acquire<'a>(
        &'a self,
        _: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        track(&self.nodes.activities, move || async move {
            self.check(request)?;
            self.attempt(request).await
        })
    }

    fn keep_place(&self, owner: &Owner) -> Option<DropGuard> {
        self.queue.take_place(owner)
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        _: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        track(&self.nodes.activities, move || async move {
            self.nodes.await_voters(self.nodes.round_timeout).await;
            renew::many(&self.nodes, renewals).await
        })
    }

    fn release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        _min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        track(&self.nodes.activities, move || async move {
            self.nodes.resume(self.nodes.round_timeout).await;
            self.streaks
                .lock()
                .released(name, owner, self.nodes.settings.clock.now());
            release::run(cx, &self.nodes, name, owner).await
        })
    }

    fn detach<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        track(&self.nodes.activities, move || async move {
            self.nodes.await_voters(self.nodes.round_timeout).await;
            if let Some(ticket) = self.nodes.leases.detach(&renewal.owner).ticket {
                self.queue.withdraw(&renewal.name, &renewal.owner, ticket);
            }
            renew::one(&self.nodes, renewal).await
        })
    }

    fn acquire_all<'a>(
        &'a self,
        _: &'a CallContext,
        _requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        track(&self.nodes.activities, move || async move {
            Err(Failure::lacks_capability(
                "redlock: does not support atomic multi-locks",
            ))
        })
    }

    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        track(&self.nodes.activities, move || {
            inspect::one(cx, &self.nodes, name)
        })
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        track(&self.nodes.activities, move || {
            scan::step(cx, &self.nodes, prefix, cursor)
        })
    }

    fn force_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        track(&self.nodes.activities, move || {
            force::run(cx, &self.nodes, name, observed)
        })
    }

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        track(&self.nodes.activities, move || async move {
            let pinged = inspect::ask(cx, &self.nodes, |session| {
                let nodes = Arc::clone(&self.nodes);
                async move { nodes.read_mark(&*session, Unmarked::Look).await }
            });
            pinged.await.map(drop)
        })
    }

    fn diagnose<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
        track(&self.nodes.activities, move || async move {
            Ok(health::examine(&self.nodes).await)
        })
    }
}

impl fmt::Debug for Redlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses = self.nodes.members.iter().map(|member| &member.address);
        f.debug_list().entries(addresses).finish()
    }
}
