//! Reads and writes that count only on a writable primary.
//!
//! Each request begins with the server's [guard](Server::guard), so nothing is written on a demoted
//! server. A write also ends with it: if the server was still writable after the commit, a
//! switchover that waits for its replica keeps that commit.

use std::{sync::Arc, time::Duration};

use super::{
    config::Config,
    failure::{Class, Error, LOCK_WAIT_TIMEOUT, SEVERAL_ROWS, UNKNOWN_VARIABLE},
    pool::{Lent, Pool},
    semi_sync,
    server::{Server, Variables},
    statement::{ResultSet, Row},
};
use crate::backend::{
    Failure, Sent,
    register::timing::{Context, staggered},
};

/// How long the server waits for a transaction's next request, beyond two round trips. Otherwise a
/// client that is paused or cut off would keep its row locks for hours.
const IDLE_TRANSACTION: Duration = Duration::from_secs(3);
const END: &str = "SET wait_timeout = DEFAULT";
const COMMIT: &str = "COMMIT AND NO CHAIN NO RELEASE";
const ROLLBACK: &str = "ROLLBACK AND NO CHAIN NO RELEASE";

/// Needs the table locks of a write, and no row lock.
const PROBE: &str =
    "SELECT 1 FROM leasehold_locks, leasehold_news WHERE FALSE FOR UPDATE /*M! NOWAIT */";

const TABLE_LOCK: &str = "a table lock blocks the lock tables, as LOCK TABLES, ALTER TABLE or a \
    dump takes it; run mysqldump or mariadb-dump with --single-transaction";

/// The longest that one attempt waits for a table lock, with its probe.
const TABLE_LOCK_WAIT: Duration = Duration::from_secs(2);

/// When a background query starts over. No caller and no lease waits for it.
const POLL_LIFETIME: Duration = Duration::from_secs(60);

/// How often an idempotent statement is retried after conflicts.
const RETRIES: u32 = 8;

#[derive(Debug)]
pub(super) struct Link(Arc<Pool>);

/// The rows of a query, and the server that they came from.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) server: Arc<Server>,
    pub(super) rows: Vec<Row>,
}

