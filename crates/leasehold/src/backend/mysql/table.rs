//! The table as a register: one row for each name.
//!
//! A name that is free keeps its row for some minutes. Then it goes, and the row `~removed` takes
//! over the greatest fencing token of all that went: what a name gives in its next life is above.
//!
//! A client sees a row's version XOR the server's salt, so a compare-and-swap fails on any other
//! server. Its fencing token was chosen before the failover, and a lost commit may have passed it.
//! The client applies the salt: in a statement, a replica would evaluate it differently.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use leasehold_core::{Instant, register::GracePeriod};

use super::{
    epoch::{Epoch, Memory, Standing},
    failure::Error,
    health,
    link::{Link, Reads, Reply},
    notifications::Notifications,
    recent::RecentKeys,
    replication,
    rows::{found, insert_empty, insert_if_missing, page, query, update},
    schema,
    server::Server,
    statement::literal,
};
use crate::{
    backend::{
        CallContext, ClientId, Cursor, Failure, Finding,
        common::sql::skew,
        register::{
            Change, Edit, Edited, Failover, Found, Listener, Properties, Register, ScannedKeys,
            Swap, Swapped, SweepRange, Written,
        },
    },
    error::ErrorKind,
};

/// The rows of one database.
#[derive(Debug)]
pub struct Table {
    pub(super) link: Arc<Link>,
    pub(super) notifications: Notifications,
    pub(super) epoch: Epoch,
    recent: RecentKeys,
    /// The server has refused `PREPARE` or a user variable. Each refusal costs a connection.
    lacks_prepare: AtomicBool,
    /// It has accepted them.
    has_variables: AtomicBool,
    /// The last name that was read for an acquire had a holder or a waiter.
    was_held: AtomicBool,
}

const NOW: &str = "SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

/// The version that a join has looked at.
const SEEN: &str = "@leasehold_version";

/// How often a read is repeated because the epoch had to advance.
const ADVANCES: u32 = 8;

impl Table {
    pub(super) fn new(link: Arc<Link>) -> Self {
        Self {
            link,
            notifications: Notifications::new(),
            epoch: Epoch::default(),
            recent: RecentKeys::default(),
            lacks_prepare: AtomicBool::new(false),
            has_variables: AtomicBool::new(false),
            was_held: AtomicBool::new(false),
        }
    }

    /// A version that no value had before.
    pub(super) fn new_version(&self) -> i64 {
        (self.link.config().random.bits() >> 1).cast_signed()
    }

    fn is_check_due(&self) -> bool {
        self.epoch.is_check_due(self.link.config().clock.now())
    }

    /// Reads the row of `key` and the epoch in one snapshot; with `opens`, for an acquire.
    /// The statements in `insert` precede the first read, in the same round trip.
    async fn select(
        &self,
        cx: &CallContext,
        key: &str,
        opens: bool,
        mut insert: Option<String>,
    ) -> Result<Option<Found<i64>>, Error> {
        // The check for a restore follows every read of a held name, so it saves a round trip here.
        let identifies = opens && self.was_held.load(Relaxed) || self.is_check_due();
        let select = query(key, identifies, None);
        for _ in 0..ADVANCES {
            let memory = self.epoch.memory();
            let sent = self.link.config().clock.now();
            let reply = match insert.take() {
                Some(insert) => {
                    self.link
                        .open(cx, &format!("{insert}; {select}"), true)
                        .await?
                }
                None if opens => self.link.open(cx, &select, false).await?,
                None => self.link.query(cx, &select).await?,
            };
            let server = &*reply.server;
            let row = reply.first()?;
            let identity = identifies.then(|| self.epoch.identify(&reply, 9, sent));
            // A holder's token may be passed on, which is wrong after a restore.
            let recheck = opens && row.text(8) == Some("0");
            if opens {
                self.was_held.store(recheck, Relaxed);
            }
            let judged = self
                .epoch
                .judge(cx, &self.link, (server, row), memory, recheck, identity);
            let (floor, standing) = judged.await?;
            if standing == Standing::Outdated || standing == Standing::Unrecorded && opens {
                match self.epoch.advance(cx, &self.link).await {
                    Ok(()) => continue,
                    // A user who may only read grants nothing.
                    Err(error) if !opens && error.failure.kind() == ErrorKind::Denied => {}
                    Err(error) => return Err(error),
                }
            }
            return found(row, 5, floor, server);
        }
        Err(Failure::unavailable("the primary keeps changing").into())
    }

