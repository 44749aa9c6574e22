//! Keeps a connection to one server: a task reconnects when it breaks or stalls.
//!
//! While the client is idle, the task neither reconnects nor polls the Sentinels.

use std::{sync::Arc, time::Duration};

use leasehold_core::backoff::Backoff;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    Connection,
    handshake::{self, ServerInfo},
    state::{SharedState, State},
};
use crate::{
    backend::{
        CallContext, Cause, Event, Failure, Sent,
        common::clients::activity::Activity,
        hedge,
        redis::{config::Config, push::Router, sentinel::Watch},
    },
    clock::Clock,
    error::ErrorKind,
};

/// The first pause between two attempts to connect.
const BACKOFF_BASE: Duration = Duration::from_millis(20);
/// The longest pause. A connection that lives this long was a good one.
const BACKOFF_CAP: Duration = Duration::from_secs(1);

/// After so many connections in a row have ended at `CLIENT TRACKING`, the client stops sending it.
const TRACKING_ATTEMPTS: u32 = 2;

/// A connection to one server for the life of a client.
#[derive(Debug)]
pub(in crate::backend::redis) struct ConnectionManager {
    shared: Arc<SharedState>,
    call_timeout: Duration,
    clock: Clock,
    activity: Activity,
    router: Arc<Router>,
    pub(in crate::backend::redis) sentinels: Option<Arc<Watch>>,
    /// Ends the task that reconnects.
    _stop: DropGuard,
}

impl ConnectionManager {
    /// Connects for the first time, so that a wrong address or password is found at once.
    pub(in crate::backend::redis) async fn open(
        config: Config,
        router: Arc<Router>,
    ) -> Result<Self, Failure> {
        let reconnector = Reconnector::new(config, router);
        let connection = Arc::new(reconnector.connect(None).await?);
        Ok(Self::spawn(reconnector, Some(connection)))
    }

    /// Begins to connect, and goes on until it succeeds.
    pub(in crate::backend::redis) fn start(config: Config, router: Arc<Router>) -> Self {
        Self::spawn(Reconnector::new(config, router), None)
    }

    fn spawn(reconnector: Reconnector, connection: Option<Arc<Connection>>) -> Self {
        if let Some(connection) = &connection {
            reconnector.shared.set(State::Up(Arc::clone(connection)));
        }
        let stop = CancellationToken::new();
        let this = Self {
            shared: Arc::clone(&reconnector.shared),
            call_timeout: reconnector.config.call_timeout,
            clock: reconnector.config.clock.clone(),
            activity: reconnector.config.activity.clone(),
            router: Arc::clone(&reconnector.router),
            sentinels: reconnector.sentinels.clone(),
            _stop: stop.clone().drop_guard(),
        };
        crate::task::spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = reconnector.run(connection) => {}
            }
        });
        this
    }

    /// Where pushes go.
    pub(in crate::backend::redis) fn router(&self) -> Arc<Router> {
        Arc::clone(&self.router)
    }

    /// The connection, if there is one at this moment.
    pub(in crate::backend::redis) fn current(&self) -> Option<Arc<Connection>> {
        match self.shared.state() {
            State::Up(connection) if !connection.is_broken() => Some(connection),
            _ => None,
        }
    }

    /// The connection, when there is one. During a reconnect this waits for one more
    /// attempt and then says why there is none.
    pub(in crate::backend::redis) async fn connection(
        &self,
        cx: &CallContext,
    ) -> Result<Arc<Connection>, Failure> {
        match self.current() {
            Some(connection) => Ok(connection),
            // On the heap: each request would carry room for it.
            None => Box::pin(self.reconnected(cx)).await,
        }
    }

    async fn reconnected(&self, cx: &CallContext) -> Result<Arc<Connection>, Failure> {
        let mut seen = None;
        let calls = self.activity.clients().calls();
        let mut limit = cx.timeout(self.call_timeout);
        if let (Some(send_by), State::Down(..)) = (cx.send_by(), self.shared.state()) {
            limit = limit.min(send_by - self.clock.now());
        }
        let found = self.clock.within(limit, async {
            loop {
                let change = self.shared.change();
                match self.shared.state() {
                    State::Up(connection) if !connection.is_broken() => return Ok(connection),
                    State::Up(_) | State::Connecting => {}
                    State::Down(attempts, cause) => {
                        if *seen.get_or_insert(attempts) != attempts {
                            return Err(unsent(&cause));
                        }
                    }
                    State::Refused(before, cause) if before >= calls => return Err(unsent(&cause)),
                    State::Refused(..) => self.shared.called.notify_one(),
                    State::Ended => return Err(Failure::unavailable("the client was shut down")),
                }
                change.await;
            }
        });
        found.await.unwrap_or_else(|| {
            let message = format!("still connecting after {limit:?}");
            Err(match self.shared.state() {
                State::Down(_, cause) | State::Refused(_, cause) => unsent(&cause),
                _ => Failure::unavailable(message),
            })
        })
    }
}

