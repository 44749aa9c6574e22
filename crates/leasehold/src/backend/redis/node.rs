//! One Redis or Valkey server among several that vote.

use std::{
    fmt,
    sync::{Arc, MutexGuard, atomic::AtomicBool},
    time::Duration,
};

use leasehold_core::{Name, Owner, Released, Renewal, Renewed, Request, Status, Ttl};
use redis::Value;
use tokio::sync::mpsc;

use super::{
    cluster::slot,
    config::Config,
    connection::{Connection, ConnectionManager, Fault, Timeouts},
    failure, health, inspect,
    keys::{Keys, Prefix},
    push::Router,
    reply::{self, number, string},
    script::{Call, EXTEND, FORCE, INSPECT, LEAVE, MARK, RAISE, Script, VOTE},
    wire,
};
use crate::{
    backend::{
        BoxFuture, CallContext, Cause, Cursor, EVENT_BUFFER, Failure, Finding, Sent,
        node::{
            HandshakeRequest, Mark, Names, Node, NodeEvent, NodeRuntime, Notify, QueueState,
            Queueing, Session, Unmarked, Vote,
        },
    },
    error::ErrorKind,
    sync::Mutex,
};

mod queue;

/// How many leases one command lengthens: half a millisecond of the server's time.
const BATCH: usize = 256;

/// A slower response could not show that the node's clock is within 5 s of the others'.
const HANDSHAKE: Timeouts = Timeouts {
    response: Duration::from_secs(10),
    ..Timeouts::CALL
};

/// A Redis or Valkey server that has a vote.
pub struct RedisNode {
    config: Config,
    manager: ConnectionManager,
    events: Mutex<Option<mpsc::Receiver<NodeEvent>>>,
}

impl RedisNode {
    /// Begins to connect to the server that `config` describes, and goes on until it succeeds.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime, if its clock is virtual.
    #[must_use]
    pub fn start(config: Config) -> Self {
        let config = config.activated();
        let activity = config.activity.clone();
        let _context = activity.runtime().map(tokio::runtime::Handle::enter);
        let (sender, events) = mpsc::channel(EVENT_BUFFER);
        let router = Arc::new(Router::with_events(config.prefix().clone(), sender));
        router.hear(&config.prefix().revoked());
        Self {
            manager: ConnectionManager::start(config.clone(), router),
            config,
            events: Mutex::new(Some(events)),
        }
    }

    async fn open(&self) -> Result<Arc<dyn Session>, Failure> {
        let cx = &CallContext::connecting(self.config.connect_timeout);
        let connection = self.manager.connection(cx).await;
        let connection = connection.map_err(alone)?;
        if connection.server.run.is_none() {
            let message = "INFO is denied or reports no run_id, so restarts would go unnoticed";
            return Err(Failure::new(ErrorKind::Denied, Sent::No, message)
                .with_hint("grant the user +info"));
        }
        connection.server.missing.check_for_redlock()?;
        let missing = connection.server.missing.for_notifications();
        let is_queue_denied = missing
            .iter()
            .any(|it| ["publish", "subscribe"].contains(it));
        let prefix = self.config.prefix().clone();
        Ok(Arc::new(RedisSession {
            config: self.config.clone(),
            votes: prefix.votes(),
            prefix,
            mark: Mutex::default(),
            is_queue_denied: AtomicBool::new(is_queue_denied),
            router: self.manager.router(),
            connection,
        }))
    }
}

impl Node for RedisNode {
    fn address(&self) -> String {
        self.config.to_string()
    }

    fn call_timeout(&self) -> Duration {
        self.config.call_timeout
    }

    fn runtime(&self) -> NodeRuntime {
        NodeRuntime(Some(self.config.activity.clone()))
    }

    fn events(&self) -> mpsc::Receiver<NodeEvent> {
        let mut events = self.events.lock();
        events.take().unwrap_or_else(|| mpsc::channel(1).1)
    }

    fn session(&self) -> BoxFuture<'_, Result<Arc<dyn Session>, Failure>> {
        Box::pin(self.open())
    }
}

impl fmt::Debug for RedisNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RedisNode").field(&self.config).finish()
    }
}

/// One connection to a server that votes.
#[derive(Debug)]
struct RedisSession {
    config: Config,
    prefix: Prefix,
    votes: String,
    /// The mark as the server had it at the handshake; empty before.
    mark: Mutex<Arc<str>>,
    /// The user's ACL lacks the queue's keys or channels.
    is_queue_denied: AtomicBool,
    router: Arc<Router>,
    connection: Arc<Connection>,
}

