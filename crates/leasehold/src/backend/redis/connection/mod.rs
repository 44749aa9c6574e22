//! Connections to a server: transport, handshake, requests and reconnecting.

use std::{
    collections::HashMap,
    fmt,
    future::{Future, poll_fn},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_core::Stream as _;
use leasehold_core::Instant;
use redis::{
    Cmd, Pipeline, PushInfo, PushKind, RedisError, Value,
    aio::{MultiplexedConnection, PubSubSink, PubSubStream},
};
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use self::transport::{Dialed, Stream};
pub(super) use self::{
    commands::Missing,
    handshake::{ServerInfo, is_noscript},
    manager::ConnectionManager,
    timeout::Timeouts,
    transport::{Dialer, RawConnection},
};
use super::{
    config::{Config, Protocol},
    failure, findings,
    push::Router,
    recovery::Grace,
    replication::AckCounter,
    reply::data,
    topology::Address,
};
use crate::{
    backend::{Cause, Event, Failure, Sent, common::connection::stall::StallDetector},
    clock::Clock,
    sync::Mutex,
    task::spawn,
};

mod commands;
mod handshake;
mod manager;
mod probe;
mod scripts;
mod state;
mod timeout;
mod transport;

/// So many locks that are not free are asked for at once. More would gain no time, and each needs
/// memory until it is answered: of thousands that begin to wait together, most wait for their turn
/// with little.
const MAX_CONTENDED_REQUESTS: usize = 512;

/// A connection that passed the handshake. Once broken, it is replaced.
pub(super) struct Connection {
    inner: MultiplexedConnection,
    /// For RESP2, whose pushes need a connection of their own.
    listener: Option<tokio::sync::Mutex<PubSubSink>>,
    subscribed: Mutex<HashMap<String, Arc<OnceCell<bool>>>>,
    pub(super) address: Address,
    pub(super) server: ServerInfo,
    pub(super) grace: Grace,
    /// No more requests are sent. A child of `closed`.
    broken: CancellationToken,
    /// No more replies count.
    closed: CancellationToken,
    /// The server can no longer disconnect because of `CLIENT TRACKING`. A child of `broken`.
    settled: CancellationToken,
    call_timeout: Duration,
    warns_of_polling: bool,
    stalls: Arc<StallDetector>,
    listener_stalls: Arc<StallDetector>,
    pub(super) contended_requests: Semaphore,
    pub(super) acks: AckCounter,
    clock: Clock,
    /// The tasks that end with it: its driver, and its reader of pushes.
    tasks: Vec<DropGuard>,
}

/// Why a request has no answer.
#[derive(Clone, Debug)]
pub(super) enum Fault {
    /// The server refused it.
    Refused(RedisError),
    /// The connection is gone.
    Disconnected(Failure),
    /// It is an acquire, and was not sent, because the server's grace period lasts until then.
    InGrace(Instant),
}

impl Fault {
    /// Whether the server refused it with this code.
    pub(super) fn is(&self, code: &str) -> bool {
        matches!(self, Self::Refused(error) if error.code() == Some(code))
    }

    /// Whether the server refused it before anything was done.
    pub(super) fn did_nothing(&self) -> bool {
        let Self::Refused(error) = self else {
            return false;
        };
        failure::from_error(error, Sent::No).sent() == Sent::No
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self::Disconnected(failure)
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Refused(error) => failure::from_error(&error, Sent::No),
            Fault::Disconnected(failure) => failure,
            Fault::InGrace(_) => Self::in_grace(),
        }
    }
}

impl Connection {
    /// Connects and does the handshake. `before` is the connection that this one replaces.
    pub(super) async fn open(
        config: &Config,
        router: &Arc<Router>,
        before: Option<&ServerInfo>,
    ) -> Result<Self, Failure> {
        match config.protocol {
            Protocol::Resp2 => Self::open_resp2(config, router, before).await,
            Protocol::Resp3 => Self::open_resp3(config, router, before).await,
            Protocol::Best => match Self::open_resp3(config, router, before).await {
                // HELLO is what RESP3 begins with, and old proxies know no HELLO.
                Err(failure) if failure.message().to_uppercase().contains("HELLO") => {
                    Self::open_resp2(config, router, before).await
                }
                result => result,
            },
        }
    }

    async fn open_resp3(
        config: &Config,
        router: &Arc<Router>,
        before: Option<&ServerInfo>,
    ) -> Result<Self, Failure> {
        let closed = CancellationToken::new();
        let ended = closed.clone();
        let pushes = Arc::clone(router);
        let on_push = move |push: PushInfo| match push.kind {
            PushKind::Disconnection => ended.cancel(),
            PushKind::Message => {
                if let [_, message] = &push.data[..] {
                    data(message).into_iter().for_each(|it| pushes.route(it));
                }
            }
            // An invalidation without keys stands for a flush.
            PushKind::Invalidate if push.data == [Value::Nil] => {
                pushes.listeners.tell(Event::Flushed);
            }
            _ => {}
        };
        let raw = RawConnection::open_resp3(config, on_push).await?;
        Self::greet(config, router, before, raw, closed).await
    }

