//! Reads and writes that count only on a writable primary.
//!
//! Each request begins with the server's [guard](Server::guard), so nothing is written on a demoted
//! server. A write also ends with it: if the server was still writable after the commit, a
//! switchover that waits for its replica keeps that commit.

use std::{mem, sync::Arc, time::Duration};

use tokio::sync::Semaphore;

use super::{
    config::Config,
    failure::{Class, Error, LOCK_WAIT_TIMEOUT, SEVERAL_ROWS, UNKNOWN_VARIABLE},
    pool::{Pool, PooledConnection},
    semi_sync,
    server::{Server, Variables},
    statement::{ResultSet, Row},
};
use crate::{
    backend::{
        CallContext, Failure, Sent, common::sql::epoch::LatestEpoch, hedge, register::Listener,
    },
    error::ErrorKind,
};

/// How long the server waits for a transaction's next request, beyond two round trips. Otherwise a
/// client that is paused or cut off would keep its row locks for hours.
const IDLE_TRANSACTION: Duration = Duration::from_secs(3);
const END: &str = "SET wait_timeout = DEFAULT";

/// Needs the table locks of a write, and no row lock.
const PROBE: &str =
    "SELECT 1 FROM leasehold_locks, leasehold_news WHERE FALSE FOR UPDATE /*M! NOWAIT */";

const TABLE_LOCK: &str = "a table lock blocks the lock tables, as LOCK TABLES, ALTER TABLE or a \
    dump takes it; run mysqldump or mariadb-dump with --single-transaction";

/// The longest that one attempt waits for a table lock, with its probe.
const TABLE_LOCK_WAIT: Duration = Duration::from_secs(2);

/// When a background query starts over.
const POLL_LIFETIME: Duration = Duration::from_secs(60);

/// How long a request waits for a poll's connection, at least and at most, before it opens another.
const POLL_WAIT: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];

/// How often an idempotent statement is retried after conflicts.
const RETRIES: u32 = 8;

#[derive(Debug)]
pub(super) struct Link {
    pool: Arc<Pool>,
    /// Its only permit is held during a poll.
    polling: Semaphore,
    pub(super) epoch: LatestEpoch,
}

/// The rows of a query, and the server that they came from.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) server: Arc<Server>,
    pub(super) rows: Vec<Row>,
}