impl RedisSession {
    /// A call about the locks `names`, which compares the mark.
    fn call<'a>(&self, script: &'static Script, names: impl Iterator<Item = &'a Name>) -> Call {
        let mut keys: Vec<String> = names.map(|name| self.prefix.lock(name)).collect();
        keys.push(self.votes.clone());
        Call::new(script, &keys).arg(&**self.mark())
    }

    /// Adds the arguments that every vote has.
    fn with_vote(&self, call: Call, request: &Request) -> Call {
        self.config.check_name(&request.name);
        call.arg(request.owner.as_str())
            .number(request.ttl.as_millis())
            .number(self.slot(&request.name))
    }

    async fn plain_vote(&self, request: &Request) -> Result<(Vote, QueueState), Failure> {
        let call = self.call(&VOTE, [&request.name].into_iter());
        let answer = self.run(&self.with_vote(call, request)).await?;
        Ok((reply::vote(&answer)?, QueueState::default()))
    }

    async fn plain_release(
        &self,
        name: &Name,
        owner: &Owner,
        tell: bool,
    ) -> Result<Released, Failure> {
        let channel = if tell {
            &self.prefix.releases(name)
        } else {
            ""
        };
        let call = self
            .call(&LEAVE, [name].into_iter())
            .arg(owner.as_str())
            .arg(channel)
            .arg(free(owner.as_str(), name));
        Ok(reply::released(&self.run(&call).await?)?.0)
    }

    /// Subscribes, also on later connections; `false` if that is denied.
    async fn subscribe(&self, channel: String) -> Result<bool, Failure> {
        self.router.hear(&channel);
        self.connection.subscribe(&channel).await
    }

    /// The slot whose counter the lock has.
    fn slot(&self, name: &Name) -> u64 {
        slot::of(self.prefix.lock(name).as_bytes()).into()
    }

    /// The answer to a call, unless the data are not what they were.
    async fn run(&self, call: &Call) -> Result<Value, Failure> {
        let reply = self.connection.run(call);
        self.judge(self.connection.timed(reply).await?)
    }

    fn run_all(&self, calls: Vec<Call>) -> BoxFuture<'_, Vec<Result<Value, Fault>>> {
        Box::pin(async move { self.connection.run_all(&calls, Timeouts::CALL).await })
    }

    fn judge(&self, reply: Value) -> Result<Value, Failure> {
        if string(&reply) != Some("unmarked") {
            return Ok(reply);
        }
        if !self.mark().is_empty() {
            self.connection.close();
        }
        Err(Failure::unavailable(
            "excluded from the quorum: it has lost its data",
        ))
    }

    async fn publish(&self, channel: String, message: String) {
        let mut publish = redis::cmd("PUBLISH");
        publish.arg(channel).arg(message);
        // A hint: those who miss it find out by asking.
        let _ = self.connection.ask(&publish).await;
    }

    fn mark(&self) -> MutexGuard<'_, Arc<str>> {
        self.mark.lock()
    }
}

impl Session for RedisSession {
    fn run(&self) -> &str {
        self.connection.server.run.as_deref().unwrap_or_default()
    }

    fn has_replicas(&self) -> bool {
        self.connection.server.has_replicas == Some(true)
    }

