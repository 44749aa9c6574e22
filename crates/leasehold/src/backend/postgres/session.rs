//! The one connection: it carries all statements and hears all notifications.
//!
//! Statements that come while others are under way are sent together, as one transaction: so a
//! thousand renewals cost one commit. Nothing depends on session state, so a pooler may give each
//! transaction another connection; only notifications and prepared statements are lost then.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use leasehold_core::Instant;
use sqlx::{
    AssertSqlSafe, FromRow, Row,
    postgres::{PgListener, PgNotification, PgRow},
};
use tokio::sync::{mpsc, oneshot};

use super::{
    batch::{Composer, Operation},
    config::Config,
    dial::{Dialed, dial},
    failure::{self, Remedy},
    hearing::Hearing,
    sequence,
};
use crate::backend::{
    ClientId, Failure, Sent,
    common::sql::TIMED_OUT,
    register::{Listener, catch_panic},
};

/// How many statements go into one transaction.
const MOST: usize = 1000;

/// Whoever creates a row waits for another who is about to, but not for a person who has locked it.
/// The empty row need not be on disk before that which takes its place.
const BEGIN_READING: &str = "SET LOCAL transaction_isolation = 'read committed'; \
    SET LOCAL lock_timeout = '1s'; SET LOCAL synchronous_commit = off; ";

const BEGIN_WRITING: &str = "SET LOCAL transaction_isolation = 'read committed'; ";

/// A grant waits for the disk and for synchronous standbys, whatever the session's default is.
const DURABLE: &str = "SELECT -1::int8, set_config('synchronous_commit', 'on', true) \
    WHERE current_setting('synchronous_commit') IN ('off', 'local')";

/// How often an idle connection is used, so that no load balancer or NAT drops it.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// Between attempts to connect.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Something to be executed, of which every row begins with `tag`.
#[derive(Debug)]
pub(super) struct Statement {
    pub(super) tag: i64,
    pub(super) operation: Operation,
    /// Whether it can change what others wait for; such a one never waits for a lock itself.
    pub(super) writes: bool,
    pub(super) reply: oneshot::Sender<Result<Vec<PgRow>, Failure>>,
}

#[derive(Debug)]
pub(super) enum Order {
    Execute(Statement),
    Listen(ClientId, Listener),
}

/// The task of a connection.
pub(super) struct Session {
    config: Config,
    orders: mpsc::UnboundedReceiver<Order>,
    listeners: BTreeMap<String, Listener>,
    connection: Option<PgListener>,
    /// Which of the servers it goes to.
    server: usize,
    hearing: Hearing,
    composer: Composer,
    /// The [server](sequence::SERVER) whose sequence was last advanced.
    caught_up: i64,
    /// A number that was drawn right after that.
    floor: Arc<AtomicI64>,
    last_used: Instant,
}

/// The connection is of no more use.
struct Lost;

/// The rows of a transaction by tag.
type Answers = HashMap<i64, Vec<PgRow>>;

/// Where `client` is told of what concerns it.
pub(super) fn channel(client: &ClientId) -> String {
    format!("leasehold_{client}")
}

impl Session {
    /// Connects, and makes the table if it is missing.
    pub(super) async fn open(
        config: Config,
        orders: mpsc::UnboundedReceiver<Order>,
    ) -> Result<Self, Failure> {
        let mut session = Self {
            last_used: config.clock.now(),
            config,
            orders,
            listeners: BTreeMap::new(),
            connection: None,
            server: 0,
            hearing: Hearing::Sure,
            composer: Composer::NEW,
            caught_up: 0,
            floor: Arc::default(),
        };
        session.connection = Some(catch_panic(session.reconnect()).await??);
        Ok(session)
    }

    /// A number above the fencing tokens of all commits that the server may have lost.
    pub(super) fn floor(&self) -> Arc<AtomicI64> {
        Arc::clone(&self.floor)
    }

