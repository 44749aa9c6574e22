//! Keeps fencing tokens rising when the server has lost commits.
//!
//! Tokens come from the sequence `numbers`, which a failover or a restore sets back. Two rules put
//! it above every lost token again, before a client uses the server:
//!
//! - The sequence is advanced to the server's clock, in microseconds. In between it falls behind,
//!   so the clock bounds the tokens that were lost.
//! - The row [`EPOCH`] records which server and sequence were last in use. If they differ, or the
//!   sequence has gone back, a new epoch begins, by the rule in the core's `store::tokens`. No token
//!   at or below its *base* is handed out again, not even that of a restored shared lock.

use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::{
    Instant,
    store::tokens::{Epoch, Margins, Number},
};

use super::{
    batch::literal,
    config::Config,
    connection::{Connection, Row, last},
    failure::Error,
    schema::{self, HAS_PASSED, Prepared, Privileges},
    writes::WAITS,
};
use crate::backend::{
    Failure,
    common::sql::{
        epoch::LatestEpoch,
        skew::{RESTORED, TOLERANCE},
    },
};

/// The server's clock in microseconds since 1970.
pub(super) const NOW: &str = "(date_part('epoch', clock_timestamp()) * 1000000)::int8";

/// The reserved row: `version` is the base, `written` when it was set, `entry` the identity.
pub(super) const EPOCH: &str = "~epoch";

pub(super) const GAP: i64 = Margins::SHIPPED.gap.cast_signed();

/// The first key of the advisory lock, "leas" in ASCII. The second is the sequence's OID.
pub(super) const LOCK_CLASS: i32 = 0x6c65_6173;

/// Changes with a promotion, a point-in-time recovery, and a move to another cluster.
const TIMELINE: &str = "(SELECT system_identifier FROM pg_control_system()) || '/' \
    || left(pg_walfile_name(pg_current_wal_lsn()), 8)";

/// Changes with a restart, a failover behind a pooler, and a restore that recreates the sequence.
pub(super) fn salt(schema: &str) -> String {
    format!(
        "hashfloat8extended(date_part('epoch', pg_postmaster_start_time()), \
         '{schema}.numbers'::regclass::int8)"
    )
}

/// Converts between the stored `version` of a row and the one that a client sees, either way.
///
/// The client's depends on the [`salt`], so a compare-and-swap fails on any other server. Its
/// fencing token was chosen before the failover, and a lost commit may have used it.
pub(super) fn salted(schema: &str, version: impl Display) -> String {
    format!("({version} # {})", salt(schema))
}

/// The query for [`Sequence::observe`]. A server that has become read-only counts as another one.
pub(super) fn status(schema: &str) -> String {
    const READ_ONLY: &str = "current_setting('transaction_read_only')::bool::int4";
    let last = format!("coalesce(pg_sequence_last_value('{schema}.numbers'), 0)");
    format!(
        "SELECT {NOW}, {} # {READ_ONLY}, {last}, {WAITS}",
        salt(schema)
    )
}

/// What the session tells the table.
#[derive(Debug, Default)]
pub(super) struct Bounds {
    /// The sequence's value at the last read.
    pub(super) floor: AtomicI64,
    pub(super) base: AtomicI64,
    pub(super) epoch: LatestEpoch,
    /// The server does not show its timeline, so a failover begins no epoch.
    pub(super) lacks_timeline: AtomicBool,
    /// The connection goes through a pooler.
    pub(super) is_pooled: AtomicBool,
    /// `synchronous_standby_names` was set at the last read.
    pub(super) awaits_standbys: AtomicBool,
}

/// What a session knows of the server that it has caught up on.
#[derive(Debug, Default)]
pub(super) struct Sequence {
    pub(super) bounds: Arc<Bounds>,
    pub(super) salt: i64,
    identity: Option<String>,
    /// The server's clock, and the client's a little later.
    clocks: Option<(i64, Instant)>,
}

