//! The statements before and after the work of a call that locks and commits, in every language.

use std::time::Duration;

use super::{
    ATTEMPTS, Dialect, Request, Row, Steps, Stop, begins_again, check_claim,
    claim::{Result, is_open_on_mysql, number},
    steps::{End, Session},
};
use crate::{Client, ErrorKind, clock::Clock, fence::Error};

/// The longest wait in one statement. No driver can cancel a statement, so a caller that gives up
/// gets its connection back only after that.
const SLICE: Duration = Duration::from_secs(1);

/// What the errors say when a timeout has ended a wait for a row.
const TIMEOUTS: &[&str] = &[
    "55P03",
    "due to lock timeout",
    "due to statement timeout",
    "ER_LOCK_WAIT_TIMEOUT",
    "Lock wait timeout exceeded",
    "max_statement_time exceeded",
];

const NO_SAVEPOINT: &[&str] = &["42000", "leasehold does not exist", "no such savepoint"];

/// MySQL cannot prepare a savepoint, and Prisma prepares every statement.
const UNPREPARABLE: &[&str] = &["prepared statement protocol"];

const READ: &str = "SELECT fence FROM fences WHERE resource = ?";

/// The transaction of a call that takes a lock, claims, runs the user's work and commits.
#[derive(Debug)]
pub struct LockedTransaction {
    request: Request,
    /// An exclusive holder raises the marks. The others only read them, on PostgreSQL and MySQL.
    is_exclusive: bool,
    /// Whether the driver can end the transaction before the work, and begin another.
    can_restart: bool,
    wait: Duration,
    clock: Clock,
}

/// What an attempt does with the marks.
#[derive(Clone, Copy)]
enum Access {
    Raise,
    Share,
    /// A missing row cannot be locked, and an uncommitted one would block the other holders.
    Add,
}

impl LockedTransaction {
    /// The transaction of a lock of `client` with this `ttl`, and with its own `wait` if it has one.
    #[must_use]
    pub fn new(request: Request, client: &Client, ttl: Duration, wait: Option<Duration>) -> Self {
        Self {
            request,
            is_exclusive: true,
            can_restart: true,
            wait: client.claim_wait(ttl, wait),
            clock: client.clock().clone(),
        }
    }

    /// Says whether the holder excludes all others, which is the default.
    #[must_use]
    pub const fn exclusive(mut self, is_exclusive: bool) -> Self {
        self.is_exclusive = is_exclusive;
        self
    }

    /// Says whether the driver can [restart](super::Statement::restarts), which is the default.
    #[must_use]
    pub const fn restartable(mut self, can_restart: bool) -> Self {
        self.can_restart = can_restart;
        self
    }

    /// The statements before the work. The caller checks its guard afterwards.
    #[must_use]
    pub fn claim(self) -> Steps {
        Steps::new(move |session| async move {
            let admitted = self.admit(&session).await;
            admitted.map_err(|stop| self.request.explain(stop))?;
            if matches!(self.request.dialect, Dialect::Mysql | Dialect::Sqlite) {
                session.fails("SAVEPOINT leasehold", UNPREPARABLE).await?;
            }
            Ok(())
        })
    }

    /// The statements before the commit. If the work has caught an error that ended or failed its
    /// transaction, `COMMIT` would succeed and store nothing.
    #[must_use]
    pub fn check(self) -> Steps {
        Steps::new(move |session| async move {
            let is_intact = match self.request.dialect {
                Dialect::Postgres => is_open_on_postgres(&session).await?,
                Dialect::Mysql | Dialect::Sqlite => {
                    let release = "RELEASE SAVEPOINT leasehold";
                    match session.run(release, Vec::new()).await {
                        Ok(_) => true,
                        Err(stop) if stop.mentions(UNPREPARABLE) => {
                            is_open_on_mysql(&session).await? || self.has_committed(&session).await
                        }
                        Err(stop) if stop.mentions(NO_SAVEPOINT) => {
                            self.has_committed(&session).await
                        }
                        Err(stop) => return Err(stop),
                    }
                }
                Dialect::H2 => true,
            };
            let reason =
                "the transaction ended before the work did, so its changes may not be stored";
            let hint = "let the work pass on the errors of its queries, such as a deadlock, and \
                        send no COMMIT or ROLLBACK; on MySQL, DDL such as TRUNCATE commits too";
            match is_intact {
                true => Ok(()),
                false => Err(Error::invalid(reason, hint).into()),
            }
        })
    }

