//! Runs a batch of statements as one transaction, and recovers from the errors that allow it.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use tokio::sync::oneshot;

use super::{
    backlog,
    batch::{self, Composer, Context, Operation},
    config::Config,
    connection::{Connection, Row, last},
    failure::{Error, Remedy},
    schema,
    sequence::{self, Bounds, Sequence},
};
use crate::{
    backend::{
        Failure, Sent,
        common::sql::user::LoginUser,
        register::{Edit, catch_panic},
    },
    error::ErrorKind,
};

/// Something to be executed, of which every row begins with `tag`.
#[derive(Debug)]
pub(super) struct Statement {
    pub(super) tag: i64,
    pub(super) operation: Operation,
    /// A read in the same transaction. Its rows come last, and begin with the tag's complement.
    pub(super) reread: Option<Operation>,
    /// Whether it replaces or removes existing rows; such a one never waits for a row lock.
    pub(super) writes: bool,
    /// Whether it is part of a renewal, which outlasts the call timeout.
    pub(super) renews: bool,
    /// The server has denied it before, so it gets no further connection.
    pub(super) was_denied: bool,
    pub(super) reply: oneshot::Sender<Result<Vec<Row>, Error>>,
}

impl Statement {
    pub(super) const fn is_durable(&self) -> bool {
        self.writes || self.claims()
    }

    /// Whether it must not be sent again if its reply is lost. An append needs no durable commit,
    /// but a second copy could outlive the waiter's withdrawal.
    pub(super) const fn has_effect(&self) -> bool {
        let appends = matches!(
            &self.operation,
            Operation::Edit {
                edit: Edit::Append { .. },
                ..
            }
        );
        self.is_durable() || appends
    }

    /// A commit with notifications queues behind all others that have some.
    fn notifies(&self) -> bool {
        match &self.operation {
            Operation::Edit {
                edit: Edit::Prefix { notifications, .. },
                ..
            } => !notifications.is_empty(),
            operation => self.writes && matches!(operation, Operation::Sql(_)),
        }
    }

    pub(super) const fn claims(&self) -> bool {
        matches!(self.operation, Operation::Claim { .. })
    }

    pub(super) const fn swaps(&self) -> bool {
        matches!(self.operation, Operation::Swap { .. })
    }
}

/// How long, in milliseconds, an insert waits for another of the same name. It does not wait for a
/// person who has locked the row. The server measures it, so the network's latency does not count.
const ROW_WAIT: u128 = 1000;

/// After so many transactions, a session of this client's own gets its settings once and for all.
const TUNE_AFTER: u32 = 16;

/// The connection is of no more use.
pub(super) struct Lost;

/// Statements to be executed. They outlive a cancelled [`Executor::step`].
#[derive(Default)]
pub(super) struct Work {
    /// Each is one transaction.
    pub(super) batches: VecDeque<Vec<Statement>>,
    /// The connection's pending query is the first batch.
    is_sent: bool,
    preparations: u32,
}

impl Work {
    /// Removes the statements that may have had an effect. The others can be sent again.
    pub(super) fn take_in_doubt(&mut self) -> Vec<Statement> {
        let sent = self.batches.front_mut().filter(|_| self.is_sent);
        sent.map_or_else(Vec::new, |it| {
            it.extract_if(.., |it| it.has_effect()).collect()
        })
    }

    /// Forgets statements without a caller, and returns whether any other is left.
    pub(super) fn has_next(&mut self) -> bool {
        while let Some(first) = self.batches.front_mut() {
            first.retain(|it| !it.reply.is_closed());
            if !first.is_empty() {
                return true;
            }
            self.batches.pop_front();
        }
        false
    }
}

/// What a session's transactions depend on.
pub(super) struct Executor {
    config: Arc<Config>,
    composer: Composer,
    sequence: Sequence,
    privileges: Option<schema::Privileges>,
    /// Whether statements may be prepared.
    pub(super) keeps_session: bool,
    /// The `synchronous_commit` of grants: `on`, or `remote_apply` if that is the server's default.
    durability: &'static str,
    /// How many transactions have run, if no pooler can pass the session on.
    exclusive_uses: Option<u32>,
    /// The last claims were all granted, so the next ones leave out their reads.
    expects_free: bool,
    /// Commits were stuck at the last check.
    is_stalled: bool,
    /// An earlier connection may have left a backend behind.
    has_connected: bool,
}