impl Sequence {
    pub(super) fn floor(&self) -> i64 {
        self.bounds.floor.load(Relaxed)
    }

    /// Changes whenever the server may have lost a lock.
    pub(super) fn incarnation(&self) -> (i64, i64) {
        (self.salt, self.bounds.base.load(Relaxed))
    }

    /// A time that the server's clock has reached by a claim's deadline at `instant`, allowing 1 % of
    /// drift. It is zero in a grace period, which the claim may have been made before.
    pub(super) fn deadline(&self, instant: Instant, now: Instant) -> i64 {
        let period = self.bounds.epoch.grace_period();
        let is_paused = period.is_some_and(|it| it.lasts(now));
        (self.clocks.filter(|_| !is_paused)).map_or(0, |(server, local)| {
            let elapsed = i64::try_from((instant - local).as_micros()).unwrap_or(0);
            server.saturating_add(elapsed - elapsed / 100)
        })
    }

    /// The salt, or zero in a grace period, which an edit may have been drafted before.
    pub(super) fn open_salt(&self, now: Instant) -> i64 {
        let period = self.bounds.epoch.grace_period();
        match period.is_some_and(|it| it.lasts(now)) {
            true => 0,
            false => self.salt,
        }
    }

    /// Takes in a row that begins with [`NOW`], and had arrived by `now`.
    pub(super) fn observe_clock(&mut self, row: &Row, now: Instant) -> Result<(), Failure> {
        self.clocks = Some((row.number(0)?, now));
        Ok(())
    }

    /// Takes in the row of a granted claim, whose statement has made the checks of
    /// [`observe`](Self::observe).
    pub(super) fn observe_grant(&mut self, row: &Row, now: Instant) -> Result<(), Failure> {
        let drawn = row.number::<i64>(2)? - 1;
        self.bounds.floor.fetch_max(drawn, Relaxed);
        self.clocks = Some((row.number(3)?, now));
        Ok(())
    }

    /// Takes in the row of [`status`]. The reads of its transaction count only if this returns
    /// `true`: the server is the same, and the sequence has neither gone back nor jumped.
    pub(super) fn observe(&mut self, row: &Row, now: Instant) -> Result<bool, Failure> {
        let (salt, value): (i64, i64) = (row.number(1)?, row.number(2)?);
        let is_current = salt == self.salt && (0..GAP).contains(&(value - self.floor()));
        if is_current {
            self.bounds.floor.store(value, Relaxed);
            self.bounds.awaits_standbys.store(row.is(3), Relaxed);
            self.observe_clock(row, now)?;
        } else {
            // Even if the former server returns, nothing is granted before the next catch-up.
            self.salt = 0;
        }
        Ok(is_current)
    }

    /// Asks for the [`status`], and [observes](Self::observe) it.
    pub(super) async fn check(
        &mut self,
        connection: &mut Connection,
        config: &Config,
    ) -> Result<bool, Error> {
        let rows = connection.query(&status(&config.schema)).await?;
        Ok(self.observe(last(&rows)?, config.clock.now())?)
    }

    /// Advances the sequence, in a transaction that starts with `begin`.
    pub(super) async fn catch_up(
        &mut self,
        connection: &mut Connection,
        config: &Config,
        privileges: Privileges,
        begin: &str,
    ) -> Result<(), Error> {
        let sql = |it: &str| format!("{begin}{}", self.sql(config, privileges, it).concat());
        let sent = config.clock.now();
        let rows = self.query_with_timeline(connection, config, sql).await?;
        Ok(self.observe_catch_up(&rows, config, sent)?)
    }

    /// Advances a sequence that is still current. It writes no row, which could collide with a restore.
    pub(super) async fn follow_clock(
        &mut self,
        connection: &mut Connection,
        config: &Config,
        mut privileges: Privileges,
        begin: &str,
    ) -> Result<(), Error> {
        privileges.writes_table = false;
        let [lock, advance, _] = self.sql(config, privileges, TIMELINE);
        if self.check(connection, config).await? {
            let sql = format!("{begin}{lock}{advance}{}", status(&config.schema));
            self.observe(last(&connection.query(&sql).await?)?, config.clock.now())?;
        }
        Ok(())
    }