#[derive(Clone, Copy)]
enum Request<'a> {
    Read(&'a str),
    Poll(&'a str),
    Open {
        script: &'a str,
        writes: bool,
    },
    /// An idempotent write, which may match no row.
    Execute(&'a str),
    /// The writes for a server.
    Commit(&'a (dyn Fn(&Server) -> Vec<String> + Sync), Reads<'a>),
    /// Writes that are committed whether or not they match a row, and a query that follows them.
    Edit(&'a (dyn Fn(&Server) -> Vec<String> + Sync), &'a str),
}

/// The queries in the request of a single write.
#[derive(Clone, Copy, Default)]
pub(super) struct Reads<'a> {
    pub(super) before: Option<&'a str>,
    /// Its result is returned if the write has matched no row.
    pub(super) after: Option<&'a str>,
}

/// The server, and its results after that of the guard.
type Response = (Arc<Server>, Vec<ResultSet>);

impl Reply {
    fn of_last_statement((server, mut results): Response) -> Self {
        let rows = results.pop().unwrap_or_default().rows;
        Self { server, rows }
    }

    /// The row of a query that always has one.
    pub(super) fn first(&self) -> Result<&Row, Error> {
        let row = self.rows.first();
        row.ok_or_else(|| Error::protocol("a row is missing"))
    }
}

impl Link {
    pub(super) fn new(config: Config) -> Self {
        Self {
            pool: Arc::new(Pool::new(config)),
            polling: Semaphore::new(1),
            epoch: LatestEpoch::default(),
        }
    }

    pub(super) fn config(&self) -> &Config {
        &self.pool.config
    }

    /// From now on, `listener` hears of a new server and of each [`recheck`](Self::recheck).
    pub(super) fn report_to(&self, listener: &Listener) {
        self.pool.listener.get_or_init(|| listener.clone());
    }

    pub(super) fn recheck(&self) {
        self.pool.recheck();
    }

    /// Waits until an idle client is used again.
    pub(super) async fn rest(&self) {
        self.pool.rest().await;
    }

    pub(super) fn is_busy(&self) -> bool {
        self.pool.is_busy()
    }

    /// Runs one statement that changes nothing.
    pub(super) async fn query(&self, cx: &CallContext, statement: &str) -> Result<Reply, Error> {
        self.retrying(cx, Request::Read(statement))
            .await
            .map(Reply::of_last_statement)
    }

    /// Runs several in one round trip.
    pub(super) async fn query_all<const N: usize>(
        &self,
        cx: &CallContext,
        statements: [&str; N],
    ) -> Result<[ResultSet; N], Error> {
        let (_, results) = self
            .retrying(cx, Request::Read(&statements.join("; ")))
            .await?;
        results.try_into().map_err(|_| missing_result())
    }

    /// Runs the idempotent statements that begin an acquire. They take the place of an idle
    /// connection's ping, because the register repeats them when they are overdue.
    pub(super) async fn open(
        &self,
        cx: &CallContext,
        script: &str,
        writes: bool,
    ) -> Result<Reply, Error> {
        self.retrying(cx, Request::Open { script, writes })
            .await
            .map(Reply::of_last_statement)
    }

    /// Runs a query in the background. A timeout would close a slow connection that renewals need, so
    /// the query is repeated instead.
    pub(super) async fn poll(&self, statement: &str) -> Result<Reply, Error> {
        let first = &CallContext::NORMAL.lasting(POLL_LIFETIME);
        let repeat = &first.repeated();
        let _polling = self.polling.acquire().await;
        // A ping may come first.
        let clock = &self.config().clock;
        let latency = self.pool.gate.latency.smoothed() * 3 / 2;
        let poll = |cx| self.retrying(cx, Request::Poll(statement));
        hedge::backed_up(clock, latency, poll(first), || poll(repeat))
            .await
            .map(Reply::of_last_statement)
    }

    /// Runs one idempotent write whose outcome decides nothing.
    pub(super) async fn execute(&self, cx: &CallContext, statement: &str) -> Result<(), Error> {
        self.retrying(cx, Request::Execute(statement))
            .await
            .map(drop)
    }

    /// Commits all of `writes` or none; `false` if one matched no row or lost a conflict, or if
    /// there are none for this server.
    pub(super) async fn commit(
        &self,
        cx: &CallContext,
        writes: impl Fn(&Server) -> Vec<String> + Send + Sync,
    ) -> Result<bool, Error> {
        Ok((self.commit_or_read(cx, writes, Reads::default()).await?).is_ok())
    }

    /// The same. If a single write matches no row, the error is the reply to the query after it.
    pub(super) async fn commit_or_read(
        &self,
        cx: &CallContext,
        writes: impl Fn(&Server) -> Vec<String> + Send + Sync,
        reads: Reads<'_>,
    ) -> Result<Result<(), Option<Reply>>, Error> {
        match self.request(cx, Request::Commit(&writes, reads)).await {
            Err(error) if error.class == Class::Conflict => Ok(Err(None)),
            Ok(Some((_, results))) if results.is_empty() => Ok(Ok(())),
            reply => Ok(Err(reply?.map(Reply::of_last_statement))),
        }
    }

    /// Commits `writes` and runs `query` in one request. Returns whether they changed any row, or
    /// `None` if they lost a conflict, or if there are none for this server.
    pub(super) async fn edit(
        &self,
        cx: &CallContext,
        writes: impl Fn(&Server) -> Vec<String> + Send + Sync,
        query: &str,
    ) -> Result<Option<(bool, Reply)>, Error> {
        match self.request(cx, Request::Edit(&writes, query)).await {
            Err(error) if error.class == Class::Conflict => Ok(None),
            reply => Ok(reply?.map(|it| (it.1[0].affected > 0, Reply::of_last_statement(it)))),
        }
    }

    async fn retrying(&self, cx: &CallContext, request: Request<'_>) -> Result<Response, Error> {
        let mut retries = 0..RETRIES;
        loop {
            match self.request(cx, request).await {
                Err(error) if error.class == Class::Conflict && retries.next().is_some() => {}
                reply => return reply?.ok_or_else(missing_result),
            }
        }
    }

    /// A poll returns its connection sooner than a login, which takes at least four round trips.
    async fn take<'a>(
        &'a self,
        cx: &'a CallContext,
        request: Request<'_>,
        skips_ping: bool,
    ) -> Result<PooledConnection<'a>, Error> {
        let may_wait = !matches!(request, Request::Poll(_)) && !cx.is_repeat();
        if may_wait && self.polling.available_permits() == 0 && self.is_busy() {
            let limit = (self.pool.gate.latency.smoothed() * 4).clamp(POLL_WAIT[0], POLL_WAIT[1]);
            drop(Box::pin(self.config().clock.within(limit, self.polling.acquire())).await);
        }
        let writes = match request {
            Request::Read(_) | Request::Poll(_) => false,
            Request::Open { writes, .. } => writes,
            Request::Execute(_) | Request::Commit(..) | Request::Edit(..) => true,
        };
        self.pool.take(cx, writes, skips_ping).await
    }

    /// Follows a switchover or a rotation of the user, and outlasts a short table lock. `None` if a
    /// write matched no row.
    async fn request(
        &self,
        cx: &CallContext,
        request: Request<'_>,
    ) -> Result<Option<Response>, Error> {
        let config = self.config();
        let begun = config.clock.now();
        let mut has_moved = false;
        let mut has_warned = false;
        let mut was_denied = false;
        let mut skips_ping = matches!(request, Request::Open { .. });
        loop {
            let mut pooled = self.take(cx, request, mem::take(&mut skips_ping)).await?;
            let error = match self.send(&mut pooled, request).await {
                Ok(results) => {
                    let server = Arc::clone(&pooled.session.server);
                    pooled.put_back();
                    self.epoch.hear(&server.identity, config.clock.now());
                    return Ok(results.map(|results| (server, results)));
                }
                Err(error) => error,
            };
            let may_be_guard =
                error.completed == 0 || matches!(request, Request::Commit(..) | Request::Edit(..));
            if may_be_guard && matches!(error.number, Some(SEVERAL_ROWS | UNKNOWN_VARIABLE)) {
                self.pool.clear();
                let moved = Failure::unavailable("the server's role in replication has changed");
                match error.completed {
                    0 if !has_moved => has_moved = true,
                    0 => return Err(moved.into()),
                    _ => return Err(moved.maybe_sent().into()),
                }
                continue;
            }
            if let Some(used) = pooled.idle_since.filter(|_| error.completed == 0) {
                self.pool.clear_until(used);
                continue;
            }
            if error.class == Class::Refused && error.failure.kind() == ErrorKind::Denied {
                let user = pooled.session.user.clone();
                // This rolls back, so that no row stays locked while the source is called.
                drop(pooled);
                if mem::replace(&mut was_denied, true) || !Box::pin(config.has_rotated(&user)).await
                {
                    return Err(error);
                }
                self.pool.clear();
                continue;
            }
            if error.class != Class::Conflict {
                return Err(error);
            }
            if !is_table_lock(pooled, &error).await? {
                return Err(error);
            }
            // The caller may have given up by the time this fails.
            if !mem::replace(&mut has_warned, true) {
                tracing::warn!(server = %config, "{TABLE_LOCK}");
            }
            if config.clock.now() - begun + TABLE_LOCK_WAIT > config.call_timeout {
                return Err(Failure::unavailable(TABLE_LOCK).into());
            }
        }
    }

    async fn send(
        &self,
        pooled: &mut PooledConnection<'_>,
        request: Request<'_>,
    ) -> Result<Option<Vec<ResultSet>>, Error> {
        let server = Arc::clone(&pooled.session.server);
        let guard = &server.guard;
        let (writes, reads) = match request {
            Request::Read(script)
            | Request::Poll(script)
            | Request::Execute(script)
            | Request::Open { script, .. } => {
                let mut results = pooled.run(format!("{guard}; {script}")).await?;
                return Ok((results.len() > 1).then(|| results.split_off(1)));
            }
            Request::Commit(..) | Request::Edit(..)
                if self.config().requires_semi_sync && server.semi_sync.is_none() =>
            {
                return Err(semi_sync::disabled().into());
            }
            Request::Edit(writes, query) => {
                let (writes, commit) = (writes(&server), server.ending("COMMIT"));
                let mut script = vec![guard.as_str()];
                let last = match &writes[..] {
                    [] => return Ok(None),
                    [write] => write,
                    _ => {
                        script.push("START TRANSACTION");
                        script.extend(writes.iter().map(String::as_str));
                        &commit
                    }
                };
                let (written, read) = self.conclude(pooled, &script, last, Some(query)).await?;
                return Ok(Some(Vec::from_iter([written].into_iter().chain(read))));
            }
            Request::Commit(writes, reads) => (writes(&server), reads),
        };
        let is_made = match &writes[..] {
            [] => false,
            [write] => {
                let first = Vec::from_iter([guard.as_str()].into_iter().chain(reads.before));
                match self.conclude(pooled, &first, write, reads.after).await? {
                    (written, Some(read)) if written.affected == 0 => return Ok(Some(vec![read])),
                    (written, _) => written.affected > 0,
                }
            }
            _ => {
                let idle = (IDLE_TRANSACTION + self.pool.gate.latency.smoothed() * 2).as_secs();
                let begin = format!("SET wait_timeout = {idle}; START TRANSACTION");
                let script = format!("{guard}; {begin}; {}", writes.join("; "));
                let results = pooled.run(script).await?;
                let made = results.iter().skip(3).filter(|it| it.affected > 0);
                let is_made = made.count() == writes.len();
                if is_made {
                    self.conclude(pooled, &[END], &server.ending("COMMIT"), None)
                        .await?;
                } else {
                    roll_back(pooled).await?;
                }
                is_made
            }
        };
        Ok(is_made.then(Vec::new))
    }

    /// Runs `first`, then `commit`, then `query` among the checks that make the commit count.
    /// Returns how many rows the first two have changed, and the result of the last.
    async fn conclude(
        &self,
        pooled: &mut PooledConnection<'_>,
        first: &[&str],
        commit: &str,
        query: Option<&str>,
    ) -> Result<(ResultSet, Option<ResultSet>), Error> {
        let server = Arc::clone(&pooled.session.server);
        let status = server.semi_sync.map(|_| semi_sync::STATUS);
        let statements = [
            status,
            Some(commit),
            status,
            query,
            Some(server.guard.as_str()),
        ];
        let statements = Vec::from_iter(
            first
                .iter()
                .copied()
                .chain(statements.into_iter().flatten()),
        );
        let at = first.len() + usize::from(status.is_some());
        let mut results = pooled
            .run(statements.join("; "))
            .await
            .map_err(|mut error| {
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
        let read = query.map(|_| results.remove(statements.len() - 2));
        // `SELECT ... INTO` counts its row too.
        let writes =
            (statements.iter().zip(&results[..=at])).filter(|it| !it.0.starts_with("SELECT"));
        let (rows, affected) = (Vec::new(), writes.map(|it| it.1.affected).sum());
        Ok((ResultSet { rows, affected }, read))
    }
}

fn missing_result() -> Error {
    Error::protocol("a result is missing")
}

async fn roll_back(pooled: &mut PooledConnection<'_>) -> Result<(), Error> {
    let rollback = pooled.session.server.ending("ROLLBACK");
    pooled.run(format!("{END}; {rollback}")).await.map(drop)
}

/// Rolls back after a conflict, and tells whether a table lock was its cause.
async fn is_table_lock(mut pooled: PooledConnection<'_>, conflict: &Error) -> Result<bool, Error> {
    roll_back(&mut pooled).await?;
    let mut is_locked = false;
    if conflict.number == Some(LOCK_WAIT_TIMEOUT) {
        match pooled.run(PROBE.into()).await {
            Err(error) if error.number == Some(LOCK_WAIT_TIMEOUT) => is_locked = true,
            Err(_) => return Ok(false),
            Ok(_) => {}
        }
    }
    pooled.put_back();
    Ok(is_locked)
}
