//! One connection to the server, from its handshake to its end.

use std::{
    borrow::Borrow,
    collections::HashMap,
    fmt,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_core::Stream;
use redis::{
    Cmd, Pipeline, ProtocolVersion, PushInfo, PushKind, RedisError, Value,
    aio::{MultiplexedConnection, PubSubSink, PubSubStream, SendError},
};
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    config::{Config, Protocol},
    copies::Copies,
    dial, failure,
    handshake::{self, Identity},
    open::{client, first_failure, unlimited},
    push::Router,
    reply::data,
    script::Call,
    silence::Silence,
    topology::Address,
};
use crate::{
    backend::{Failure, Sent},
    clock::Clock,
    error::ErrorKind,
};

/// So many locks that are not free are asked for at once. More would gain no time, and each needs
/// memory until it is answered: of thousands that begin to wait together, most wait for their turn
/// with little.
const TURNS: usize = 512;

/// A connection that passed the handshake. It does not mend itself: once broken, it is replaced.
pub(super) struct Link {
    connection: MultiplexedConnection,
    /// For RESP2, whose pushes need a connection of their own.
    listener: Option<tokio::sync::Mutex<PubSubSink>>,
    subscribed: Mutex<HashMap<String, Arc<OnceCell<bool>>>>,
    pub(super) address: Address,
    pub(super) identity: Identity,
    broken: CancellationToken,
    call_timeout: Duration,
    silence: Silence,
    pub(super) turns: Semaphore,
    pub(super) copies: Copies,
    clock: Clock,
    /// What ends with the link: its reader of pushes, and a connection that was dialed.
    tasks: Vec<DropGuard>,
}

/// Why a request has no answer.
#[derive(Clone, Debug)]
pub(super) enum Fault {
    /// The server refused it.
    Refused(RedisError),
    /// The connection is gone.
    Gone(Failure),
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
        Self::Gone(failure)
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Refused(error) => failure::from_error(&error, Sent::No),
            Fault::Gone(failure) => failure,
        }
    }
}

impl Link {
    /// Connects and greets. `before` is the connection that this one replaces.
    pub(super) async fn open(
        config: &Config,
        router: &Arc<Router>,
        before: Option<&Identity>,
    ) -> Result<Self, Failure> {
        match config.protocol {
            Protocol::Resp2 => Self::open_resp2(config, router, before).await,
            Protocol::Resp3 => Self::open_resp3(config, router, before).await,
            Protocol::Best => match Self::open_resp3(config, router, before).await {
                // HELLO is what RESP3 begins with, and old proxies know no HELLO.
                Err(failure) if failure.message().contains("HELLO") => {
                    Self::open_resp2(config, router, before).await
                }
                result => result,
            },
        }
    }

    async fn open_resp3(
        config: &Config,
        router: &Arc<Router>,
        before: Option<&Identity>,
    ) -> Result<Self, Failure> {
        let broken = CancellationToken::new();
        let (ended, router) = (broken.clone(), Arc::clone(router));
        let pushes = move |push: PushInfo| {
            match push.kind {
                PushKind::Disconnection => ended.cancel(),
                PushKind::Message => {
                    if let [_, message] = &push.data[..] {
                        data(message).into_iter().for_each(|it| router.route(it));
                    }
                }
                _ => {}
            }
            Ok::<(), SendError>(())
        };
        let settings = unlimited().set_push_sender(pushes);
        let client = client(config, ProtocolVersion::RESP3)?;
        let (mut connection, guard) = dial::open(&client, config.dialer.as_ref(), settings)
            .await
            .map_err(|error| first_failure(config, &error))?;
        let identity = handshake::greet(&mut connection, config, before).await?;
        let mut link = Self::new(config, connection, identity, broken);
        link.tasks.extend(guard);
        Ok(link)
    }