impl Executor {
    pub(super) fn new(config: Arc<Config>) -> Self {
        Self {
            config,
            composer: Composer::NEW,
            sequence: Sequence::default(),
            privileges: None,
            keeps_session: false,
            durability: "on",
            exclusive_uses: None,
            expects_free: false,
            is_stalled: false,
            has_connected: false,
        }
    }

    pub(super) fn bounds(&self) -> Arc<Bounds> {
        Arc::clone(&self.sequence.bounds)
    }

    pub(super) fn incarnation(&self) -> (i64, i64) {
        self.sequence.incarnation()
    }

    /// Readies a new connection. Returns whether the server itself answers, and not a proxy.
    pub(super) async fn start(&mut self, connection: &mut Connection) -> Result<bool, Failure> {
        self.composer = Composer::NEW;
        let prepared = self.prepare(connection).await;
        prepared.map_err(|error| schema::explain(error, &self.config).failure)
    }

    /// Creates or checks the table, and advances the sequence.
    async fn prepare(&mut self, connection: &mut Connection) -> Result<bool, Error> {
        // When many clients start at once, their turns can take longer than a read may wait. The
        // commits need not wait: that of any later grant flushes and replicates them first.
        let begin = self.settings("LOCAL", false, self.longest_lock_wait());
        // A later connection must look for stuck backends before it writes.
        let caught_up = match self.has_connected {
            true => None,
            false => {
                (self.sequence)
                    .check_and_catch_up(connection, &self.config, &begin)
                    .await?
            }
        };
        let is_behind = caught_up.is_none();
        let server = match caught_up {
            Some(server) => server,
            None => schema::prepare(connection, &self.config, &begin).await?,
        };
        // A client that holds locks keeps them, and only warns of a table that has appeared since.
        if server.has_other_table && !self.has_connected {
            return Err(schema::two_tables().into());
        }
        let may_be_stalled = mem::replace(&mut self.has_connected, true) || server.awaits_standbys;
        self.is_stalled = may_be_stalled && backlog::is_stalled(connection).await?;
        (self.sequence.bounds.is_pooled).store(server.is_pooled, Relaxed);
        self.durability = server.durability;
        self.privileges = Some(server.privileges);
        self.exclusive_uses = server.is_exclusive.then_some(0);
        if is_behind {
            (self.sequence)
                .catch_up(connection, &self.config, server.privileges, &begin)
                .await?;
        }
        Ok(server.is_direct)
    }

    /// Also keeps the sequence near the clock: while this client is idle, another server may be
    /// granting tokens that a failback loses.
    pub(super) async fn heartbeat(&mut self, connection: &mut Connection) -> Result<(), Error> {
        let Some(privileges) = self.privileges else {
            return Ok(());
        };
        let begin = self.settings("LOCAL", false, self.longest_lock_wait());
        let followed = (self.sequence).follow_clock(connection, &self.config, privileges, &begin);
        tolerate(followed.await)
    }

    /// Changes the [`incarnation`](Self::incarnation) if another server answers.
    pub(super) async fn ping(&mut self, connection: &mut Connection) -> Result<(), Error> {
        let checked = self.sequence.check(connection, &self.config).await;
        tolerate(checked.map(drop))
    }

