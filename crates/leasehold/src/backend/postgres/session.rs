//! The one connection: it carries all statements and hears all notifications.
//!
//! Statements that come while others are under way are sent together, as one transaction: so a
//! thousand renewals cost one commit. A pooler may give each transaction another connection; only
//! notifications and prepared statements are lost then.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use leasehold_core::Instant;
use tokio::sync::mpsc;
use tokio_postgres::Notification;

use super::{
    config::Config,
    connection::{Connection, hosts},
    executor::{Executor, Lost, Statement, Work},
    hints::Hints,
    notify_probe::NotifyProbe,
    sequence::Bounds,
    takeover::{self, Inbox},
    writers::Writers,
};
use crate::{
    backend::{
        Cause, ClientId, Demand, Failure,
        common::clients::wire::is_grant,
        hedge,
        latency::Latency,
        register::{Listener, catch_panic},
    },
    task::spawn,
};

/// How many statements go into one transaction.
const MOST: usize = 1000;

/// How often the sequence is read and advanced, which renewals do not do. An idle client does it
/// before its next statement instead.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// After so long without a transaction, a client that holds a lock asks which server answers. A
/// pooler hides a failover, and a dead server does not close its connections.
const PING: Duration = Duration::from_secs(1);

/// How long after a slow reply its callers get to add their next statements to the waiting batch.
/// Otherwise a repeat that has queued up meanwhile would cost its original a whole round trip.
const LINGER: Duration = Duration::from_millis(10);

/// Between attempts to connect.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum Order {
    Execute(Statement),
    Listen(ClientId, Listener),
}

/// One exchange with the server.
enum Query<'a> {
    Batch(&'a mut Work),
    Listen,
    Unlisten,
    Heartbeat,
    Ping,
    Writers,
}

/// The task of a connection.
pub(super) struct Session {
    config: Arc<Config>,
    /// Tells this session's backends from those of others.
    id: u64,
    inbox: Inbox,
    listeners: BTreeMap<String, Listener>,
    connection: Option<Box<Connection>>,
    /// Which of the servers it goes to.
    server: usize,
    /// A server, and a connection to it that takes over from a silent one.
    replacement: Option<(usize, Connection)>,
    latency: Latency,
    notify_probe: NotifyProbe,
    hints: Arc<Hints>,
    writers: Writers,
    /// The server wakes a listening backend for every notification in its database.
    is_listening: bool,
    executor: Executor,
    last_heartbeat: Instant,
    /// A heartbeat was due while the client was idle.
    owes_heartbeat: bool,
    next_ping: Instant,
}

/// Where `client` is told of what concerns it.
pub(super) fn channel(client: &ClientId) -> String {
    format!("leasehold_{client}")
}

impl Session {
    /// Connects, and makes the table if it is missing.
    pub(super) async fn open(
        config: Arc<Config>,
        orders: mpsc::UnboundedReceiver<Order>,
    ) -> Result<Self, Failure> {
        let mut session = Self {
            last_heartbeat: config.clock.now(),
            owes_heartbeat: false,
            next_ping: config.clock.now().after(PING),
            id: config.random.bits(),
            executor: Executor::new(Arc::clone(&config)),
            config,
            inbox: Inbox::new(orders),
            replacement: None,
            latency: Latency::default(),
            listeners: BTreeMap::new(),
            connection: None,
            server: 0,
            notify_probe: NotifyProbe::Sure,
            hints: Arc::default(),
            writers: Writers::default(),
            is_listening: false,
        };
        session.connection = Some(catch_panic(session.connect()).await??);
        Ok(session)
    }

    /// The first connection, which settles an implied schema for the life of the client.
    async fn connect(&mut self) -> Result<Box<Connection>, Failure> {
        let (server, mut connection) = hosts::dial(&self.config, self.id).await?;
        let mut started = self.executor.start(&mut connection).await;
        if let (Err(failure), Some(other)) = (&started, self.config.other_schema())
            && failure.is_caused_by(Cause::TableElsewhere)
        {
            Arc::make_mut(&mut self.config).schema = other.into();
            self.executor = Executor::new(self.config());
            started = self.executor.start(&mut connection).await;
        }
        self.adopt(server, connection, started?).await
    }