/// The cause why there is no connection, as the failure of a request that was never sent.
fn unsent(cause: &Failure) -> Failure {
    let kind = if cause.is_transient() {
        ErrorKind::Unavailable
    } else {
        cause.kind()
    };
    let failure = Failure::new(kind, Sent::No, cause.message()).with_cause(cause.known_cause());
    match cause.hint() {
        Some(hint) => failure.with_hint(hint),
        None => failure,
    }
}

/// Replaces a connection that is broken, or does not lead to the primary any more.
struct Reconnector {
    config: Config,
    /// Who knows where the server is, where it is not always the same.
    sentinels: Option<Arc<Watch>>,
    router: Arc<Router>,
    shared: Arc<SharedState>,
}

impl Reconnector {
    fn new(config: Config, router: Arc<Router>) -> Self {
        Self {
            sentinels: Watch::new(&config, &router).map(Arc::new),
            config,
            router,
            shared: Arc::new(SharedState::new(State::Connecting)),
        }
    }

    async fn run(self, first: Option<Arc<Connection>>) {
        let clock = self.config.clock.clone();
        let mut backoff = Backoff::new(BACKOFF_BASE, BACKOFF_CAP);
        let mut connection = match first {
            Some(connection) => connection,
            None => {
                let connection = self.replace(None, None, &mut backoff).await;
                self.shared.set(State::Up(Arc::clone(&connection)));
                connection
            }
        };
        // One node's flush does not end a Redlock lease.
        let may_track = !self.router.is_for_node();
        let mut disconnects = 0;
        let mut is_on_trial = false;
        loop {
            let begun = clock.now();
            let track = async {
                let is_wanted = may_track && disconnects < TRACKING_ATTEMPTS;
                let tracked = connection.track_flushes(is_wanted).await;
                // For an idle client, `follow` does that once the Sentinels have confirmed it.
                let is_withheld = self.sentinels.is_some() && self.config.activity.is_idle();
                if is_on_trial && !is_withheld && !connection.is_broken() {
                    self.publish(&connection);
                }
                tracked
            };
            let (tracked, successor) = tokio::join!(biased; track, self.end(&connection));
            // A proxy may close the connection at that command, with or without an error.
            let was_filtered =
                tracked.is_err() && clock.now() < begun.after(self.config.call_timeout);
            if was_filtered {
                tracing::debug!(server = %self.config, "disconnected at CLIENT TRACKING");
                disconnects += 1;
            } else if is_on_trial {
                disconnects = 0;
            }
            // Calls retry only once, so they must not get a second connection that a proxy closes.
            is_on_trial = was_filtered && disconnects < TRACKING_ATTEMPTS;
            let was_lost = !was_filtered
                && matches!(self.shared.state(), State::Up(_))
                && !self.config.activity.is_idle();
            if was_lost {
                tracing::warn!(server = %self.config, "lost the connection");
            }
            self.shared.set(State::Connecting);
            // A server that takes connections and drops them is not to be stormed either.
            if clock.now() < begun.after(BACKOFF_CAP) {
                self.pause(&mut backoff).await;
            } else {
                backoff.reset();
            }
            connection = self
                .replace(Some(connection), successor, &mut backoff)
                .await;
            if was_lost {
                tracing::info!(server = %self.config, "reconnected");
            }
            if !is_on_trial {
                self.publish(&connection);
            }
        }
    }

    /// Gives requests the `connection` that replaces another.
    fn publish(&self, connection: &Arc<Connection>) {
        self.shared.set(State::Up(Arc::clone(connection)));
        self.router.listeners.tell(Event::Reconnected);
    }

    /// Tries until it succeeds, less and less often.
    async fn replace(
        &self,
        broken: Option<Arc<Connection>>,
        mut successor: Option<Connection>,
        backoff: &mut Backoff,
    ) -> Arc<Connection> {
        let before = broken.as_ref().map(|connection| connection.server.clone());
        // Its socket is closed once the last call on it has noticed.
        drop(broken);
        let mut attempts = 0;
        loop {
            if successor.is_none() && self.config.activity.is_idle() {
                self.shared.set(State::Connecting);
                self.rest().await;
                backoff.reset();
            }
            let calls = self.config.activity.clients().calls();
            let opened = async {
                let connection = match successor.take() {
                    Some(connection) => connection,
                    None => Box::pin(self.connect(before.as_ref())).await?,
                };
                if let Some(before) = &before {
                    connection.supersede(before).await?;
                }
                self.resubscribe(&connection).await.map(|()| connection)
            };
            match opened.await {
                Ok(connection) => return Arc::new(connection),
                Err(failure) => {
                    self.back_off(failure, (&mut attempts, calls), backoff)
                        .await
                }
            }
        }
    }

