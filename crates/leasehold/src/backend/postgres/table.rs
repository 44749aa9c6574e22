//! The table as a register: one row for each name, none for those that are free.

use std::{
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use leasehold_core::register::GracePeriod;
use tokio::sync::{mpsc, oneshot};

use super::{
    batch::{self, Operation, literal},
    config::Config,
    connection::{Row, hosts, last},
    executor::Statement,
    failure::{self, Error, Remedy},
    health,
    hints::Hints,
    schema,
    sequence::{Bounds, EPOCH, NOW},
    session::Order,
    writes,
};
use crate::backend::{
    CallContext, ClientId, Cursor, Failure, Finding, Sent,
    common::sql::{lock_table, skew},
    register::{
        Change, Claim, Claimed, Edit, Edited, Failover, Found, Listener, Properties, Register,
        SWEEP_STEP, ScannedKeys, Swap, Swapped, SweepRange, Written, with_token,
    },
};

/// How often a request is repeated after it was rolled back in favour of another.
const RETRIES: u32 = 8;

/// The default TTL behind a pooler. After any restart of the server, PgBouncer may refuse all queries
/// for its `server_login_retry`, which is 15 s by default.
const POOLED_TTL: Duration = Duration::from_secs(60);

/// How many names a page has.
const PAGE: usize = 256;

/// The rows of one schema, over one connection.
#[derive(Debug)]
pub struct Table {
    config: AssertUnwindSafe<Arc<Config>>,
    orders: mpsc::UnboundedSender<Order>,
    tags: AtomicI64,
    bounds: Arc<Bounds>,
    hints: Arc<Hints>,
}

impl Table {
    pub(super) const fn new(
        config: Arc<Config>,
        orders: mpsc::UnboundedSender<Order>,
        bounds: Arc<Bounds>,
        hints: Arc<Hints>,
    ) -> Self {
        Self {
            config: AssertUnwindSafe(config),
            orders,
            tags: AtomicI64::new(0),
            bounds,
            hints,
        }
    }

    fn is_pooled(&self) -> bool {
        self.bounds.is_pooled.load(Ordering::Relaxed)
    }

    /// Executes what `operation` makes of the value that begins every row of the answer.
    async fn execute(
        &self,
        cx: &CallContext,
        writes: bool,
        reread: Option<Operation>,
        operation: impl FnOnce(i64) -> Operation,
    ) -> Result<Vec<Row>, Error> {
        let tag = self.tags.fetch_add(1, Ordering::Relaxed);
        let (reply, answer) = oneshot::channel();
        let statement = Statement {
            tag,
            operation: operation(tag),
            reread,
            writes,
            renews: cx.lifetime().is_some(),
            was_denied: false,
            reply,
        };
        let effect = if statement.has_effect() {
            Sent::Maybe
        } else {
            Sent::No
        };
        let sent = self.orders.send(Order::Execute(statement));
        sent.map_err(|_| failure::closed(Sent::No))?;
        let limit = cx.timeout(self.config.call_timeout);
        match self.config.clock.within(limit, answer).await {
            Some(Ok(answer)) => answer,
            Some(Err(_)) => Err(failure::closed(Sent::Maybe).into()),
            None => Err(failure::timed_out(effect).into()),
        }
    }

    /// The same for what replaces no existing row, which is retried after conflicts.
    async fn fetch(
        &self,
        cx: &CallContext,
        operation: impl Fn(i64) -> Operation + Send + Sync,
    ) -> Result<Vec<Row>, Failure> {
        let mut retries = 0;
        loop {
            match self.execute(cx, false, None, &operation).await {
                Err(error) if error.remedy == Remedy::Retry && retries < RETRIES => retries += 1,
                rows => return Ok(rows?),
            }
        }
    }

    /// Reads the row of `key`; with `create`, after inserting an empty one if there is none.
    async fn select(
        &self,
        cx: &CallContext,
        key: &str,
        create: bool,
    ) -> Result<Option<Found<i64>>, Failure> {
        let read = |_| Operation::Read {
            key: key.into(),
            create,
        };
        self.found(&self.fetch(cx, read).await?)
    }

    fn found(&self, rows: &[Row]) -> Result<Option<Found<i64>>, Failure> {
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        let (age, drawn): (i64, i64) = (row.number(3)?, row.number(4)?);
        let floor = drawn.max(self.bounds.floor.load(Ordering::Relaxed));
        Ok(Some(Found {
            version: row.number(1)?,
            text: row.text(2).into(),
            // A clock that was set back gives less than nothing.
            age: Some(Duration::from_micros(age.try_into().unwrap_or(0))),
            floor: floor.try_into().unwrap_or(0),
        }))
    }

    /// Makes all `changes` or none. With `reread`, a write that loses returns that key's row.
    async fn replace(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, i64>],
        hinted: Option<&str>,
        reread: Option<&str>,
    ) -> Result<Swapped<i64>, Failure> {
        let pairs = changes.iter().map(|it| Some((it, *it.seen?)));
        // Nothing is created here: `open` did, or the row is gone.
        let Some(pairs) = pairs.collect::<Option<Vec<_>>>() else {
            return Ok((Written::Changed, None));
        };
        let schema = &self.config.schema;
        let reread = reread.map(|key| Operation::Reread { key: key.into() });
        let rows = self.execute(cx, true, reread, |tag| match pairs[..] {
            [(change, seen)] if change.notifications.is_empty() && hinted.is_none() => {
                Operation::Swap {
                    key: change.key.into(),
                    seen,
                    text: (!change.is_free).then(|| change.text.into()),
                }
            }
            [pair] => Operation::Sql(writes::replace(schema, tag, pair, hinted)),
            _ => Operation::Sql(writes::replace_all(schema, tag, &pairs)),
        });
        let mut rows = match rows.await {
            Err(error) if error.remedy == Remedy::Retry => return Ok((Written::Changed, None)),
            rows => rows?,
        };
        let winner = rows.pop_if(|row| row.number(0).is_ok_and(i64::is_negative));
        if rows.len() != changes.len() {
            let winner = self.found(winner.as_slice()).ok().flatten();
            return Ok((Written::Changed, winner));
        }
        let calls = changes
            .iter()
            .flat_map(|it| writes::notifications(it.notifications));
        self.notify_late(cx, &rows, calls.collect()).await;
        let version = |change: &Change<'_, i64>| {
            let is_it = |row: &&Row| changes.len() == 1 || row.text(2) == change.key;
            rows.iter().find(is_it)?.number(1).ok()
        };
        Ok((Written::Done(changes.iter().map(version).collect()), None))
    }

    /// Makes the `calls` that notify, if the `rows` of a confirmed write say that it has not.
    async fn notify_late(&self, cx: &CallContext, rows: &[Row], calls: Vec<String>) {
        if !calls.is_empty() && rows.iter().any(|row| row.is(row.len() - 1)) {
            let notify = |tag| Operation::Sql(format!("SELECT {tag}, {}", calls.join(", ")));
            // They are hints: without them, waiters find out by polling.
            let _ = self.execute(cx, false, None, notify).await;
        }
    }
}