    async fn open_resp2(
        config: &Config,
        router: &Arc<Router>,
        before: Option<&ServerInfo>,
    ) -> Result<Self, Failure> {
        let raw = RawConnection::open(config).await?;
        let mut this = Self::greet(config, router, before, raw, CancellationToken::new()).await?;
        let (sink, stream) = transport::open_pubsub(config, &this.listener_stalls)
            .await?
            .split();
        let stop = CancellationToken::new();
        this.listener = Some(sink.into());
        this.tasks.push(stop.clone().drop_guard());
        spawn(read(stream, Arc::clone(router), this.broken.clone(), stop));
        Ok(this)
    }

    /// Does the handshake.
    async fn greet(
        config: &Config,
        router: &Arc<Router>,
        before: Option<&ServerInfo>,
        mut raw: RawConnection,
        closed: CancellationToken,
    ) -> Result<Self, Failure> {
        let server = handshake::run(&mut raw, config, before, router.recovery.is_some()).await?;
        let broken = closed.child_token();
        Ok(Self {
            grace: Grace::new(config, router, &server),
            inner: raw.inner,
            listener: None,
            subscribed: Mutex::default(),
            address: config.address.clone(),
            server,
            settled: broken.child_token(),
            broken,
            closed,
            call_timeout: config.call_timeout,
            warns_of_polling: !config.acknowledged.covers(&findings::rights(&[])),
            stalls: raw.stalls,
            listener_stalls: Arc::default(),
            contended_requests: Semaphore::new(MAX_CONTENDED_REQUESTS),
            acks: AckCounter::default(),
            clock: config.clock.clone(),
            tasks: vec![raw.driver],
        })
    }

    /// Makes sure that nothing of the connection `before` is executed any more.
    async fn supersede(&self, before: &ServerInfo) -> Result<(), Failure> {
        let mut inner = self.inner.clone();
        self.bounded(handshake::end(&mut inner, before, &self.server))
            .await?
    }

    /// Asks again what the handshake has asked.
    pub(super) async fn missing_commands(&self, config: &Config) -> Result<Missing, Failure> {
        let mut inner = self.inner.clone();
        self.bounded(handshake::ask_missing(&mut inner, config, false))
            .await?
    }

    /// Asks for a push after each flush, if the server can send one. With `OPTIN`, it tracks no key.
    async fn track_flushes(&self, is_wanted: bool) -> Result<(), Fault> {
        let _settled = self.settled.drop_guard_ref();
        if is_wanted && self.listener.is_none() && self.server.missing.allows_tracking() {
            let mut track = redis::cmd("CLIENT");
            if let Err(fault) = self.ask(track.arg(&["TRACKING", "ON", "OPTIN"])).await {
                // A proxy may close the connection just after it has sent the error.
                let _ = self.ask(&redis::cmd("PING")).await;
                return Err(fault);
            }
        }
        Ok(())
    }

    /// Precedes a request that is not retried, because a proxy may disconnect at `CLIENT TRACKING`.
    pub(super) async fn settle(&self) {
        self.settled.cancelled().await;
    }

    pub(super) fn is_broken(&self) -> bool {
        self.broken.is_cancelled()
    }

    /// Ends the connection: what was learned about the server does not hold any more.
    pub(super) fn close(&self) {
        self.closed.cancel();
    }

    /// Gives up a slow connection. Only a release still waits for its reply, because no repeat can
    /// tell whether the lock had been lost.
    pub(super) fn retire(&self) {
        self.broken.cancel();
    }

    /// Ends when the connection does.
    pub(super) async fn end(&self) {
        self.broken.cancelled().await;
    }

    /// See [`StallDetector::time`].
    pub(super) async fn timed<T>(&self, reply: impl Future<Output = T>) -> T {
        self.stalls.time(&self.clock, reply).await
    }

    /// Sends one command and waits for its reply, no longer than the configured limit.
    pub(super) async fn ask(&self, command: &Cmd) -> Result<Value, Fault> {
        self.ask_until(command, &self.broken).await
    }

    async fn ask_until(&self, command: &Cmd, end: &CancellationToken) -> Result<Value, Fault> {
        let mut inner = self.inner.clone();
        // It is large, and would be moved and kept by each of the many futures around it.
        let reply = Box::pin(inner.send_packed_command(command));
        let sent = self.clock.now();
        let reply = self.bounded_by(sent, self.call_timeout, end, reply).await?;
        let reply = reply.and_then(Value::extract_error);
        let reply = reply.inspect(|_| self.grace.hear(sent));
        reply.map_err(|error| self.classify(error))
    }