    fn ended(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.connection.end())
    }

    fn handshake<'a>(&'a self, how: HandshakeRequest<'a>) -> BoxFuture<'a, Result<Mark, Failure>> {
        Box::pin(async move {
            let run = Session::run(self);
            let call = Call::new(&MARK, &[&self.votes])
                .arg(run)
                .arg(match how.unmarked {
                    Unmarked::Look => "",
                    Unmarked::FromNow => "now",
                    Unmarked::Always => "0",
                })
                .arg(how.config);
            // mark.lua uses every command that the handshake does not check.
            let reply = self
                .connection
                .run_all(&[call], HANDSHAKE)
                .await
                .swap_remove(0)
                .map_err(|fault| match Failure::from(fault) {
                    failure if failure.kind() == ErrorKind::Denied => {
                        failure.with_hint("a Redlock user also needs +hmget +hlen +hexists")
                    }
                    failure => failure,
                });
            let (mark, since) = reply::mark(&reply?)?;
            if mark.complete_for.is_some() {
                *self.mark() = format!("{run}@{since}").into();
            }
            Ok(mark)
        })
    }

    fn listen<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let releases = self.subscribe(self.prefix.releases(&request.name));
            if !self.has_queue() {
                return releases.await.map(|_| false);
            }
            let turns = self.subscribe(self.prefix.channel(&request.owner.client()));
            let (releases, turns) = tokio::join!(releases, turns);
            Ok(releases? && turns?)
        })
    }

    fn vote<'a>(
        &'a self,
        request: &'a Request,
        how: Queueing,
    ) -> BoxFuture<'a, Result<(Vote, QueueState), Failure>> {
        match request.wait.is_some() && self.has_queue() {
            true => Box::pin(self.vote_in_queue(request, how)),
            false => Box::pin(self.plain_vote(request)),
        }
    }

    fn raise<'a>(&'a self, renewal: &'a Renewal) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let call = self
                .call(&RAISE, [&renewal.name].into_iter())
                .arg(renewal.owner.as_str())
                .number(self.slot(&renewal.name))
                .number(renewal.token.get());
            yes(&self.run(&call).await?)
        })
    }

    fn extend<'a>(
        &'a self,
        renewals: &'a [Renewal],
        restore: bool,
    ) -> BoxFuture<'a, Vec<Result<Renewed, Failure>>> {
        Box::pin(async move {
            let call = |batch: &[Renewal]| {
                let call = self.call(&EXTEND, batch.iter().map(|it| &it.name));
                let call = call.arg(if restore { "1" } else { "" });
                batch.iter().fold(call, |call, renewal| {
                    call.arg(renewal.owner.as_str())
                        .number(renewal.token.get())
                        .number(renewal.ttl.as_millis())
                })
            };
            let batches = renewals.chunks(BATCH);
            let calls: Vec<Call> = batches.clone().map(call).collect();
            let replies = self.connection.run_all(&calls, Timeouts::of(renewals));
            let replies = self.connection.timed(replies).await;
            let read = batches.zip(replies).map(|(batch, reply)| {
                let ttls: Vec<Ttl> = batch.iter().map(|it| it.ttl).collect();
                let reply = reply.map_err(Failure::from).and_then(|it| self.judge(it));
                match reply.and_then(|reply| reply::renewed(&reply, &ttls)) {
                    Ok(answers) => answers.into_iter().map(Ok).collect(),
                    Err(failure) => vec![Err(failure); batch.len()],
                }
            });
            read.collect::<Vec<Vec<_>>>().concat()
        })
    }

    fn release<'a>(
        &'a self,
        name: &'a Name,
        owner: &'a Owner,
        notify: Notify,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        match notify {
            Notify::Next { ticket, delay } if self.has_queue() => {
                Box::pin(self.release_to_next(name, owner, ticket, delay))
            }
            _ => Box::pin(self.plain_release(name, owner, notify != Notify::Nobody)),
        }
    }

    fn withdraw<'a>(&'a self, name: &'a Name, owner: &'a Owner, ticket: u64) -> BoxFuture<'a, ()> {
        Box::pin(self.leave_queue(name, owner, ticket))
    }

    fn inspect<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move {
            let call = Call::new(&INSPECT, &Keys::new(&self.prefix, name).all());
            let reply = self.connection.timed(self.connection.run(&call)).await?;
            Ok(reply::status(&reply, name.as_str())?.0)
        })
    }

    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<Names, Failure>> {
        Box::pin(async move {
            let start = inspect::Position::default();
            let position = cursor.map_or(Ok(&start), Cursor::position)?;
            let found = inspect::scan(&self.connection, &self.prefix, prefix, position).await;
            found.map(|(names, next)| (names, next.map(Cursor::new)))
        })
    }

    fn statuses<'a>(&'a self, names: &'a [Name]) -> BoxFuture<'a, Result<Vec<Status>, Failure>> {
        Box::pin(async move {
            inspect::statuses(&|calls| self.run_all(calls), &self.prefix, names).await
        })
    }

    fn diagnose(&self) -> BoxFuture<'_, Result<Vec<Finding>, Failure>> {
        Box::pin(async move { health::examine(&self.connection, &self.config, true).await })
    }

    fn force_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let call = Call::new(&FORCE, &Keys::new(&self.prefix, name).all())
                .arg(wire::bytes(observed))
                .arg("");
            let done = yes(&self.connection.run(&call).await?)?;
            if done {
                let revoked = format!("revoked {observed}");
                self.publish(self.prefix.revoked(), revoked).await;
                self.publish(self.prefix.releases(name), free(observed, name))
                    .await;
            }
            Ok(done)
        })
    }
}

/// A replica is refused for good: among several nodes none takes another's place.
fn alone(failure: Failure) -> Failure {
    if !failure.is_caused_by(Cause::ReadOnly) {
        return failure;
    }
    Failure::invalid(failure.message())
}

/// The notification of a release.
fn free(owner: &str, name: &Name) -> String {
    format!("free {owner} {name}")
}

fn yes(reply: &Value) -> Result<bool, Failure> {
    match number(reply) {
        Some(0) => Ok(false),
        Some(1) => Ok(true),
        _ => Err(failure::garbage(&format!("{reply:?}"))),
    }
}