    /// Checks the table and catches up in one round trip. The server skips the catch-up unless the
    /// check passes. `None` if the table, a privilege or PL/pgSQL is missing.
    pub(super) async fn check_and_catch_up(
        &mut self,
        connection: &mut Connection,
        config: &Config,
        begin: &str,
    ) -> Result<Option<Prepared>, Error> {
        let all = Privileges {
            writes_table: true,
            sets_sequence: true,
        };
        let sql = |timeline: &str| {
            let [epoch, advance, state] = self.sql(config, all, timeline).map(|it| literal(&it));
            // A condition instead of an error keeps the server's log clean. Only cursors can
            // return rows from such a block.
            let block = literal(&format!(
                "DECLARE outcome text; epoch refcursor := 'epoch'; state refcursor := 'state'; \
                 BEGIN IF {HAS_PASSED} THEN EXECUTE {epoch} INTO outcome; EXECUTE {advance}; \
                 OPEN epoch FOR SELECT outcome; OPEN state FOR EXECUTE {state}; \
                 ELSE OPEN epoch FOR SELECT WHERE false; OPEN state FOR SELECT WHERE false; \
                 END IF; END"
            ));
            // The check reads defaults that `begin` overrides, but no query may precede this level.
            format!(
                "SET LOCAL transaction_isolation = 'read committed'; {}; \
                 {begin}DO {block}; FETCH epoch; FETCH state",
                schema::recorded_check(config)
            )
        };
        let sent = config.clock.now();
        let rows = match self.query_with_timeline(connection, config, sql).await {
            Err(error) if error.is_unsupported() => return Ok(None),
            rows => rows?,
        };
        let Some((check, caught_up @ [_, _])) = rows.split_at_checked(2) else {
            return Ok(None);
        };
        let prepared = schema::evaluate(connection, config, check)?;
        self.observe_catch_up(caught_up, config, sent)?;
        Ok(prepared)
    }

    /// Runs what `sql` makes of the server's timeline, or of the stored one if that is hidden.
    async fn query_with_timeline(
        &self,
        connection: &mut Connection,
        config: &Config,
        sql: impl Fn(&str) -> String + Send + Sync,
    ) -> Result<Vec<Row>, Error> {
        let mut rows = connection.query(&sql(TIMELINE)).await;
        let lacks_timeline = rows.as_ref().is_err_and(Error::is_unsupported);
        if lacks_timeline {
            let stored = in_epoch(&config.schema, "split_part(entry, ' ', 1)");
            rows = connection.query(&sql(&stored)).await;
        }
        rows.inspect(|_| self.bounds.lacks_timeline.store(lacks_timeline, Relaxed))
    }

    fn observe_catch_up(
        &mut self,
        rows: &[Row],
        config: &Config,
        sent: Instant,
    ) -> Result<(), Failure> {
        let row = last(rows)?;
        if rows.iter().any(|it| it.text(0) == "jumped") {
            tracing::warn!(server = %config, "fencing tokens skip ahead after a failover or restore");
        }
        // A table without an epoch is new or emptied, and nobody expects it to have kept a lock.
        let is_new = rows.iter().any(|it| it.text(0) == "created");
        let age = row.number(6).ok().filter(|_| !is_new);
        let now = config.clock.now();
        check_fresh(age, config.grace, now - sent)?;
        if let Some((former, (_, heard))) = self.identity.as_deref().zip(self.clocks) {
            self.bounds.epoch.hear(timeline_of(former), heard);
        }
        self.bounds.epoch.hear(timeline_of(row.text(4)), now);
        self.observe_clock(row, now)?;
        (self.bounds.epoch).observe(row.number(3).unwrap_or(0), age, config.grace, now);
        let floor: i64 = row.number(2)?;
        // The server may have started from an old copy. A start in the future is a clock step.
        let started = row.number(5).ok().filter(|it: &i64| *it < floor);
        let base = row.number(3).ok().max(started);
        self.bounds.floor.store(floor, Relaxed);
        self.bounds.base.store(base.unwrap_or(0), Relaxed);
        (self.salt, self.identity) = (row.number(1)?, Some(row.text(4).into()));
        Ok(())
    }