    /// Reports the failure of an attempt that began after so many `calls`, and waits for the next.
    async fn back_off(
        &self,
        failure: Failure,
        (attempts, calls): (&mut u64, u64),
        backoff: &mut Backoff,
    ) {
        *attempts += 1;
        tracing::debug!(%failure, attempts, "no connection");
        self.shared.set(match failure.is_transient() {
            true => State::Down(*attempts, failure),
            false => State::Refused(calls, failure),
        });
        let called = async {
            let clock = &self.config.clock;
            clock.sleep_until(clock.now().after(BACKOFF_BASE)).await;
            self.shared.called.notified().await;
        };
        tokio::select! { biased; () = self.pause(backoff) => {} () = called => {} }
    }

    /// Waits for the next call.
    async fn rest(&self) {
        let close = async {
            if let Some(sentinels) = &self.sentinels {
                sentinels.disconnect().await;
            }
        };
        self.config.activity.rest(close).await;
    }

    /// Returns when the Sentinels name another primary. They are not polled for an idle client, so
    /// its connection is withheld until they have confirmed it again.
    async fn follow(&self, sentinels: &Watch, connection: &Arc<Connection>) {
        let activity = &self.config.activity;
        loop {
            tokio::select! { biased;
                () = sentinels.moved_from(&connection.address) => return,
                () = activity.until_idle() => {}
            }
            let mut attempts = 0;
            let mut backoff = Backoff::new(BACKOFF_BASE, BACKOFF_CAP);
            loop {
                if attempts == 0 || activity.is_idle() {
                    self.shared.set(State::Connecting);
                    self.rest().await;
                }
                let calls = activity.clients().calls();
                let confirmed = match sentinels.primary().await {
                    Ok(primary) if primary != connection.address => return,
                    Ok(_) => self.resubscribe(connection).await,
                    Err(failure) => Err(failure),
                };
                let Err(failure) = confirmed else { break };
                self.back_off(failure, (&mut attempts, calls), &mut backoff)
                    .await;
            }
            self.shared.set(State::Up(Arc::clone(connection)));
        }
    }

    /// Connects to the server where it is now, all within the configured limit.
    async fn connect(&self, before: Option<&ServerInfo>) -> Result<Connection, Failure> {
        let limit = self.config.connect_timeout;
        let opened = self.config.clock.within(limit, async {
            let found = match &self.sentinels {
                Some(sentinels) => Some(self.config.at(sentinels.primary().await?)),
                None => None,
            };
            let config = found.as_ref().unwrap_or(&self.config);
            let open = || Box::pin(Connection::open(config, &self.router, before));
            match hedge::backed_up(&config.clock, Duration::ZERO, open(), open).await {
                // Once a connection has worked, a closed one is an outage.
                Err(failure)
                    if before.is_none() && failure.is_caused_by(Cause::ConnectionClosed) =>
                {
                    Err(handshake::find_filter(config).await.unwrap_or(failure))
                }
                opened => opened,
            }
        });
        opened.await.unwrap_or_else(|| {
            Err(Failure::unavailable(format!(
                "no connection within {limit:?}"
            )))
        })
    }

    /// Waits until the connection has ended. Ends it at the idle timeout, when another server is the
    /// primary, or when a new connection overtakes it, which is then returned.
    async fn end(&self, connection: &Arc<Connection>) -> Option<Connection> {
        let moved = async {
            match &self.sentinels {
                Some(sentinels) => self.follow(sentinels, connection).await,
                None => std::future::pending().await,
            }
        };
        let clock = &self.config.clock;
        let activity = &self.config.activity;
        let expired = async {
            while !self.shared.withdraw_if(|| activity.is_expired()) {
                activity.until_expired().await;
            }
        };
        let probe = || async {
            activity.until_active().await;
            self.connect(Some(&connection.server)).await.ok()
        };
        let successor = tokio::select! { biased;
            () = connection.end() => None,
            () = moved => None,
            () = connection.probe(&self.config, &self.router) => None,
            () = expired => None,
            new = connection.stalls.overtaken(clock, probe) => Some(new),
            new = connection.listener_stalls.overtaken(clock, probe) => Some(new),
        };
        // A former primary's reply must not count.
        let run = connection.server.run.as_ref();
        match successor.as_ref().and_then(|it| it.server.run.as_ref()) {
            Some(same) if Some(same) == run => connection.retire(),
            _ => connection.close(),
        }
        successor
    }

    async fn pause(&self, backoff: &mut Backoff) {
        let clock = &self.config.clock;
        let pause = backoff.next(self.config.random.bits());
        match &self.sentinels {
            Some(sentinels) => drop(clock.within(pause, sentinels.event()).await),
            None => clock.sleep_until(clock.now().after(pause)).await,
        }
    }

    /// Pushes must arrive again before anybody re-checks.
    async fn resubscribe(&self, connection: &Connection) -> Result<(), Failure> {
        for channel in self.router.channels() {
            connection.subscribe(&channel).await?;
        }
        Ok(())
    }
}

impl Drop for Reconnector {
    fn drop(&mut self) {
        self.shared.set(if std::thread::panicking() {
            State::Refused(u64::MAX, Failure::panicked())
        } else {
            State::Ended
        });
    }
}