    /// Executes the first batch in one transaction, or splits it if the server refuses that.
    pub(super) async fn step(
        &mut self,
        work: &mut Work,
        connection: &mut Connection,
    ) -> Result<(), Lost> {
        let rest = &mut work.batches;
        let Some(statements) = rest.front_mut() else {
            return Ok(());
        };
        let done = catch_panic(self.transact(statements, &mut work.is_sent, connection)).await;
        work.is_sent = false;
        let Err(mut error) = done.unwrap_or_else(|panic| Err(panic.into())) else {
            return Ok(());
        };
        if self.composer.falls_back(&error) {
            return Ok(());
        }
        let is_denied =
            error.failure.kind() == ErrorKind::Denied && error.failure.sent() == Sent::No;
        if is_denied && Box::pin(self.needs_new_user(statements, &connection.user)).await {
            return Err(Lost);
        }
        if error.remedy == Remedy::Prepare && work.preparations < 2 {
            work.preparations += 1;
            let prepared = catch_panic(self.prepare(connection)).await;
            let Err(cause) = prepared.unwrap_or_else(|panic| Err(panic.into())) else {
                return Ok(());
            };
            error = cause;
            error.remedy = Remedy::Reconnect;
        }
        let mut statements = mem::take(statements);
        if matches!(error.remedy, Remedy::Retry | Remedy::Isolate) {
            let is_timeout = error.is_any(&["55P03"]);
            // Writes wait for no row: a lock timeout concerns all of them, or else none.
            if is_timeout && statements.iter().any(|it| !it.writes) {
                rest.push_front(statements.extract_if(.., |it| it.writes).collect());
            }
            let is_common = is_timeout && statements.iter().all(|it| it.writes);
            if !is_common && statements.len() > 1 {
                rest.extend(statements.into_iter().map(|it| vec![it]));
                return Ok(());
            }
        }
        let error = schema::explain(error, &self.config);
        for it in statements {
            let _ = it.reply.send(Err(error.clone()));
        }
        if matches!(error.remedy, Remedy::Prepare | Remedy::Reconnect) {
            return Err(Lost);
        }
        Ok(())
    }

    /// Whether `denied` statements are sent again on a new connection, because `user` was rotated.
    async fn needs_new_user(&self, denied: &mut [Statement], user: &LoginUser) -> bool {
        let mut is_first = false;
        for statement in denied {
            is_first |= !mem::replace(&mut statement.was_denied, true);
        }
        let config = &self.config;
        let (source, timeout) = (config.password.as_ref(), config.connect_timeout);
        let is_rotated = user.is_rotated(config.server(0).user, source, timeout, &config.activity);
        is_first && is_rotated.await
    }

    /// Runs one transaction, and removes the statements that it has answered.
    async fn transact(
        &mut self,
        statements: &mut Vec<Statement>,
        is_sent: &mut bool,
        connection: &mut Connection,
    ) -> Result<(), Error> {
        let is_durable = statements.iter().any(Statement::is_durable);
        if is_durable && self.is_stalled {
            self.is_stalled = backlog::is_stalled(connection).await?;
            if self.is_stalled {
                return Err(backlog::stalled());
            }
        }
        self.tune(connection).await?;
        let needs_read = |it: &Statement| {
            it.reread.is_some() || !(it.writes || it.claims() && self.expects_free)
        };
        let reads = statements.iter().any(needs_read);
        let sql = self.compose(statements, is_durable, reads);
        let has_effect = statements.iter().any(Statement::has_effect);
        let sent = if has_effect { Sent::Maybe } else { Sent::No };
        *is_sent = true;
        let rows = connection.execute(&sql, sent).await?;
        let is_current = match self.answer(statements, rows, reads) {
            Err(failure) if has_effect => return Err(failure.maybe_sent().into()),
            answered => answered?,
        };
        if is_current {
            return Ok(());
        }
        let failure = Failure::unavailable("different servers answer on one connection")
            .with_hint("send all queries to the primary");
        Err(Error::calling_for(Remedy::Prepare, failure))
    }

    /// Gives a session of this client's own the settings of a claim, once it has seen some use.
    async fn tune(&mut self, connection: &mut Connection) -> Result<(), Error> {
        if self.exclusive_uses == Some(TUNE_AFTER) {
            // Without `jit = off`, a plan that needs a sequential scan would seem worth compiling.
            let settings = self.settings("SESSION", true, self.longest_lock_wait().min(ROW_WAIT));
            let sql = format!("{settings}SET enable_seqscan = off; SET jit = off");
            connection.query(&sql).await?;
        }
        self.exclusive_uses = self.exclusive_uses.map(|it| it.saturating_add(1));
        Ok(())
    }