impl Register for Table {
    type Version = i64;

    fn properties(&self) -> Properties {
        Properties {
            can_claim: true,
            can_edit: true,
            writes_several: true,
            can_forget_holds: true,
            notifies: true,
            has_cheap_reads: true,
            failover_ttl: self.is_pooled().then_some(POOLED_TTL),
            ..Properties::new("postgres")
        }
    }

    async fn read(&self, cx: &CallContext, key: &str) -> Result<Option<Found<i64>>, Failure> {
        self.select(cx, key, false).await
    }

    async fn open(&self, cx: &CallContext, key: &str) -> Result<Option<Found<i64>>, Failure> {
        self.select(cx, key, true).await
    }

    async fn claim(&self, cx: &CallContext, claim: Claim<'_>) -> Result<Claimed<i64>, Failure> {
        let operation = |_| Operation::Claim {
            key: claim.key.into(),
            text: claim.text.into(),
            deadline: claim.deadline,
        };
        let rows = self.fetch(cx, operation).await?;
        let Some(grant) = batch::grant(&rows) else {
            return self.found(&rows).map(Claimed::Found);
        };
        Ok(Claimed::Granted {
            version: grant.number(1).map_err(Failure::maybe_sent)?,
            token: grant.number(2).map_err(Failure::maybe_sent)?,
        })
    }