    /// Makes attempts until the transaction has locked all its marks, or the wait has ended.
    async fn admit(&self, session: &Session) -> Result {
        let began = self.clock.now();
        let waited = || self.clock.now() - began;
        let (mut limit, mut conflicts, mut has_added) = (self.wait, 0, false);
        let mut access = match self.request.dialect {
            Dialect::Postgres | Dialect::Mysql if !self.is_exclusive => Access::Share,
            _ => Access::Raise,
        };
        loop {
            let patience = match self.can_restart {
                true => limit.saturating_sub(waited()).clamp(SLICE / 10, SLICE),
                false => limit,
            };
            match (self.attempt(session, access, patience).await, access) {
                (Ok(_), Access::Add) => {
                    self.restart(session, End::Commit).await?;
                    (access, has_added) = (Access::Share, true);
                }
                (Ok(None), _) => return Ok(()),
                (Ok(Some(missing)), _) if has_added => {
                    return Ok(check_claim(missing, self.request.tokens[missing], None)?);
                }
                (Ok(Some(_)), _) => {
                    // MySQL has locked the gap, so two holders that insert would deadlock.
                    self.restart(session, End::Rollback).await?;
                    access = Access::Add;
                }
                (Err(stop), _) if stop.mentions(TIMEOUTS) => {
                    if self.can_restart && waited() < limit {
                        session.restart(End::Rollback).await?;
                        limit = limit.min(self.own_timeout(session).await?);
                    }
                    if !self.can_restart || waited() >= limit {
                        return Err(self.blocked(waited()));
                    }
                }
                (Err(stop), _)
                    if self.can_restart && is_conflict(&stop) && conflicts < ATTEMPTS =>
                {
                    session.restart(End::Rollback).await?;
                    conflicts += 1;
                }
                (Err(stop), _) => return Err(stop),
            }
        }
    }

    async fn restart(&self, session: &Session, end: End) -> Result {
        match self.can_restart {
            true => session.restart(end).await,
            false => Ok(()),
        }
    }

    /// Waits up to `patience` for each row. Returns a name that has no row to lock.
    async fn attempt(
        &self,
        session: &Session,
        access: Access,
        patience: Duration,
    ) -> Result<Option<&str>> {
        let statements = async {
            match access {
                Access::Raise => (self.request.claim(session, Some(patience)).await).map(|()| None),
                Access::Share => self.share(session, patience).await,
                Access::Add => self.add(session, patience).await.map(|()| None),
            }
        };
        if self.request.dialect != Dialect::Mysql {
            return statements.await;
        }
        // MySQL has this timeout only for the whole session.
        let own = "SELECT CAST(@@innodb_lock_wait_timeout AS SIGNED) AS seconds";
        let own = unsigned(&session.run(own, Vec::new()).await?).unwrap_or_default();
        let set = |seconds| format!("SET SESSION innodb_lock_wait_timeout = {seconds}");
        let seconds = patience.as_secs().max(1);
        if own <= seconds {
            return statements.await;
        }
        session.run(&set(seconds), Vec::new()).await?;
        let outcome = statements.await;
        let restored = session.run(&set(own), Vec::new()).await;
        outcome.and_then(|missing| restored.map(|_| missing))
    }

    /// Reads the marks under shared row locks, and refuses a newer one.
    async fn share(&self, session: &Session, patience: Duration) -> Result<Option<&str>> {
        let request = &self.request;
        if request.dialect == Dialect::Mysql && !request.is_fresh {
            request.check_mysql(session).await?;
        }
        for (name, &token) in &request.tokens {
            let resource = request.resource(name);
            let (sql, values) = match request.dialect {
                Dialect::Postgres => request.timeouts(Some(patience)).share(resource),
                _ => (format!("{READ} LOCK IN SHARE MODE"), vec![resource]),
            };
            let row = session.run(&sql, values).await?;
            if row.is_empty() {
                return Ok(Some(name));
            }
            let mark = number(row.first());
            if mark > Some(token.get().cast_signed()) {
                check_claim(name, token, mark)?;
            }
        }
        Ok(None)
    }