#[derive(Clone, Copy)]
enum Request<'a> {
    Read(&'a str),
    /// An idempotent write, which may match no row.
    Execute(&'a str),
    Commit(&'a (dyn Fn(&Server) -> Vec<String> + Sync)),
}

impl Reply {
    /// The row of a query that always has one.
    pub(super) fn first(&self) -> Result<&Row, Error> {
        let row = self.rows.first();
        row.ok_or_else(|| Error::protocol("a row is missing"))
    }
}

impl Link {
    pub(super) fn new(config: Config) -> Self {
        Self(Arc::new(Pool::new(config)))
    }

    pub(super) fn config(&self) -> &Config {
        &self.0.config
    }

    /// How long the last statement took.
    pub(super) fn latency(&self) -> Duration {
        self.0.latency.last()
    }

    /// Runs one statement that changes nothing.
    pub(super) async fn query(&self, statement: &str) -> Result<Reply, Error> {
        self.retrying(Request::Read(statement)).await
    }

    /// The same in the background. A timeout would close a slow connection that renewals need, so
    /// the query is repeated instead.
    pub(super) async fn poll(&self, statement: &str) -> Result<Reply, Error> {
        let context = Context {
            lifetime: Some(POLL_LIFETIME),
            is_repeat: false,
        };
        // A ping may come first.
        let (clock, latency) = (&self.config().clock, &self.0.latency);
        let overdue = latency.overdue() + latency.get();
        context
            .scope(staggered(clock, overdue, || {
                Box::pin(self.query(statement))
            }))
            .await
    }

    /// Runs one idempotent write whose outcome decides nothing.
    pub(super) async fn execute(&self, statement: &str) -> Result<(), Error> {
        self.retrying(Request::Execute(statement)).await.map(drop)
    }

    /// Commits all of `writes` or none; `false` if one matched no row or lost a conflict, or if
    /// there are none for this server.
    pub(super) async fn commit(
        &self,
        writes: impl Fn(&Server) -> Vec<String> + Send + Sync,
    ) -> Result<bool, Error> {
        match self.request(Request::Commit(&writes)).await {
            Err(error) if error.class == Class::Conflict => Ok(false),
            reply => Ok(reply?.is_some()),
        }
    }

    async fn retrying(&self, request: Request<'_>) -> Result<Reply, Error> {
        let mut retries = 0..RETRIES;
        loop {
            match self.request(request).await {
                Err(error) if error.class == Class::Conflict && retries.next().is_some() => {}
                reply => return reply?.ok_or_else(|| Error::protocol("a result is missing")),
            }
        }
    }

    /// Follows a switchover, and outlasts a short table lock. `None` if a write matched no row.
    async fn request(&self, request: Request<'_>) -> Result<Option<Reply>, Error> {
        let config = self.config();
        let begun = config.clock.now();
        let (mut has_moved, mut has_warned) = (false, false);
        loop {
            let mut lent = self.0.take(!matches!(request, Request::Read(_))).await?;
            let error = match self.send(&mut lent, request).await {
                Ok(rows) => {
                    let server = Arc::clone(&lent.session.server);
                    lent.put_back();
                    return Ok(rows.map(|rows| Reply { server, rows }));
                }
                Err(error) => error,
            };
            // Only the guard can cause these.
            if let Some(SEVERAL_ROWS | UNKNOWN_VARIABLE) = error.number {
                self.0.clear();
                let moved = Failure::unavailable("the server's role in replication has changed");
                match (error.completed, request) {
                    (0, _) if !has_moved => has_moved = true,
                    (1.., Request::Commit(_)) => return Err(moved.maybe_sent().into()),
                    _ => return Err(moved.into()),
                }
                continue;
            }
            if error.class != Class::Conflict {
                return Err(error);
            }
            if !is_table_lock(lent, &error).await? {
                return Err(error);
            }
            // The caller may have given up by the time this fails.
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(server = %config, "{TABLE_LOCK}");
            }
            if config.clock.now() - begun + TABLE_LOCK_WAIT > config.call_timeout {
                return Err(Failure::unavailable(TABLE_LOCK).into());
            }
        }
    }

    async fn send(
        &self,
        lent: &mut Lent<'_>,
        request: Request<'_>,
    ) -> Result<Option<Vec<Row>>, Error> {
        let server = Arc::clone(&lent.session.server);
        let guard = &server.guard;
        let writes = match request {
            Request::Read(statement) | Request::Execute(statement) => {
                let mut results = lent.run(format!("{guard}; {statement}")).await?;
                return Ok(results.drain(..).nth(1).map(|it| it.rows));
            }
            Request::Commit(_)
                if self.config().requires_semi_sync && server.semi_sync.is_none() =>
            {
                return Err(semi_sync::disabled().into());
            }
            Request::Commit(writes) => writes(&server),
        };
        let is_made = match &writes[..] {
            [] => false,
            [write] => self.conclude(lent, guard, write).await?.affected > 0,
            _ => {
                let idle = (IDLE_TRANSACTION + self.0.latency.get() * 2).as_secs();
                let begin = format!("SET wait_timeout = {idle}; START TRANSACTION");
                let script = format!("{guard}; {begin}; {}", writes.join("; "));
                let results = lent.run(script).await?;
                let made = results.iter().skip(3).filter(|it| it.affected > 0);
                let is_made = made.count() == writes.len();
                if is_made {
                    self.conclude(lent, END, COMMIT).await?;
                } else {
                    lent.run(format!("{END}; {ROLLBACK}")).await?;
                }
                is_made
            }
        };
        Ok(is_made.then(Vec::new))
    }

    /// Runs `first`, then `commit`, then the checks that make it count. Returns its result.
    async fn conclude(
        &self,
        lent: &mut Lent<'_>,
        first: &str,
        commit: &str,
    ) -> Result<ResultSet, Error> {
        let server = Arc::clone(&lent.session.server);
        let status = server.semi_sync.map(|_| semi_sync::STATUS);
        let statements = [
            Some(first),
            status,
            Some(commit),
            status,
            Some(server.guard.as_str()),
        ];
        let statements: Vec<&str> = statements.into_iter().flatten().collect();
        let at = statements.len() / 2;
        let mut results = lent.run(statements.join("; ")).await.map_err(|mut error| {
            if error.completed > at {
                error.class = Class::Unknown;
            }
            error.after(Sent::Maybe)
        })?;
        if results.len() != statements.len() {
            return Err(Error::protocol("the server has skipped a statement").after(Sent::Maybe));
        }
        if let Some(semi_sync) = server.semi_sync {
            let [before, after] = [at - 1, at + 1].map(|at| Variables::new(&results[at].rows));
            semi_sync.check((&before, &after), self.config().requires_semi_sync)?;
        }
        Ok(results.swap_remove(at))
    }
}

/// Rolls back after a conflict, and tells whether a table lock was its cause.
async fn is_table_lock(mut lent: Lent<'_>, conflict: &Error) -> Result<bool, Error> {
    lent.run(format!("{END}; {ROLLBACK}")).await?;
    let mut is_locked = false;
    if conflict.number == Some(LOCK_WAIT_TIMEOUT) {
        match lent.run(PROBE.into()).await {
            Err(error) if error.number == Some(LOCK_WAIT_TIMEOUT) => is_locked = true,
            Err(_) => return Ok(false),
            Ok(_) => {}
        }
    }
    lent.put_back();
    Ok(is_locked)
}