    async fn open_resp2(
        config: &Config,
        router: &Arc<Router>,
        before: Option<&Identity>,
    ) -> Result<Self, Failure> {
        let client = client(config, ProtocolVersion::RESP2)?;
        let (mut connection, guard) = dial::open(&client, config.dialer.as_ref(), unlimited())
            .await
            .map_err(|error| first_failure(config, &error))?;
        let identity = handshake::greet(&mut connection, config, before).await?;
        let listener = dial::listen(&client, config.dialer.as_ref()).await;
        let (sink, stream) = listener
            .map_err(|error| first_failure(config, &error))?
            .split();
        let mut link = Self::new(config, connection, identity, CancellationToken::new());
        let stop = CancellationToken::new();
        link.listener = Some(sink.into());
        link.tasks.extend(guard);
        link.tasks.push(stop.clone().drop_guard());
        tokio::spawn(read(stream, Arc::clone(router), link.broken.clone(), stop));
        Ok(link)
    }

    fn new(
        config: &Config,
        connection: MultiplexedConnection,
        identity: Identity,
        broken: CancellationToken,
    ) -> Self {
        Self {
            connection,
            listener: None,
            subscribed: Mutex::default(),
            address: config.address.clone(),
            identity,
            broken,
            call_timeout: config.call_timeout,
            silence: Silence::default(),
            turns: Semaphore::new(TURNS),
            copies: Copies::default(),
            clock: config.clock.clone(),
            tasks: Vec::new(),
        }
    }

    pub(super) fn is_broken(&self) -> bool {
        self.broken.is_cancelled()
    }

    /// Ends the connection: what was learned about the server does not hold any more.
    pub(super) fn give_up(&self) {
        self.broken.cancel();
    }

    /// Ends when the connection does.
    pub(super) async fn end(&self) {
        self.broken.cancelled().await;
    }

    /// Runs a script, by its hash if the server knows it.
    pub(super) async fn run(&self, call: &Call) -> Result<Value, Fault> {
        match self.ask(&call.command).await {
            // Nothing ran, so sending it again is safe.
            Err(fault) if fault.is("NOSCRIPT") => self.ask(&call.by_text()).await,
            answer => answer,
        }
    }

    /// Runs scripts in one go; one result for each. After `limit` without any answer the connection
    /// is given up.
    pub(super) async fn run_all<C: Borrow<Call> + Sync>(
        &self,
        calls: &[C],
        limit: Duration,
    ) -> Vec<Result<Value, Fault>> {
        let mut batch = Pipeline::new();
        for call in calls {
            batch.add_command(call.borrow().command.clone());
        }
        // Even a good server is silent for so long now and then.
        const SHORTEST: Duration = Duration::from_millis(300);
        let mut replies = match self.ask_within(&batch, limit.max(SHORTEST)).await {
            Ok(replies) => replies.into_iter(),
            Err(fault) => return vec![Err(fault); batch.len()],
        };
        let mut answers = Vec::with_capacity(batch.len());
        for call in calls {
            let reply = replies.next().unwrap_or(Value::Nil);
            answers.push(
                match reply.extract_error().map_err(|error| self.judge(error)) {
                    Err(fault) if fault.is("NOSCRIPT") => self.ask(&call.borrow().by_text()).await,
                    answer => answer,
                },
            );
        }
        answers
    }

    /// Runs a script at a member of a cluster that is about to get its slot.
    pub(super) async fn run_asking(&self, call: &Call) -> Result<Value, Fault> {
        let mut both = Pipeline::new();
        // By its text: the two go together, and cannot be followed by another try.
        both.cmd("ASKING").add_command(call.by_text());
        let reply = self.ask_all(&both).await?.pop().unwrap_or(Value::Nil);
        reply.extract_error().map_err(|error| self.judge(error))
    }

    /// Sends one command and waits for its reply, no longer than the configured limit.
    pub(super) async fn ask(&self, command: &Cmd) -> Result<Value, Fault> {
        let mut connection = self.connection.clone();
        // It is large, and would be moved and kept by each of the many futures around it.
        let reply = Box::pin(connection.send_packed_command(command));
        let reply = self.bounded(reply).await?;
        let reply = reply.and_then(Value::extract_error);
        reply.map_err(|error| self.judge(error))
    }