    /// Gives each name a row, whose mark is below every token.
    async fn add(&self, session: &Session, patience: Duration) -> Result {
        // ON DUPLICATE KEY UPDATE would wait for the holders that share an existing row.
        let mysql = "INSERT IGNORE INTO fences (resource, fence) VALUES (?, 0)";
        for name in self.request.tokens.keys() {
            let resource = self.request.resource(name);
            let (sql, values) = match self.request.dialect {
                Dialect::Postgres => self.request.timeouts(Some(patience)).add(resource),
                _ => (mysql.into(), vec![resource]),
            };
            session.run(&sql, values).await?;
        }
        Ok(())
    }

    /// How long the database itself lets a statement wait for a row.
    async fn own_timeout(&self, session: &Session) -> Result<Duration> {
        let millis = match self.request.dialect {
            Dialect::Postgres => {
                "SELECT CAST(setting AS bigint) AS millis FROM pg_settings \
                 WHERE name IN ('lock_timeout', 'statement_timeout') AND setting <> '0' ORDER BY 1"
            }
            // Only MariaDB runs the comment.
            _ => {
                "SELECT CAST(1000 * LEAST(@@innodb_lock_wait_timeout, 1e9 \
                 /*M! , IF(@@max_statement_time > 0, @@max_statement_time, 1e9) */) AS SIGNED) AS millis"
            }
        };
        let millis = unsigned(&session.run(millis, Vec::new()).await?);
        Ok(millis.map_or(Duration::MAX, Duration::from_millis))
    }

    /// Whether the claim was committed, as MySQL does before DDL. That ends the savepoint too.
    async fn has_committed(&self, session: &Session) -> bool {
        let first = self.request.tokens.first_key_value();
        let Some((name, token)) = first.filter(|_| self.is_exclusive) else {
            return false;
        };
        let mark = session.run(READ, vec![self.request.resource(name)]).await;
        mark.is_ok_and(|row| unsigned(&row) == Some(token.get()))
    }

    fn blocked(&self, waited: Duration) -> Stop<String> {
        let hint = match self.request.dialect {
            Dialect::Postgres => {
                "its process may be frozen; find it with: SELECT pid, client_addr, xact_start FROM \
                 pg_stat_activity JOIN pg_locks USING (pid) WHERE relation = 'fences'::regclass \
                 ORDER BY xact_start; pg_terminate_backend(pid) rolls it back"
            }
            _ => {
                "its process may be frozen; find it with: SELECT trx_mysql_thread_id, trx_started \
                 FROM information_schema.innodb_trx ORDER BY trx_started; KILL with that id rolls \
                 it back"
            }
        };
        let seconds = waited.as_secs_f64();
        let message = format!("an earlier holder's transaction is still open after {seconds:.1}s");
        let names = Vec::from_iter(self.request.tokens.keys());
        let error = match &names[..] {
            [name] => crate::Error::new(ErrorKind::Busy, message).with_lock_name(name),
            names => crate::Error::new(ErrorKind::Busy, format!("locks {names:?}: {message}")),
        };
        Stop::Busy(error.with_hint(hint))
    }
}

/// The work may have changed the role or the search path, so this reads no table.
async fn is_open_on_postgres(session: &Session) -> Result<bool> {
    if session.in_transaction() == Some(true) {
        return Ok(true);
    }
    let outside = &["25P01", "transaction blocks"];
    match session.fails("SAVEPOINT leasehold", outside).await {
        Err(stop) if stop.mentions(&["25P02", "transaction is aborted"]) => {
            let reason = "a query of the work has failed the transaction, so nothing is stored";
            let hint = "let the work pass on that query's error; to go on after an error, run the \
                        query in a savepoint, or use ON CONFLICT";
            Err(Error::invalid(reason, hint).into())
        }
        outcome => outcome.map(|has_ended| !has_ended),
    }
}

/// An error can quote a token, so only a whole word counts.
fn is_conflict(stop: &Stop<String>) -> bool {
    let words = |text: &str| {
        text.split(|it: char| !it.is_alphanumeric())
            .any(begins_again)
    };
    matches!(stop, Stop::Failed(error) if words(error))
}

fn unsigned(row: &Row) -> Option<u64> {
    number(row.first())?.try_into().ok()
}
