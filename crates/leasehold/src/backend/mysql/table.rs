//! The table as a register: one row for each name.
//!
//! A name that is free keeps its row for some minutes. Then it goes, and the row `~removed` takes
//! over the greatest fencing token of all that went: what a name gives in its next life is above.
//!
//! A client sees a row's version XOR the server's salt, so a compare-and-swap fails on any other
//! server. Its fencing token was chosen before the failover, and a lost commit may have passed it.
//! The client applies the salt: in a statement, a replica would evaluate it differently.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::{Instant, register::GracePeriod};

use super::{
    epoch::{self, Epoch, Memory, Standing},
    failure::Error,
    health,
    link::{Link, Reads, Reply},
    notifications::Notifications,
    recent::RecentKeys,
    replication, schema,
    server::Server,
    statement::{Row, binary, literal},
};
use crate::{
    backend::{
        CallContext, ClientId, Cursor, Failure, Finding,
        common::{skew, sql},
        register::{
            Change, Edit, Edited, Failover, Found, Listener, Properties, Register, SWEEP_STEP,
            ScannedKeys, Swap, Swapped, SweepRange, Written,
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

/// The columns that [`found`] reads.
const VALUE: &str =
    "it.version, it.entry, TIMESTAMPDIFF(MICROSECOND, it.written, UTC_TIMESTAMP(6))";

/// Whether a row's first holder or waiter seems to have expired. It is only a filter, which spares
/// the client reading every long minimum hold.
const SEEMS_OVER: &str = "NOT is_free AND written < UTC_TIMESTAMP(6) - INTERVAL 10 MINUTE \
    AND TIMESTAMPDIFF(MICROSECOND, written, UTC_TIMESTAMP(6)) > SUBSTRING_INDEX(SUBSTRING_INDEX(\
    SUBSTRING_INDEX(SUBSTRING_INDEX(entry, '\n', 2), '\n', -1), ' ', 5), ' ', -1) + 0";

const UNUSED: &str = "SELECT name, version, token FROM leasehold_locks WHERE is_free = TRUE \
    AND written < UTC_TIMESTAMP(6) - INTERVAL 10 MINUTE AND name <> '~removed'";

/// How many free rows one statement deletes. It takes three round trips and two commits.
const PURGE_BATCH: usize = 256;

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
            match self
                .select(cx, key, true, Some(self.insert_if_missing(key)))
                .await
            {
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
        self.link.execute(cx, &self.insert_empty(key)).await?;
        self.select(cx, key, true, None).await
    }

    /// Statements that insert an empty row, unless there is one or a restore has yet to fill the
    /// table. That row grants nothing, so the epoch can be judged afterwards.
    ///
    /// An `INSERT` that changes nothing would still lock the row, and with MariaDB's default binary
    /// log format wait for the disk and for replicas.
    fn insert_if_missing(&self, key: &str) -> String {
        format!(
            "SELECT IF(EXISTS ({}) AND NOT EXISTS (SELECT 1 FROM leasehold_locks WHERE name = {}), \
             {}, 'DO 0') INTO @leasehold; \
             PREPARE leasehold FROM @leasehold; EXECUTE leasehold; DEALLOCATE PREPARE leasehold",
            schema::HAS_REMOVED,
            literal(key),
            binary(self.insert_empty(key).as_bytes())
        )
    }

    /// `INSERT IGNORE` would also hide errors, such as a truncated name.
    fn insert_empty(&self, key: &str) -> String {
        format!(
            "INSERT INTO leasehold_locks (name, version, written, token, is_free, entry) \
             VALUES ({}, {}, UTC_TIMESTAMP(6), 0, TRUE, '') \
             ON DUPLICATE KEY UPDATE version = version",
            literal(key),
            self.new_version()
        )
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

    /// Deletes the rows of names that have been free for a while. It holds no row lock between
    /// statements, and a row that was written meanwhile stays.
    async fn sweep(&self, cx: &CallContext) -> Result<(), Error> {
        let select = format!("{UNUSED} LIMIT {PURGE_BATCH}");
        loop {
            let mut greatest = 0;
            let mut unchanged = Vec::new();
            for row in self.link.query(cx, &select).await?.rows {
                let name = row.bytes(0).unwrap_or_default();
                let version = row.get::<i64>(1)?;
                unchanged.push(format!("name = {} AND version = {version}", binary(name)));
                greatest = row.get::<i64>(2)?.max(greatest);
            }
            if unchanged.is_empty() {
                return Ok(());
            }
            self.link
                .execute(cx, &schema::raise_removed(greatest))
                .await?;
            // Otherwise it would go on deleting rows one by one, as they come of age.
            let is_last = unchanged.len() < PURGE_BATCH;
            let unchanged = unchanged.join(" OR ");
            let delete = format!("DELETE FROM leasehold_locks WHERE {unchanged}");
            if !self.link.commit(cx, |_| vec![delete.clone()]).await? || is_last {
                return Ok(());
            }
        }
    }

    async fn names(&self, cx: &CallContext, select: &str) -> Result<Vec<String>, Failure> {
        let reply = schema::with_tables(cx, &self.link, || self.link.query(cx, select)).await?;
        let names = reply.rows.iter().filter_map(|it| it.text(0));
        Ok(names.map(Into::into).collect())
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
        let (remaining, order) = sql::sweep_clauses(range, |it| binary(it.as_bytes()));
        let rows = format!("SELECT name FROM leasehold_locks WHERE {remaining}");
        let last = format!("{rows} {order} LIMIT {}, 1", SWEEP_STEP - 1);
        let last = self.names(cx, &last).await?.pop();
        let up_to = if range.is_descending { ">=" } else { "<=" };
        let bound = |last: &String| format!("AND name {up_to} {}", binary(last.as_bytes()));
        let bound = last.as_ref().map(bound).unwrap_or_default();
        let over = format!("{rows} {bound} AND ({SEEMS_OVER}) IS TRUE LIMIT {SWEEP_STEP}");
        Ok((self.names(cx, &over).await?, last))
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

/// The query for the row of `key` and the epoch; with `identifies`, also for the table's identity.
/// A row whose entry begins with the line `unless` is left out.
pub(super) fn query(key: &str, identifies: bool, unless: Option<&str>) -> String {
    let created = if identifies { epoch::CREATED } else { "NULL" };
    let differs = |line: &str| {
        format!(
            " AND LEFT(it.entry, {}) <> {}",
            line.len(),
            binary(line.as_bytes())
        )
    };
    format!(
        "SELECT {}, {VALUE}, it.is_free, ({created}) \
         FROM {} LEFT JOIN leasehold_locks AS it ON it.name = {}{}",
        epoch::COLUMNS,
        epoch::FROM,
        literal(key),
        unless.map(differs).unwrap_or_default(),
    )
}

/// The query for the next rows that are in use and whose names begin with `prefix`.
fn page(prefix: &str, after: Option<&str>) -> String {
    let length = prefix.len();
    let prefix = binary(prefix.as_bytes());
    let after = binary(after.unwrap_or("").as_bytes());
    format!(
        "SELECT name, {VALUE} FROM leasehold_locks AS it WHERE NOT is_free AND name > {after} \
         AND name >= {prefix} AND LEFT(name, {length}) = {prefix} ORDER BY name LIMIT 256"
    )
}

/// The [`VALUE`] that begins at `column`.
fn found(
    row: &Row,
    column: usize,
    floor: u64,
    server: &Server,
) -> Result<Option<Found<i64>>, Error> {
    if row.bytes(column).is_none() {
        return Ok(None);
    }
    // A clock that was set back gives less than nothing.
    let age = |micros: i64| Duration::from_micros(micros.try_into().unwrap_or(0));
    Ok(Some(Found {
        version: row.get::<i64>(column)? ^ server.salt,
        text: row.get(column + 1)?,
        age: row.get(column + 2).ok().map(age),
        floor,
    }))
}

fn update(change: &Change<'_, i64>, seen: i64, version: i64) -> String {
    format!(
        "UPDATE leasehold_locks SET version = {version}, written = UTC_TIMESTAMP(6), token = {}, \
         is_free = {}, entry = {} WHERE name = {} AND version = {seen}",
        change.last_token,
        change.is_free,
        literal(change.text),
        literal(change.key)
    )
}