    pub(super) async fn ask_all(&self, batch: &Pipeline) -> Result<Vec<Value>, Fault> {
        self.ask_within(batch, self.call_timeout).await
    }

    async fn ask_within(&self, batch: &Pipeline, limit: Duration) -> Result<Vec<Value>, Fault> {
        let mut connection = self.connection.clone();
        let replies = connection.send_packed_commands(batch, 0, batch.len());
        let replies = self.bounded_by(limit, replies).await?;
        replies.map_err(|error| self.judge(error))
    }

    /// Subscribes to `channel` once and waits for the acknowledgement; `false` if the user may
    /// not.
    pub(super) async fn subscribe(&self, channel: &str) -> Result<bool, Failure> {
        let once = {
            let mut subscribed = self
                .subscribed
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            Arc::clone(subscribed.entry(channel.into()).or_default())
        };
        match once.get() {
            Some(heard) => Ok(*heard),
            // On the heap: each request would carry room for it.
            None => Box::pin(once.get_or_try_init(|| self.begin_to_hear(channel)))
                .await
                .copied(),
        }
    }

    async fn begin_to_hear(&self, channel: &str) -> Result<bool, Failure> {
        let done = if let Some(listener) = &self.listener {
            let mut listener = listener.lock().await;
            self.bounded(listener.subscribe(channel)).await
        } else {
            let mut connection = self.connection.clone();
            self.bounded(connection.subscribe(channel)).await
        };
        match done
            .map_err(Failure::from)?
            .map_err(|error| self.judge(error))
        {
            Ok(()) => Ok(true),
            Err(fault) => match Failure::from(fault) {
                failure if failure.kind() == ErrorKind::Denied => {
                    tracing::warn!(%failure, "no notifications: waiters poll every 100 ms");
                    Ok(false)
                }
                failure => Err(failure),
            },
        }
    }

    /// Takes the subscription back. What goes wrong costs a message now and then.
    pub(super) async fn unsubscribe(&self, channel: &str) {
        let lock = || self.subscribed.lock();
        drop(
            lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(channel),
        );
        let _ = if let Some(listener) = &self.listener {
            let mut listener = listener.lock().await;
            self.bounded(listener.unsubscribe(channel)).await
        } else {
            let mut connection = self.connection.clone();
            self.bounded(connection.unsubscribe(channel)).await
        };
    }

    async fn bounded<T>(&self, reply: impl Future<Output = T>) -> Result<T, Fault> {
        self.bounded_by(self.call_timeout, reply).await
    }

    /// Waits until the other end has been silent for the limit, and not at all once the connection
    /// is broken.
    async fn bounded_by<T>(
        &self,
        limit: Duration,
        reply: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let limit = limit.min(self.call_timeout);
        let end = self.silence.asked(self.clock.now(), limit);
        tokio::select! {
            biased;
            reply = reply => {
                self.silence.answered();
                Ok(reply)
            }
            () = self.broken.cancelled() => {
                Err(Fault::Gone(Failure::no_answer("the connection was lost")))
            }
            () = self.clock.sleep_until(end) => {
                self.broken.cancel();
                let message = format!("no response within {limit:?}");
                Err(Fault::Gone(Failure::no_answer(message)))
            }
        }
    }

    /// Tells a refusal from a broken connection, and gives up a connection that is no use.
    fn judge(&self, error: RedisError) -> Fault {
        if failure::ends_connection(&error) {
            self.broken.cancel();
        }
        if error.code().is_some() {
            Fault::Refused(error)
        } else {
            Fault::Gone(failure::from_error(&error, Sent::Maybe))
        }
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link")
            .field("identity", &self.identity)
            .field("broken", &self.is_broken())
            .finish_non_exhaustive()
    }
}

/// Passes on pushes until the connection or the link ends.
async fn read(
    stream: PubSubStream,
    router: Arc<Router>,
    broken: CancellationToken,
    stop: CancellationToken,
) {
    let mut stream = pin!(stream);
    // Also on a panic: a link that gets no pushes is to be replaced.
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