    pub(super) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config)
    }

    pub(super) fn bounds(&self) -> Arc<Bounds> {
        self.executor.bounds()
    }

    pub(super) fn hints(&self) -> Arc<Hints> {
        Arc::clone(&self.hints)
    }

    /// Runs until nobody can give orders any more.
    pub(super) async fn run(mut self) {
        let clock = self.config.clock.clone();
        let mut pause = Duration::ZERO;
        let activity = self.config.activity.clone();
        while !self.inbox.is_closed() {
            let Some(mut connection) = self.connection.take() else {
                pause = self.try_to_connect(pause).await;
                continue;
            };
            let is_probing = matches!(self.notify_probe, NotifyProbe::Probing(_));
            let incarnation = self.executor.incarnation();
            let next_ping = self.next_ping;
            let ping_due = async {
                clock.sleep_until(next_ping).await;
                activity.until_active().await;
            };
            let mut work = Work::default();
            let outcome = tokio::select! { biased;
                () = self.writers.until_due(&clock) => self.list_writers(&mut connection).await,
                order = self.inbox.next() => match order {
                    Some(order) if self.owes_heartbeat => {
                        self.inbox.waiting.push_front(order);
                        self.heartbeat(&mut connection).await
                    }
                    Some(order) => self.carry_out(order, &mut work, &mut connection).await,
                    None => return,
                },
                heard = catch_panic(connection.notification()) => match heard {
                    Ok(Some(heard)) => {
                        self.notify_probe = NotifyProbe::Sure;
                        self.hand_on(&heard);
                        Ok(())
                    }
                    _ => Err(Lost),
                },
                () = self.notify_probe.until_due(&clock), if !self.listeners.is_empty() => {
                    if connection.has_deferred() {
                        self.supervise(Query::Listen, &mut connection).await
                    } else {
                        self.advance_notify_probe();
                        Ok(())
                    }
                }
                () = clock.sleep_until(self.last_heartbeat.after(HEARTBEAT)),
                    if !self.owes_heartbeat => {
                    self.owes_heartbeat = activity.is_idle();
                    match self.owes_heartbeat {
                        true => Ok(()),
                        false => self.heartbeat(&mut connection).await,
                    }
                }
                () = ping_due => self.ping(&mut connection).await,
                () = activity.until_expired() => Err(Lost),
                () = activity.until_idle(), if self.is_listening && !is_probing => {
                    self.supervise(Query::Unlisten, &mut connection).await
                }
            };
            // First, so that no waiter believes a grant of the former server.
            if outcome.is_ok() && self.executor.incarnation() != incarnation {
                self.writers = Writers::default();
                self.listeners.values().for_each(Listener::reconnected);
            }
            self.hear_buffered(&mut connection);
            if outcome.is_ok() {
                self.connection = Some(connection);
                continue;
            }
            self.abandon(connection, work);
        }
    }

    /// Hears what came beside the answers, which a client that gives orders all the time needs too.
    fn hear_buffered(&mut self, connection: &mut Connection) {
        while let Some(heard) = connection.buffered() {
            self.notify_probe.heard_by_chance();
            self.hand_on(&heard);
        }
    }

    /// Leaves the statements that may have had an effect on `connection`, and queues the others again.
    fn abandon(&mut self, connection: Box<Connection>, mut work: Work) {
        spawn(takeover::drain(connection, work.take_in_doubt()));
        for statement in work.batches.into_iter().flatten().rev() {
            self.inbox.waiting.push_front(Order::Execute(statement));
        }
    }

    /// Makes one attempt after `pause`, once the client needs a connection. Returns the next pause.
    async fn try_to_connect(&mut self, pause: Duration) -> Duration {
        let clock = &self.config.clock;
        clock.sleep_until(clock.now().after(pause)).await;
        tokio::select! { biased;
            () = self.config.activity.until_active() => {}
            () = self.inbox.until_statement() => {}
        }
        if !self.inbox.is_closed() {
            match catch_panic(self.reconnect()).await.unwrap_or_else(Err) {
                Ok(connection) => self.connection = Some(connection),
                Err(failure) => self.inbox.refuse(&failure, |_| true),
            }
        }
        match self.connection {
            Some(_) => Duration::ZERO,
            None => (pause * 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE),
        }
    }

    async fn heartbeat(&mut self, connection: &mut Connection) -> Result<(), Lost> {
        (self.last_heartbeat, self.owes_heartbeat) = (self.config.clock.now(), false);
        self.supervise(Query::Heartbeat, connection).await
    }

    async fn list_writers(&mut self, connection: &mut Connection) -> Result<(), Lost> {
        self.supervise(Query::Writers, connection).await
    }

    async fn ping(&mut self, connection: &mut Connection) -> Result<(), Lost> {
        if self.config.activity.clients().stake() == Demand::Holding {
            self.supervise(Query::Ping, connection).await?;
        }
        self.next_ping = self.config.clock.now().after(PING);
        Ok(())
    }

    /// Runs `query` until it ends, or until another connection is ready to take over.
    async fn supervise(
        &mut self,
        query: Query<'_>,
        connection: &mut Connection,
    ) -> Result<(), Lost> {
        let config = &*self.config;
        let sent = self.config.clock.now();
        self.is_listening = !matches!(query, Query::Unlisten) && !self.listeners.is_empty();
        let reply = async {
            let done = match query {
                Query::Batch(work) => return self.executor.step(work, connection).await,
                Query::Listen => catch_panic(connection.send_deferred()).await,
                Query::Unlisten => {
                    let channels = Vec::from_iter(self.listeners.keys().cloned());
                    catch_panic(connection.pause_listening(&channels)).await
                }
                Query::Heartbeat => catch_panic(self.executor.heartbeat(connection)).await,
                Query::Ping => catch_panic(self.executor.ping(connection)).await,
                Query::Writers => catch_panic(self.writers.list(connection, config)).await,
            };
            matches!(done, Ok(Ok(()))).then_some(()).ok_or(Lost)
        };
        let overdue = sent.after(self.latency.overdue().min(config.call_timeout));
        let replacement = async {
            config.clock.sleep_until(overdue).await;
            catch_panic(takeover::replacement(
                config,
                self.id,
                sent,
                &mut self.inbox,
            ))
            .await
        };
        tokio::select! { biased;
            outcome = reply => {
                self.latency.record(sent, config.clock.now());
                outcome
            }
            replacement = replacement => {
                self.replacement = replacement.ok().flatten();
                Err(Lost)
            }
        }
    }

    fn hand_on(&mut self, heard: &Notification) {
        if let Some(listener) = self.listeners.get(heard.channel()) {
            let message = heard.payload();
            self.hints.hear(message);
            let now = self.config.clock.now();
            match is_grant(message) && !self.writers.vouch_for(heard.process_id(), now) {
                true => listener.hear_doubted(message),
                false => listener.hear(message),
            }
            if !self.notify_probe.is_sure() {
                listener.doubt();
            }
        }
    }

    fn advance_notify_probe(&mut self) {
        if let Some((channel, listener)) = self.listeners.first_key_value() {
            let server = (self.server, self.latency.smoothed());
            self.notify_probe.advance(&self.config, server, channel);
            if matches!(self.notify_probe, NotifyProbe::Deaf) {
                listener.hears_nothing();
            }
        }
    }

    async fn reconnect(&mut self) -> Result<Box<Connection>, Failure> {
        let (server, mut connection) = match self.replacement.take() {
            Some(replacement) => replacement,
            None => hosts::dial(&self.config, self.id).await?,
        };
        let is_direct = self.executor.start(&mut connection).await?;
        self.adopt(server, connection, is_direct).await
    }

    /// Takes a connection into use that the executor has started.
    async fn adopt(
        &mut self,
        server: usize,
        connection: Connection,
        is_direct: bool,
    ) -> Result<Box<Connection>, Failure> {
        let mut connection = Box::new(connection);
        for channel in self.listeners.keys() {
            connection.defer_listen(channel);
        }
        connection.send_deferred().await?;
        connection.is_supervised = true;
        self.server = server;
        self.writers = Writers::default();
        (self.last_heartbeat, self.owes_heartbeat) = (self.config.clock.now(), false);
        self.is_listening = !self.listeners.is_empty();
        self.notify_probe = NotifyProbe::new(is_direct, self.last_heartbeat);
        for listener in self.listeners.values() {
            if !is_direct {
                listener.doubt();
            }
            listener.reconnected();
        }
        Ok(connection)
    }

    /// Carries out `order` and those that came meanwhile.
    async fn carry_out(
        &mut self,
        order: Order,
        work: &mut Work,
        connection: &mut Connection,
    ) -> Result<(), Lost> {
        let mut reads = Vec::new();
        let mut writes = Vec::new();
        let mut next = Some(order);
        while let Some(order) = next {
            match order {
                Order::Execute(it) if it.writes => writes.push(it),
                Order::Execute(it) => reads.push(it),
                Order::Listen(client, _) if self.listeners.contains_key(&channel(&client)) => {}
                Order::Listen(client, listener) => {
                    let channel = channel(&client);
                    // Nobody notifies a client before its first write has committed.
                    connection.defer_listen(&channel);
                    if !self.notify_probe.is_sure() {
                        listener.doubt();
                    }
                    self.listeners.insert(channel, listener);
                }
            }
            let room = reads.len() + writes.len() < MOST;
            next = room.then(|| self.inbox.try_next()).flatten();
        }
        // Notifications arrive only where the session is this client's own.
        self.executor.keeps_session = self.notify_probe.is_sure();
        // Claims commit durably anyway, so swaps share their fsync. An insert may wait for a row
        // that another transaction is writing, but that one has done its inserts and waits no more.
        if reads.iter().any(Statement::claims) {
            reads.extend(writes.extract_if(.., |it| it.swaps()));
        }
        work.batches.extend([reads, writes]);
        while work.has_next() {
            self.supervise(Query::Batch(work), connection).await?;
            self.next_ping = self.config.clock.now().after(PING);
            let is_polling = self
                .listeners
                .values()
                .next()
                .is_some_and(Listener::take_poll);
            self.notify_probe.count_transaction(is_polling);
        }
        if self.latency.latest() >= hedge::DELAY && !self.inbox.is_empty() {
            let clock = &self.config.clock;
            clock.sleep_until(clock.now().after(LINGER)).await;
        }
        Ok(())
    }
}