    async fn select_or_insert(
        &self,
        cx: &CallContext,
        key: &str,
    ) -> Result<Option<Found<i64>>, Error> {
        if !self.lacks_prepare.load(Relaxed)
            && self.recent.insert(key, self.link.config().clock.now())
        {
            let insert = insert_if_missing(key, self.new_version());
            match self.select(cx, key, true, Some(insert)).await {
                // It failed before `EXECUTE`, as at the limit of `max_prepared_stmt_count`.
                Err(error) if error.number.is_some() && matches!(error.completed, 1 | 2) => {
                    let is_lasting = error.completed == 2 || error.is_unsupported();
                    self.lacks_prepare.store(is_lasting, Relaxed);
                }
                // TiDB parses the whole request first, and has no `SELECT ... INTO @variable`.
                Err(error) if error.is_unsupported() => self.lacks_prepare.store(true, Relaxed),
                found => return found.inspect(|_| self.has_variables.store(true, Relaxed)),
            }
        }
        if let Some(found) = self.select(cx, key, true, None).await? {
            return Ok(Some(found));
        }
        let insert = insert_empty(key, self.new_version());
        self.link.execute(cx, &insert).await?;
        self.select(cx, key, true, None).await
    }

    /// Makes all `changes` or none. If they are a `swap` that loses, it may return the row.
    async fn replace(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, i64>],
        swap: Option<&Swap<'_, i64>>,
    ) -> Result<Swapped<i64>, Failure> {
        let memory = self.epoch.memory();
        let sent = self.link.config().clock.now();
        let version = self.new_version();
        let pairs = changes
            .iter()
            .map(|it| Some((it, *it.seen?, self.notifications.sending(it, sent))));
        // Nothing is created here: `open` did, or the row is gone.
        let Some(mut pairs) = pairs.collect::<Option<Vec<_>>>() else {
            return Ok((Written::Changed, None));
        };
        // In one order, so that two never wait for each other.
        pairs.sort_by_key(|(change, ..)| change.key);
        // An `UPDATE` waits for the row even if its version is long gone, and InnoDB slows to a crawl
        // when a crowd waits for one row. So a join first looks at the version, which takes no lock.
        let is_join = swap.is_some_and(|it| it.opens && it.change.notifications.is_empty());
        let look = (is_join && self.has_variables.load(Relaxed)).then(|| {
            let key = literal(changes[0].key);
            format!("SELECT MAX(version) INTO {SEEN} FROM leasehold_locks WHERE name = {key}")
        });
        let writes = |server: &Server| {
            let mut writes = Vec::new();
            for (change, seen, notifications) in &pairs {
                let seen = seen ^ server.salt;
                let write = update(change, seen, version ^ server.salt);
                writes.push(match look {
                    Some(_) => format!("{write} AND {SEEN} = {seen}"),
                    None => write,
                });
                writes.extend(notifications.clone());
            }
            writes
        };
        // An acquire may inherit a holder's token, so it always checks for a restore.
        let identifies = swap.is_some_and(|it| it.opens || self.is_check_due());
        let select = swap.map(|it| query(it.change.key, identifies, it.change.text.lines().next()));
        let (before, after) = (look.as_deref(), select.as_deref());
        let commit = || {
            Box::pin(
                self.link
                    .commit_or_read(cx, writes, Reads { before, after }),
            )
        };
        let reply = match schema::with_tables(cx, &self.link, commit).await? {
            Ok(()) => return Ok((Written::Done(vec![Some(version); changes.len()]), None)),
            Err(None) => return Ok((Written::Changed, None)),
            Err(Some(reply)) => reply,
        };
        let winner = self.returned(cx, &reply, memory, identifies.then_some(sent));
        Ok((Written::Changed, winner.await))
    }

    /// The row in a `reply` that came with a write. It shows the table's identity if that was asked
    /// for, at the instant `identified`.
    pub(super) async fn returned(
        &self,
        cx: &CallContext,
        reply: &Reply,
        memory: Memory,
        identified: Option<Instant>,
    ) -> Option<Found<i64>> {
        let (server, row) = (&*reply.server, reply.first().ok()?);
        let identity = identified.map(|sent| self.epoch.identify(reply, 9, sent));
        let judged = (self.epoch).judge(cx, &self.link, (server, row), memory, false, identity);
        // Anything else is left to the next read.
        let (floor, Standing::Current) = judged.await.ok()? else {
            return None;
        };
        found(row, 5, floor, server).ok()?
    }
}

