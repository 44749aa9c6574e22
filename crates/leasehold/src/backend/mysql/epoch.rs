//! Keeps fencing tokens rising when a failover or restore has lost commits.
//!
//! The row `~removed` records which server and table the locks were last used on. A client that
//! finds another one sets a new *base*, by the rule in the core's `store::tokens`.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use leasehold_core::{
    FencingToken, Instant,
    store::tokens::{self, Margins},
};

use super::{
    Config,
    edits::Reading,
    failure::Error,
    link::{Link, Reply},
    schema::{self, RESTORE_GRACE},
    server::Server,
    statement::{Row, literal},
};
use crate::{
    backend::{
        CallContext, Failure,
        common::sql::skew::{RESTORED, TOLERANCE},
    },
    sync::Mutex,
};

/// The first columns of a row that [`Stored::read`] reads, and where they come from. There is
/// always one row.
pub(super) const COLUMNS: &str = "epoch.entry, epoch.version, epoch.token, \
    TIMESTAMPDIFF(MICROSECOND, epoch.written, UTC_TIMESTAMP(6)), \
    TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";
pub(super) const FROM: &str =
    "(SELECT 1) AS one LEFT JOIN leasehold_locks AS epoch ON epoch.name = '~removed'";

/// Changes when a dump is restored, and on MariaDB also with a copy of the data directory.
pub(super) const CREATED: &str = "SELECT UNIX_TIMESTAMP(create_time) FROM information_schema.tables \
    WHERE table_schema = DATABASE() AND table_name = 'leasehold_locks'";

/// How often a client looks for a restore while it only takes free names, which the clock covers.
const RECHECK: Duration = Duration::from_secs(1);

/// Two writable servers behind one address would take turns to jump, and use up all tokens. So after
/// this many jumps without a day's pause, only one a minute is made.
const JUMP_LIMIT: u32 = 1000;
const MINUTE: i64 = 60_000_000;

/// What this process knows of the epoch.
#[derive(Debug, Default)]
pub(super) struct Epoch {
    base: AtomicU64,
    /// The token at the server's start, which may have been from an old copy.
    started: AtomicU64,
    /// The highest that was read.
    floor: AtomicU64,
    pub(super) reading: Mutex<Option<Reading>>,
    /// Whether an epoch was ever read.
    is_known: AtomicBool,
    /// The identity as it was last checked: when, and on which server.
    checked: Mutex<Option<(String, Instant, i64)>>,
}

/// The row `~removed`.
struct Stored<'a> {
    /// `None` if the row is missing, empty if no epoch has been recorded in it.
    entry: Option<&'a str>,
    base: u64,
    /// Microseconds since the base was set.
    age: i64,
    /// The server's clock.
    now: u64,
    /// New tokens are above this.
    floor: u64,
}

/// What this process knew before it sent a query. Anything later may be newer than the reply.
#[derive(Clone, Copy)]
pub(super) struct Memory {
    base: u64,
    is_known: bool,
}

impl<'a> Stored<'a> {
    fn read(row: &'a Row) -> Result<Self, Error> {
        let number = |column| row.get::<i64>(column).unwrap_or(0);
        let positive = |number: i64| number.max(0).cast_unsigned();
        let entry = row.text(0);
        let age = number(3);
        let has_epoch = entry.is_some_and(|it| !it.is_empty());
        let base = if has_epoch { positive(number(1)) } else { 0 };
        let mut stored = Self {
            entry,
            base,
            age,
            now: positive(row.get(4)?),
            floor: positive(number(2)),
        };
        stored.floor = stored.floor.max(stored.rule().token_time(stored.now));
        Ok(stored)
    }

    const fn rule(&self) -> tokens::Epoch<u64> {
        let base = self.base;
        let since = self.now.saturating_sub_signed(self.age);
        tokens::Epoch { base, since }
    }

    /// The base of a new epoch, given the highest `known` token and the client's clock.
    fn next_base(&self, known: u64, client: u64) -> u64 {
        let due = Margins::SHIPPED.due(self.rule(), self.now, client);
        let base = Margins::SHIPPED.next_base(known, due, (self.entry == Some(RESTORED)).into());
        base.min(FencingToken::MAX.get())
    }

    /// The identity, and the number of recent jumps.
    fn epoch(&self) -> Option<(&'a str, u32)> {
        let entry = self.entry.filter(|it| !it.is_empty())?;
        let parts = entry.rsplit_once(" jumps ");
        let parts = parts.and_then(|(identity, jumps)| Some((identity, jumps.parse().ok()?)));
        Some(parts.unwrap_or((entry, 0)))
    }

    fn is_current(&self, identity: &str, memory: Memory) -> bool {
        self.epoch().is_some_and(|it| it.0 == identity) && self.base >= memory.base
    }
}

impl Epoch {
    pub(super) fn base(&self) -> u64 {
        self.base.load(SeqCst).max(self.started.load(SeqCst))
    }

    pub(super) fn is_unread(&self) -> bool {
        !self.is_known.load(SeqCst)
    }

    pub(super) fn memory(&self) -> Memory {
        Memory {
            base: self.base.load(SeqCst),
            is_known: self.is_known.load(SeqCst),
        }
    }

    /// Whether a read should include [`CREATED`], because the last check may expire before its reply.
    pub(super) fn is_check_due(&self, now: Instant) -> bool {
        self.checked
            .lock()
            .as_ref()
            .is_none_or(|it| now - it.1 > RECHECK / 2)
    }