    /// The statements that settle the epoch, advance the sequence, and read the result.
    ///
    /// `setval` could undo concurrent draws, so clients take turns, and use it only for a gap of
    /// more than a second. A smaller gap is closed by drawing.
    fn sql(&self, config: &Config, privileges: Privileges, timeline: &str) -> [String; 3] {
        let schema = &config.schema;
        let numbers = format!("'{schema}.numbers'");
        let identity = format!("format('%s %s', {timeline}, {numbers}::regclass::oid)");
        let clock = token_time(schema, "clock_timestamp()");
        let mut epoch =
            format!("SELECT pg_advisory_xact_lock({LOCK_CLASS}, {numbers}::regclass::oid::int4); ");
        if privileges.writes_table {
            epoch += &self.begin_epoch(config, privileges, &identity);
        }
        let mut advance = String::new();
        if privileges.sets_sequence {
            advance += &format!(
                "SELECT setval({numbers}, {clock}) WHERE {clock} - nextval({numbers}) > 1000000; "
            );
        }
        advance += &format!(
            "SELECT count(nextval({numbers})) \
             FROM (SELECT {clock} - nextval({numbers}) AS gap) AS it, \
             generate_series(1, CASE WHEN gap > 5000000 THEN 1000 ELSE gap / 64 END); "
        );
        let state = format!(
            "SELECT {NOW}, {}, nextval({numbers}), {}, {identity}, {}, {}",
            salt(schema),
            in_epoch(schema, "version"),
            token_time(schema, "pg_postmaster_start_time()"),
            in_epoch(schema, &format!("{NOW} - {}", stored().since.0)),
        );
        [epoch, advance, state]
    }

    /// Creates the epoch row, and sets a new base if necessary. The sequence follows afterwards.
    fn begin_epoch(&self, config: &Config, privileges: Privileges, identity: &str) -> String {
        let (schema, here) = (&config.schema, config.clock.wall_micros());
        let (draw, floor) = (format!("nextval('{schema}.numbers')"), self.floor());
        let forced = format!("substring(entry FROM '{RESTORED}$')");
        let (base, entry) = match privileges.sets_sequence {
            true => {
                let due = Margins::SHIPPED.due(stored(), NOW.into(), here.into());
                let forced = Sql(format!("({forced} IS NOT NULL)::int4"));
                let base = Margins::SHIPPED.next_base("known".into(), "due".into(), forced);
                let base = format!(
                    "(SELECT {} FROM (SELECT greatest({draw}, {floor}) AS known, {} AS due) AS it)",
                    base.0, due.0
                );
                (base, identity.to_owned())
            }
            // The mark leaves the real epoch to the next client that has the privilege.
            false => (
                format!("(SELECT max({draw}) FROM generate_series(1, 1000))"),
                format!("concat_ws(' ', {identity}, 'drawn', {forced})"),
            ),
        };
        let first = self.identity.as_deref().map_or(identity.into(), literal);
        format!(
            "INSERT INTO {schema}.locks (name, version, written, entry) \
             SELECT '{EPOCH}', 0, clock_timestamp(), {first} WHERE {} IS NULL \
             ON CONFLICT DO NOTHING RETURNING 'created'; \
             UPDATE {schema}.locks SET version = {base}, written = clock_timestamp(), \
             entry = {entry} WHERE name = '{EPOCH}' \
             AND (entry NOT IN ({identity}, {entry}) OR {draw} <= greatest(version, {floor})) \
             RETURNING CASE WHEN version > {NOW} + {TOLERANCE} THEN 'jumped' END; ",
            in_epoch(schema, "true"),
        )
    }
}