impl Register for Table {
    type Version = i64;

    fn properties(&self) -> Properties {
        Properties {
            max_in_flight: super::pool::MOST,
            writes_several: true,
            can_forget_holds: true,
            notifies: true,
            polls: true,
            can_edit: true,
            has_cheap_reads: true,
            ..Properties::new("mysql")
        }
    }

    async fn read(&self, cx: &CallContext, key: &str) -> Result<Option<Found<i64>>, Failure> {
        schema::with_tables(cx, &self.link, || {
            Box::pin(self.select(cx, key, false, None))
        })
        .await
    }

    async fn open(&self, cx: &CallContext, key: &str) -> Result<Option<Found<i64>>, Failure> {
        let found =
            schema::with_tables(cx, &self.link, || Box::pin(self.select_or_insert(cx, key)))
                .await?;
        Ok(found.inspect(|it| {
            self.notifications
                .observe(&it.text, self.link.config().clock.now())
        }))
    }

    async fn write(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, i64>],
    ) -> Result<Written<i64>, Failure> {
        Ok(self.replace(cx, changes, None).await?.0)
    }

    async fn swap(&self, cx: &CallContext, swap: Swap<'_, i64>) -> Result<Swapped<i64>, Failure> {
        self.replace(cx, &[swap.change], Some(&swap)).await
    }

    async fn edit(&self, cx: &CallContext, key: &str, edit: &Edit) -> Result<Edited<i64>, Failure> {
        self.make_edit(cx, key, edit).await
    }

    /// Only the writer learns whether a replica has acknowledged its commit.
    fn shows_unconfirmed_writes(&self) -> bool {
        let reading = *self.epoch.reading.lock();
        self.link.config().requires_semi_sync || reading.is_none_or(|it| it.is_semi_sync)
    }

    fn base(&self) -> u64 {
        self.epoch.base()
    }

    fn grace_period(&self) -> Option<GracePeriod> {
        self.link.epoch.grace_period()
    }

    /// A client that has only listed names has not read the epoch yet.
    fn failover(&self) -> Option<Failover> {
        let failover = self.link.epoch.failover(self.link.config().clock.now());
        failover.or_else(|| self.epoch.is_unread().then(Failover::default))
    }

    /// With the values, because reading each would take many round trips on a small pool.
    async fn scan(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScannedKeys<i64>, Failure> {
        let select = page(prefix, Cursor::text(cursor)?);
        let reply = schema::with_tables(cx, &self.link, || self.link.query(cx, &select)).await?;
        let mut keys = Vec::new();
        for row in &reply.rows {
            if let Some(key) = row.text(0) {
                // A listing grants no token, so it needs no floor.
                keys.push((key.to_owned(), found(row, 1, 0, &reply.server)?));
            }
        }
        let next = keys.last().map(|(key, _)| Cursor::new(key.clone()));
        Ok((keys, next))
    }

    async fn purge(&self, cx: &CallContext) -> Result<(), Failure> {
        Ok(self.sweep(cx).await?)
    }

    async fn stale_keys(
        &self,
        cx: &CallContext,
        range: &SweepRange,
    ) -> Result<(Vec<String>, Option<String>), Failure> {
        self.find_stale(cx, range).await
    }

    async fn diagnose(&self, cx: &CallContext) -> Result<Vec<Finding>, Failure> {
        let mut findings = health::examine(cx, &self.link).await?;
        let now = async { self.link.query(cx, NOW).await?.first()?.get(0) };
        findings.push(skew::examine(&self.link.config().clock, now).await?);
        findings.extend(replication::examine(cx, &self.link).await?);
        findings.extend(schema::examine(cx, &self.link).await?);
        Ok(findings)
    }

    fn listen(&self, client: &ClientId, listener: Listener) {
        self.link.report_to(&listener);
        self.notifications.listen(client, listener, &self.link);
    }
}