    fn compose(&mut self, statements: &[Statement], is_durable: bool, reads: bool) -> String {
        let is_tuned = self.exclusive_uses > Some(TUNE_AFTER);
        let longest = self.longest_lock_wait();
        let mut sql = match statements.iter().any(Statement::notifies) {
            true => self.settings("LOCAL", true, longest),
            false if is_tuned && is_durable => String::new(),
            false => self.settings("LOCAL", is_durable, longest.min(ROW_WAIT)),
        };
        let schema = &self.config.schema;
        let context = Context {
            schema,
            sequence: &self.sequence,
            now: self.config.clock.now(),
            keeps_session: self.keeps_session,
            reads,
            is_tuned,
        };
        let operations = statements.iter().map(|it| (it.tag, &it.operation));
        let rereads = statements
            .iter()
            .filter_map(|it| Some((!it.tag, it.reread.as_ref()?)));
        sql += &self.composer.compose(context, operations.chain(rereads));
        if reads {
            sql += "; ";
            sql += &(self.composer).call("status", &[], |_| sequence::status(schema));
        }
        sql
    }

    /// Replies to the statements that `rows` answer, and leaves the others. Returns `false` if reads
    /// came from a server that the client has not caught up on, and so do not count.
    fn answer(
        &mut self,
        statements: &mut Vec<Statement>,
        mut rows: Vec<Row>,
        reads: bool,
    ) -> Result<bool, Failure> {
        let (now, mut is_current) = (self.config.clock.now(), true);
        if reads {
            is_current = self.sequence.observe(last(&rows)?, now)?;
            rows.pop();
        }
        let mut answers = by_tag(rows)?;
        let mut are_granted = None;
        for it in mem::take(statements) {
            let mut rows = answers.remove(&it.tag).unwrap_or_default();
            rows.extend(
                answers
                    .remove(&!it.tag)
                    .filter(|_| is_current)
                    .into_iter()
                    .flatten(),
            );
            let grant = batch::grant(&rows).filter(|_| it.claims());
            if it.claims() {
                *are_granted.get_or_insert(true) &= grant.is_some();
            }
            let is_answered = match grant {
                Some(grant) => self.sequence.observe_grant(grant, now).map(|()| true)?,
                None => it.writes || reads && is_current,
            };
            if is_answered {
                let _ = it.reply.send(Ok(rows));
            } else {
                statements.push(it);
            }
        }
        self.expects_free = are_granted.unwrap_or(self.expects_free);
        Ok(is_current)
    }

    /// The settings of a transaction or session, whatever the defaults are. A durable commit waits
    /// for the disk and for synchronous standbys, and must warn if that wait is cancelled.
    fn settings(&self, scope: &str, is_durable: bool, lock_timeout_ms: u128) -> String {
        let default = if scope == "SESSION" { "default_" } else { "" };
        let commit = if is_durable { self.durability } else { "off" };
        format!(
            "SET {scope} {default}transaction_isolation = 'read committed'; \
             SET {scope} lock_timeout = {lock_timeout_ms}; \
             SET {scope} synchronous_commit = {commit}; \
             SET {scope} client_min_messages = warning; "
        )
    }

    /// In milliseconds. The server gives up before the client does, so that it names the cause and
    /// leaves no backend waiting.
    fn longest_lock_wait(&self) -> u128 {
        (self.config.call_timeout.as_millis() * 3 / 5).clamp(1, 30_000)
    }
}

/// A background query fails only with its connection. The table may be locked, or a restore under
/// way, which fails if a client recreates it.
pub(super) fn tolerate(outcome: Result<(), Error>) -> Result<(), Error> {
    match outcome {
        Err(error) if error.remedy != Remedy::Reconnect => Ok(()),
        other => other,
    }
}

/// The rows of each statement.
pub(super) fn by_tag(rows: Vec<Row>) -> Result<HashMap<i64, Vec<Row>>, Failure> {
    let mut answers = HashMap::<i64, Vec<_>>::new();
    for row in rows {
        answers.entry(row.number(0)?).or_default().push(row);
    }
    Ok(answers)
}