/// The part of an epoch's `identity` that names the server.
fn timeline_of(identity: &str) -> &str {
    identity.split_once(' ').map_or(identity, |it| it.0)
}

/// The token that corresponds to the server's `time`, a timestamp.
fn token_time(schema: &str, time: &str) -> String {
    let time = micros(time);
    let token = in_epoch(schema, &stored().token_time(time.clone()).0);
    format!("coalesce({token}, {})", time.0)
}

/// The epoch, in a statement on its row.
fn stored() -> Epoch<Sql> {
    let (base, since) = ("version".into(), micros("written"));
    Epoch { base, since }
}

fn micros(timestamp: &str) -> Sql {
    Sql(format!("(date_part('epoch', {timestamp}) * 1000000)::int8"))
}

/// An integer expression.
#[derive(Clone)]
struct Sql(String);

impl From<&str> for Sql {
    fn from(expression: &str) -> Self {
        Self(expression.into())
    }
}

impl From<u64> for Sql {
    fn from(number: u64) -> Self {
        Self(number.to_string())
    }
}

impl Number for Sql {
    fn plus(self, other: Self) -> Self {
        Self(format!("({} + {})", self.0, other.0))
    }

    fn minus(self, other: Self) -> Self {
        Self(format!("greatest({} - {}, 0)", self.0, other.0))
    }

    fn half(self) -> Self {
        Self(format!("({} / 2)", self.0))
    }

    fn greatest(self, other: Self) -> Self {
        Self(format!("greatest({}, {})", self.0, other.0))
    }

    fn least(self, other: Self) -> Self {
        Self(format!("least({}, {})", self.0, other.0))
    }

    fn if_above(self, value: Self, limit: Self) -> Self {
        Self(format!(
            "CASE WHEN {} > {} THEN {} ELSE 0 END",
            value.0, limit.0, self.0
        ))
    }
}

/// An expression on the epoch row; `NULL` if there is none.
fn in_epoch(schema: &str, expression: &str) -> String {
    format!("(SELECT {expression} FROM {schema}.locks WHERE name = '{EPOCH}')")
}

/// Refuses a reply that `took` so long that the grace period of an epoch of this `age` may be over.
/// Its holder would otherwise reclaim a lock that a rival has had meanwhile.
fn check_fresh(age: Option<i64>, grace: Duration, took: Duration) -> Result<(), Failure> {
    let is_in_period = |age: u64| Duration::from_micros(age) < grace;
    if took > grace && age.is_some_and(|it| is_in_period(it.unsigned_abs())) {
        let message = "the server has failed over, and its reply came too late to tell when";
        return Err(Failure::unavailable(message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use leasehold_core::register::GracePeriod;

    use super::*;

    #[test]
    fn a_claim_that_is_sent_in_a_grace_period_is_past_its_deadline() {
        let now = Instant::from_nanos(1);
        let sequence = Sequence {
            clocks: Some((1000, now)),
            ..Sequence::default()
        };
        sequence
            .bounds
            .epoch
            .observe(1, Some(0), GracePeriod::LENGTH, now);
        let later = now.after(GracePeriod::LENGTH * 2);
        assert_eq!(sequence.deadline(later, now), 0);
        assert!(sequence.deadline(later, later) > 1000);
    }

    #[test]
    fn a_late_reply_begins_no_grace_period() {
        let (minute, second) = (Duration::from_secs(60), Duration::from_secs(1));
        assert!(
            check_fresh(Some(100_000), GracePeriod::LENGTH, minute)
                .is_err_and(|it| it.is_transient())
        );
        for (age, took) in [
            (Some(100_000), second),
            (Some(3_000_000), minute),
            (None, minute),
        ] {
            check_fresh(age, GracePeriod::LENGTH, took).unwrap();
        }
    }
}
