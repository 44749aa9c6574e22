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
    executor::{Executor, Lost, Statement},
    failure::Error,
    hearing::Hearing,
    sequence::Bounds,
};
use crate::backend::{
    ClientId, Failure,
    register::{Listener, catch_panic},
};

/// How many statements go into one transaction.
const MOST: usize = 1000;

/// How often an idle connection is used, so that no load balancer or NAT drops it.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// Between attempts to connect.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum Order {
    Execute(Statement),
    Listen(ClientId, Listener),
}

/// The task of a connection.
pub(super) struct Session {
    config: Arc<Config>,
    /// Tells this session's backends from those of others.
    id: u64,
    orders: mpsc::UnboundedReceiver<Order>,
    listeners: BTreeMap<String, Listener>,
    connection: Option<Box<Connection>>,
    /// Which of the servers it goes to.
    server: usize,
    hearing: Hearing,
    executor: Executor,
    last_used: Instant,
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
            last_used: config.clock.now(),
            id: config.random.bits(),
            executor: Executor::new(Arc::clone(&config)),
            config,
            orders,
            listeners: BTreeMap::new(),
            connection: None,
            server: 0,
            hearing: Hearing::Sure,
        };
        session.connection = Some(catch_panic(session.reconnect()).await??);
        Ok(session)
    }

    pub(super) fn bounds(&self) -> Arc<Bounds> {
        self.executor.bounds()
    }

    /// Runs until nobody can give orders any more.
    pub(super) async fn run(mut self) {
        let (clock, mut pause) = (self.config.clock.clone(), Duration::ZERO);
        loop {
            let Some(mut connection) = self.connection.take() else {
                clock.sleep_until(clock.now().after(pause)).await;
                match catch_panic(self.reconnect()).await.unwrap_or_else(Err) {
                    Ok(connection) => self.connection = Some(connection),
                    Err(failure) if !self.refuse_all(&failure) => return,
                    Err(_) => {}
                }
                pause = match self.connection {
                    Some(_) => Duration::ZERO,
                    None => (pause * 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE),
                };
                continue;
            };
            let due = self.hearing.due().filter(|_| !self.listeners.is_empty());
            let outcome = tokio::select! { biased;
                order = self.orders.recv() => match order {
                    Some(order) => self.carry_out(order, &mut connection).await,
                    None => return,
                },
                heard = catch_panic(connection.notification()) => match heard {
                    Ok(Some(heard)) => {
                        self.hearing = Hearing::Sure;
                        self.hand_on(&heard);
                        Ok(())
                    }
                    _ => Err(Lost),
                },
                () = clock.sleep_until(due.unwrap_or(Instant::MAX)), if due.is_some() => {
                    self.look_into_hearing();
                    Ok(())
                }
                () = clock.sleep_until(self.last_used.after(HEARTBEAT)) => {
                    self.last_used = clock.now();
                    let beat = catch_panic(self.executor.heartbeat(&mut connection)).await;
                    matches!(beat, Ok(Ok(()))).then_some(()).ok_or(Lost)
                }
            };
            // What came beside the answers: who gives orders all the time must hear it too.
            while let Some(heard) = connection.buffered() {
                self.hand_on(&heard);
            }
            if outcome.is_ok() {
                self.connection = Some(connection);
            }
        }
    }

    fn hand_on(&self, heard: &Notification) {
        if let Some(listener) = self.listeners.get(heard.channel()) {
            listener.hear(heard.payload());
            if self.hearing != Hearing::Sure {
                listener.doubt();
            }
        }
    }

    fn look_into_hearing(&mut self) {
        if let Some((channel, listener)) = self.listeners.first_key_value() {
            self.hearing = self.hearing.go_on(&self.config, self.server, channel);
            if self.hearing == Hearing::Deaf {
                listener.hears_nothing();
            }
        }
    }

    async fn reconnect(&mut self) -> Result<Box<Connection>, Failure> {
        let (server, connection) = hosts::dial(&self.config, self.id).await?;
        let mut connection = Box::new(connection);
        let is_direct = self.executor.start(&mut connection).await?;
        if !self.listeners.is_empty() {
            listen(&mut connection, self.listeners.keys()).await?;
        }
        self.server = server;
        self.last_used = self.config.clock.now();
        self.hearing = Hearing::new(is_direct, self.last_used);
        for listener in self.listeners.values() {
            if !is_direct {
                listener.doubt();
            }
            listener.reconnected();
        }
        Ok(connection)
    }

    /// Carries out `order` and those that came meanwhile.
    async fn carry_out(&mut self, order: Order, connection: &mut Connection) -> Result<(), Lost> {
        self.last_used = self.config.clock.now();
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        let mut next = Some(order);
        while let Some(order) = next {
            match order {
                Order::Execute(it) if it.writes => writes.push(it),
                Order::Execute(it) => reads.push(it),
                Order::Listen(client, _) if self.listeners.contains_key(&channel(&client)) => {}
                Order::Listen(client, listener) => {
                    let channel = channel(&client);
                    let listens = catch_panic(listen(connection, [&channel])).await;
                    if self.hearing != Hearing::Sure {
                        listener.doubt();
                    }
                    self.listeners.insert(channel, listener);
                    if !matches!(listens, Ok(Ok(()))) {
                        return Err(Lost);
                    }
                }
            }
            let room = reads.len() + writes.len() < MOST;
            next = room.then(|| self.orders.try_recv().ok()).flatten();
        }
        // Notifications arrive only where the session is this client's own.
        self.executor.keeps_session = self.hearing == Hearing::Sure;
        // Claims commit durably anyway, so swaps share their fsync. An insert may wait for a row
        // that another transaction is writing, but that one has done its inserts and waits no more.
        if reads.iter().any(Statement::claims) {
            reads.extend(writes.extract_if(.., |it| it.swaps()));
        }
        self.executor.execute(reads, connection).await?;
        self.executor.execute(writes, connection).await
    }

    /// Refuses what waits for a connection; `false` when nobody can give orders any more.
    fn refuse_all(&mut self, failure: &Failure) -> bool {
        loop {
            match self.orders.try_recv() {
                Ok(Order::Execute(it)) => drop(it.reply.send(Err(failure.clone().into()))),
                Ok(Order::Listen(client, listener)) => {
                    self.listeners.insert(channel(&client), listener);
                }
                Err(mpsc::error::TryRecvError::Empty) => return true,
                Err(mpsc::error::TryRecvError::Disconnected) => return false,
            }
        }
    }
}

async fn listen<'a>(
    connection: &mut Connection,
    channels: impl IntoIterator<Item = &'a String> + Send,
) -> Result<(), Error> {
    let mut sql = String::new();
    for channel in channels {
        sql += &format!("LISTEN \"{channel}\"; ");
    }
    connection.query(&sql).await.map(drop)
}