    async fn write(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, i64>],
    ) -> Result<Written<i64>, Failure> {
        Ok(self.replace(cx, changes, None, None).await?.0)
    }

    async fn swap(&self, cx: &CallContext, swap: Swap<'_, i64>) -> Result<Swapped<i64>, Failure> {
        let key = swap.change.key;
        self.replace(cx, &[swap.change], swap.hinted, Some(key))
            .await
    }

    /// Appends and cuts commit like reads, without waiting for the disk. A crash that loses one
    /// loses no grant, and a later grant's commit flushes it.
    async fn edit(&self, cx: &CallContext, key: &str, edit: &Edit) -> Result<Edited<i64>, Failure> {
        let read = Operation::Read {
            key: key.into(),
            create: matches!(edit, Edit::Append { .. }),
        };
        let operation = |_| Operation::Edit {
            key: key.into(),
            edit: edit.clone(),
        };
        let writes = matches!(edit, Edit::Prefix { .. });
        let mut rows = match self.execute(cx, writes, Some(read), operation).await {
            Err(error) if error.remedy == Remedy::Retry => Vec::new(),
            rows => rows?,
        };
        let row = rows.pop_if(|row| row.number(0).is_ok_and(i64::is_negative));
        let mut token = 0;
        if let (Edit::Prefix { notifications, .. }, [made]) = (edit, &rows[..]) {
            token = made.number(1).map_err(Failure::maybe_sent)?;
            let calls = writes::notifications(notifications).map(|it| with_token(&it, token));
            self.notify_late(cx, &rows, calls.collect()).await;
        }
        Ok(Edited {
            is_made: !rows.is_empty(),
            token,
            found: self.found(row.as_slice()).ok().flatten(),
        })
    }

    /// A commit becomes visible if its wait for a synchronous standby is cancelled.
    fn shows_unconfirmed_writes(&self) -> bool {
        self.bounds.awaits_standbys.load(Ordering::Relaxed)
    }

    fn take_hint(&self, key: &str) -> Option<Found<i64>> {
        self.hints.take(key)
    }

    fn base(&self) -> u64 {
        let base = self.bounds.base.load(Ordering::Relaxed);
        base.try_into().unwrap_or(0)
    }

    fn grace_period(&self) -> Option<GracePeriod> {
        self.bounds.epoch.grace_period()
    }

    fn failover(&self) -> Option<Failover> {
        self.bounds.epoch.failover(self.config.clock.now())
    }

    async fn scan(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        let prefix = literal(prefix);
        let after = literal(Cursor::text(cursor)?.unwrap_or(""));
        let schema = &self.config.schema;
        let rows = self.fetch(cx, |tag| {
            Operation::Sql(format!(
                "SELECT {tag}::int8, name FROM {schema}.locks \
                 WHERE name <> '{EPOCH}' AND name > {after} AND name >= {prefix} \
                 AND starts_with(name, {prefix}) ORDER BY name LIMIT {PAGE}"
            ))
        });
        let keys = Vec::from_iter(rows.await?.iter().map(|row| (row.text(1).to_owned(), None)));
        let next = keys.last().map(|(key, _)| Cursor::new(key.clone()));
        Ok((keys, next))
    }

    async fn stale_keys(
        &self,
        cx: &CallContext,
        range: &SweepRange,
    ) -> Result<(Vec<String>, Option<String>), Failure> {
        // Only a filter, which spares the client reading every long minimum hold.
        const LEFT: &str = "split_part(split_part(entry, chr(10), 2), ' ', 5)";
        let schema = &self.config.schema;
        let (remaining, order) = lock_table::sweep_clauses(range, literal);
        let step = |tag| {
            Operation::Sql(format!(
                "SELECT {tag}::int8, name, is_over, at = {SWEEP_STEP} FROM (\
                 SELECT name, row_number() OVER ({order}) AS at, CASE \
                 WHEN name = '{EPOCH}' OR written > now() - interval '10 minutes' THEN false \
                 WHEN {LEFT} !~ '^[0-9]{{1,15}}$' THEN true \
                 ELSE written < now() - {LEFT}::int8 * interval '1 microsecond' END AS is_over \
                 FROM (SELECT name, written, entry FROM {schema}.locks WHERE {remaining} \
                 {order} LIMIT {SWEEP_STEP}) AS step) AS judged \
                 WHERE is_over OR at = {SWEEP_STEP}"
            ))
        };
        let rows = self.fetch(cx, step).await?;
        let names = |column| {
            let selected = rows.iter().filter(move |row| row.is(column));
            selected.map(|row| row.text(1).to_owned())
        };
        Ok((names(2).collect(), names(3).next()))
    }

    async fn diagnose(&self, cx: &CallContext) -> Result<Vec<Finding>, Failure> {
        let schema = &self.config.schema;
        let server = self.fetch(cx, |tag| Operation::Sql(health::server_query(tag)));
        let mut findings = health::server(last(&server.await?)?);
        let standbys = self.fetch(cx, |tag| Operation::Sql(health::replication_query(tag)));
        findings.extend(health::replication(standbys.await)?);
        let definition = self.fetch(cx, |tag| Operation::Sql(schema::definition(schema, tag)));
        for row in definition.await? {
            findings.extend(schema::examine(schema, &row)?);
        }
        let neighbours = self.fetch(cx, |tag| Operation::Sql(schema::neighbours(schema, tag)));
        findings.extend(schema::examine_neighbours(
            schema,
            last(&neighbours.await?)?,
        ));
        let now = self.fetch(cx, |tag| {
            Operation::Sql(format!("SELECT {tag}::int8, {NOW}"))
        });
        let now = async { last(&now.await?)?.number(1) };
        findings.push(skew::examine(&self.config.clock, now).await?);
        if self.bounds.lacks_timeline.load(Ordering::Relaxed) {
            findings.push(health::hidden_timeline());
        }
        findings.extend(self.is_pooled().then(health::pooler));
        findings.extend(self.config.server(0).security.findings);
        findings.extend(hosts::diagnose(&self.config).await);
        Ok(findings)
    }

    fn listen(&self, client: &ClientId, listener: Listener) {
        let _ = self.orders.send(Order::Listen(client.clone(), listener));
    }
}