    pub(super) async fn ask_all(&self, batch: &Pipeline) -> Result<Vec<Value>, Fault> {
        self.ask_within(batch, self.call_timeout).await
    }

    async fn ask_within(&self, batch: &Pipeline, limit: Duration) -> Result<Vec<Value>, Fault> {
        let mut inner = self.inner.clone();
        let replies = inner.send_packed_commands(batch, 0, batch.len());
        let sent = self.clock.now();
        let replies = self.bounded_by(sent, limit, &self.broken, replies).await?;
        let replies = replies.inspect(|_| self.grace.hear(sent));
        replies.map_err(|error| self.classify(error))
    }

    /// Subscribes to `channel` once and waits for the acknowledgement; `false` if the command
    /// is denied or missing, or the server is full.
    pub(super) async fn subscribe(&self, channel: &str) -> Result<bool, Failure> {
        let once = {
            let mut subscribed = self.subscribed.lock();
            Arc::clone(subscribed.entry(channel.into()).or_default())
        };
        match once.get() {
            Some(is_subscribed) => Ok(*is_subscribed),
            // On the heap: each request would carry room for it.
            None => match Box::pin(once.get_or_try_init(|| self.send_subscribe(channel))).await {
                // Redis 8.8 refuses subscriptions while it is full. The next call tries again.
                Err(it) if it.is_caused_by(Cause::OutOfMemory) => Ok(false),
                subscribed => subscribed.copied(),
            },
        }
    }

    async fn send_subscribe(&self, channel: &str) -> Result<bool, Failure> {
        let done = if let Some(listener) = &self.listener {
            let mut listener = listener.lock().await;
            self.bounded(listener.subscribe(channel)).await
        } else {
            let mut inner = self.inner.clone();
            self.bounded(inner.subscribe(channel)).await
        };
        match done
            .map_err(Failure::from)?
            .map_err(|error| self.classify(error))
        {
            Ok(()) => Ok(true),
            Err(Fault::Disconnected(failure)) => Err(failure),
            Err(refusal) => match Failure::from(refusal) {
                failure if failure.is_transient() => Err(failure),
                failure => {
                    if self.warns_of_polling {
                        tracing::warn!(%failure, "no notifications: waiters poll");
                    }
                    Ok(false)
                }
            },
        }
    }

    /// Takes the subscription back. What goes wrong costs a message now and then.
    pub(super) async fn unsubscribe(&self, channel: &str) {
        drop(self.subscribed.lock().remove(channel));
        let _ = if let Some(listener) = &self.listener {
            let mut listener = listener.lock().await;
            self.bounded(listener.unsubscribe(channel)).await
        } else {
            let mut inner = self.inner.clone();
            self.bounded(inner.unsubscribe(channel)).await
        };
    }

    async fn bounded<T>(&self, reply: impl Future<Output = T>) -> Result<T, Fault> {
        self.bounded_by(self.clock.now(), self.call_timeout, &self.broken, reply)
            .await
    }

    /// Waits for `limit` from `sent`, and not at all once `ended` is cancelled. A timeout leaves the
    /// connection open: the server may be slow, and renewals wait longer.
    async fn bounded_by<T>(
        &self,
        sent: Instant,
        limit: Duration,
        ended: &CancellationToken,
        reply: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let end = sent.after(limit);
        tokio::select! {
            biased;
            reply = reply => Ok(reply),
            () = ended.cancelled() => {
                Err(Fault::Disconnected(Failure::no_answer("the connection was lost")))
            }
            () = self.clock.sleep_until(end) => {
                let message = format!("no response within {limit:?}");
                Err(Fault::Disconnected(Failure::no_answer(message)))
            }
        }
    }

    /// Tells a refusal from a broken connection, and gives up a connection that is no use.
    fn classify(&self, error: RedisError) -> Fault {
        if failure::ends_connection(&error) {
            self.close();
        }
        if error.code().is_some() {
            Fault::Refused(error)
        } else {
            Fault::Disconnected(failure::from_error(&error, Sent::Maybe))
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("server", &self.server)
            .field("broken", &self.is_broken())
            .finish_non_exhaustive()
    }
}

/// Passes on pushes until either connection ends.
async fn read(
    stream: PubSubStream,
    router: Arc<Router>,
    broken: CancellationToken,
    stop: CancellationToken,
) {
    let mut stream = pin!(stream);
    // Also on a panic: a connection that gets no pushes is to be replaced.
    let _broken = broken.drop_guard();
    loop {
        let message = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            message = poll_fn(|cx| stream.as_mut().poll_next(cx)) => message,
        };
        let Some(message) = message else { break };
        router.route(message.get_payload_bytes());
    }
}