    /// Runs until nobody can give orders any more.
    pub(super) async fn run(mut self) {
        let mut pause = Duration::ZERO;
        loop {
            let Some(mut connection) = self.connection.take() else {
                self.config
                    .clock
                    .sleep_until(self.config.clock.now().after(pause))
                    .await;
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
            let clock = self.config.clock.clone();
            let due = self.hearing.due().filter(|_| !self.listeners.is_empty());
            let outcome = tokio::select! { biased;
                order = self.orders.recv() => match order {
                    Some(order) => self.carry_out(order, &mut connection).await,
                    None => return,
                },
                heard = catch_panic(connection.try_recv()) => match heard {
                    Ok(Ok(Some(heard))) => {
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
                    let beat = catch_panic(self.fetch("SELECT".into(), &mut connection)).await;
                    matches!(beat, Ok(Ok(_))).then_some(()).ok_or(Lost)
                }
            };
            // What came beside the answers: who gives orders all the time must hear it too.
            while let Some(heard) = connection.next_buffered() {
                self.hand_on(&heard);
            }
            if outcome.is_ok() {
                self.connection = Some(connection);
            }
        }
    }

    fn hand_on(&self, heard: &PgNotification) {
        if let Some(listener) = self.listeners.get(heard.channel()) {
            listener.hear(heard.payload());
            if self.hearing != Hearing::Sure {
                listener.doubt();
            }
        }
    }

    fn look_into_hearing(&mut self) {
        if let Some((channel, listener)) = self.listeners.first_key_value() {
            let server = &self.config.server(self.server);
            let now = self.config.clock.now();
            self.hearing = self.hearing.go_on(server, channel, now);
            if self.hearing == Hearing::Deaf {
                listener.hears_nothing();
            }
        }
    }

    async fn reconnect(&mut self) -> Result<PgListener, Failure> {
        let Dialed {
            mut connection,
            server,
            is_direct,
        } = dial(&self.config, self.server).await?;
        let failed = |error| failure::from(error, Sent::No).0;
        self.catch_up(&mut connection).await.map_err(failed)?;
        if !self.listeners.is_empty() {
            let listens = connection.listen_all(self.listeners.keys().map(String::as_str));
            let listens = self.config.clock.within(self.config.call_timeout, listens);
            listens.await.unwrap_or(Err(TIMED_OUT)).map_err(failed)?;
        }
        self.server = server;
        self.composer = Composer::NEW;
        self.hearing = Hearing::new(is_direct, self.config.clock.now());
        for listener in self.listeners.values() {
            if !is_direct {
                listener.doubt();
            }
            listener.reconnected();
        }
        Ok(connection)
    }

    /// Carries out `order` and those that came meanwhile.
    async fn carry_out(&mut self, order: Order, connection: &mut PgListener) -> Result<(), Lost> {
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        let mut next = Some(order);
        while let Some(order) = next {
            match order {
                Order::Execute(it) if it.writes => writes.push(it),
                Order::Execute(it) => reads.push(it),
                Order::Listen(client, _) if self.listeners.contains_key(&channel(&client)) => {}
                Order::Listen(client, listener) => {
                    let channel = channel(&client);
                    let listens = catch_panic(connection.listen(&channel));
                    let listens = self
                        .config
                        .clock
                        .within(self.config.call_timeout, listens)
                        .await;
                    if self.hearing != Hearing::Sure {
                        listener.doubt();
                    }
                    self.listeners.insert(channel, listener);
                    if !matches!(listens, Some(Ok(Ok(())))) {
                        return Err(Lost);
                    }
                }
            }
            let room = reads.len() + writes.len() < MOST;
            next = room.then(|| self.orders.try_recv().ok()).flatten();
        }
        // Apart: who creates a row may wait for one who removes it, and never the other way round.
        self.execute(reads, Sent::No, connection).await?;
        self.execute(writes, Sent::Maybe, connection).await
    }

    /// Executes all statements in one transaction, or each alone if the server refuses that.
    async fn execute(
        &mut self,
        statements: Vec<Statement>,
        sent: Sent,
        connection: &mut PgListener,
    ) -> Result<(), Lost> {
        let mut rest = VecDeque::from([statements]);
        while let Some(statements) = rest.pop_front().filter(|it| !it.is_empty()) {
            let answers = match catch_panic(self.transact(&statements, sent, connection)).await {
                Ok(Err(error)) if self.composer.falls_back(&error) => {
                    rest.push_front(statements);
                    continue;
                }
                Ok(answers) => answers.map_err(|error| failure::from(error, sent)),
                Err(panicked) => Err((panicked, Remedy::Reconnect)),
            };
            match answers {
                Ok(mut answers) => {
                    for it in statements {
                        let _ = it
                            .reply
                            .send(Ok(answers.remove(&it.tag).unwrap_or_default()));
                    }
                }
                Err((_, Remedy::None)) if statements.len() > 1 => {
                    rest.extend(statements.into_iter().map(|it| vec![it]));
                }
                Err((failure, remedy)) => {
                    for it in statements {
                        let _ = it.reply.send(Err(failure.clone()));
                    }
                    if remedy == Remedy::Reconnect {
                        return Err(Lost);
                    }
                }
            }
        }
        Ok(())
    }

    /// Runs one transaction. Reads count only from a server whose sequence has been advanced.
    async fn transact(
        &mut self,
        statements: &[Statement],
        sent: Sent,
        connection: &mut PgListener,
    ) -> sqlx::Result<Answers> {
        if sent == Sent::Maybe {
            let durable = self.composer.call("durable", &[], |_| DURABLE.into());
            let writes = format!("{BEGIN_WRITING}{durable}; {}", self.compose(statements));
            return by_tag(self.fetch(writes, connection).await?);
        }
        for _ in 0..2 {
            let server = |_: &_| format!("SELECT {}", sequence::SERVER);
            let server = self.composer.call("server", &[], server);
            let reads = format!("{BEGIN_READING}{}; {server}", self.compose(statements));
            let mut rows = self.fetch(reads, connection).await?;
            let server: i64 = rows.pop().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?;
            if server == self.caught_up {
                return by_tag(rows);
            }
            self.catch_up(connection).await?;
        }
        let reason = "different servers answer on one connection; send all queries to the primary";
        Err(std::io::Error::other(reason).into())
    }

    fn compose(&mut self, statements: &[Statement]) -> String {
        // Notifications arrive only where the session is this client's own.
        let keeps_session = self.hearing == Hearing::Sure;
        let operations = statements.iter().map(|it| (it.tag, &it.operation));
        self.composer
            .compose(&self.config.schema, keeps_session, operations)
    }

    async fn catch_up(&mut self, connection: &mut PgListener) -> sqlx::Result<()> {
        // When many clients start at once, their turns can take longer than a read may wait.
        let sql = sequence::catch_up(&self.config.schema, self.caught_up);
        let sql = format!("{BEGIN_READING}SET LOCAL lock_timeout = '30s'; {sql}");
        let rows = self.fetch(sql, connection).await?;
        let (server, floor) = FromRow::from_row(rows.last().ok_or(sqlx::Error::RowNotFound)?)?;
        self.caught_up = server;
        self.floor.store(floor, Ordering::Relaxed);
        Ok(())
    }

    async fn fetch(
        &mut self,
        sql: String,
        connection: &mut PgListener,
    ) -> sqlx::Result<Vec<PgRow>> {
        self.last_used = self.config.clock.now();
        let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(connection);
        let rows = self.config.clock.within(self.config.call_timeout, rows);
        rows.await.unwrap_or(Err(TIMED_OUT))
    }

    /// Refuses what waits for a connection; `false` when nobody can give orders any more.
    fn refuse_all(&mut self, failure: &Failure) -> bool {
        loop {
            match self.orders.try_recv() {
                Ok(Order::Execute(it)) => drop(it.reply.send(Err(failure.clone()))),
                Ok(Order::Listen(client, listener)) => {
                    self.listeners.insert(channel(&client), listener);
                }
                Err(mpsc::error::TryRecvError::Empty) => return true,
                Err(mpsc::error::TryRecvError::Disconnected) => return false,
            }
        }
    }
}

fn by_tag(rows: Vec<PgRow>) -> sqlx::Result<Answers> {
    let mut answers = Answers::new();
    for row in rows {
        answers.entry(row.try_get(0)?).or_default().push(row);
    }
    Ok(answers)
}