    /// The floor in `row`, and whether it covers all lost commits. If not, [`Self::advance`] is due.
    /// With `recheck`, it looks for a restore even if it has just done so.
    pub(super) async fn judge(
        &self,
        cx: &CallContext,
        link: &Link,
        (server, row): (&Server, &Row),
        memory: Memory,
        recheck: bool,
        identity: Option<String>,
    ) -> Result<(u64, Standing), Error> {
        let stored = Stored::read(row)?;
        // A start in the future is a clock step.
        if server.started <= stored.now {
            self.started
                .store(stored.rule().token_time(server.started), SeqCst);
        }
        if stored.epoch().is_none() && !memory.is_known {
            return Ok((stored.floor, Standing::Unrecorded));
        }
        let now = link.config().clock.now();
        let checked = self.checked.lock().clone();
        let is_recent = |it: &(_, Instant, i64)| now - it.1 < RECHECK && it.2 == server.salt;
        let cached = checked.filter(|it| !recheck && is_recent(it));
        let identity = match identity.or(cached.map(|it| it.0)) {
            Some(identity) => identity,
            None => self.identify(&link.query(cx, CREATED).await?, 0, now),
        };
        if !identity.starts_with(&server.identity) || !stored.is_current(&identity, memory) {
            return Ok((stored.floor, Standing::Outdated));
        }
        // Without a jump, the table was new or emptied, and nobody expects it to have kept a lock.
        let age = stored.epoch().filter(|it| it.1 > 0).map(|_| stored.age);
        let Config { grace, clock, .. } = link.config();
        link.epoch.observe(stored.base, age, *grace, clock.now());
        if self.base.fetch_max(stored.base, SeqCst) < stored.base && memory.is_known {
            link.recheck();
        }
        self.floor.fetch_max(stored.floor, SeqCst);
        *self.reading.lock() = Some(Reading {
            salt: server.salt,
            is_semi_sync: server.semi_sync.is_some(),
            floor: stored.floor,
            clocks: (stored.now, now),
        });
        self.is_known.store(true, SeqCst);
        Ok((stored.floor, Standing::Current))
    }

    /// Records the present server and table. It sets a base unless this is the first record, as far as
    /// this process can tell. Another client may be faster.
    pub(super) async fn advance(&self, cx: &CallContext, link: &Link) -> Result<(), Error> {
        let memory = self.memory();
        let now = link.config().clock.now();
        let greatest = "SELECT COALESCE(MAX(token), 0) FROM leasehold_locks";
        let query = format!("SELECT {COLUMNS}, ({greatest}), ({CREATED}) FROM {FROM}");
        let reply = link.query(cx, &query).await?;
        let identity = self.identify(&reply, 6, now);
        let row = reply.first()?;
        let stored = Stored::read(row)?;
        let Some(old) = stored.entry else {
            if memory.is_known {
                link.config()
                    .clock
                    .sleep_until(now.after(RESTORE_GRACE))
                    .await;
            }
            return link.execute(cx, &schema::raise_removed(0)).await;
        };
        if stored.is_current(&identity, memory) {
            return Ok(());
        }
        let mut base = 0;
        let mut jumps = 0;
        if stored.epoch().is_some() || memory.is_known {
            let recent = stored.epoch().filter(|_| stored.age < 24 * 60 * MINUTE);
            jumps = (recent.map_or(0, |it| it.1)).saturating_add(stored.epoch().is_some().into());
            if jumps > JUMP_LIMIT && stored.age.abs() < MINUTE {
                let failure = Failure::unavailable("the primary keeps changing");
                let hint = "the URL must lead to one writable server, or to one cluster";
                return Err(failure.with_hint(hint).into());
            }
            let known = stored.floor.max(self.floor.load(SeqCst));
            let known = known.max(row.get::<i64>(5)?.max(0).cast_unsigned());
            base = stored.next_base(known, link.config().clock.wall_micros());
        }
        let update = format!(
            "UPDATE leasehold_locks SET version = {base}, token = GREATEST(token, {base}), \
             written = UTC_TIMESTAMP(6), entry = {} \
             WHERE name = '~removed' AND version = {} AND entry = {}",
            literal(&format!("{identity} jumps {jumps}")),
            row.get::<i64>(1)?,
            literal(old),
        );
        let is_same = |server: &Server| server.salt == reply.server.salt;
        let write = |server: &Server| Vec::from_iter(is_same(server).then(|| update.clone()));
        if link.commit(cx, write).await? && base > stored.now + TOLERANCE {
            let server = link.config();
            tracing::info!(%server, base, "fencing tokens jump after a failover or restore");
        }
        Ok(())
    }

    /// The identity of the server and of the table, whose creation time is in `column`. That time
    /// differs between the nodes of a cluster.
    /// Notes the identity that `reply` shows, with [`CREATED`] in `column`.
    pub(super) fn identify(&self, reply: &Reply, column: usize, now: Instant) -> String {
        let Reply { server, rows } = reply;
        let created = rows.first().and_then(|it| it.text(column));
        let created = created.filter(|_| !server.is_cluster);
        let identity = format!("{} table {}", server.identity, created.unwrap_or("-"));
        *self.checked.lock() = Some((identity.clone(), now, server.salt));
        identity
    }
}

/// How the stored epoch relates to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Current,
    /// The tables have no epoch yet.
    Unrecorded,
    /// Commits may have been lost since it was recorded.
    Outdated,
}
