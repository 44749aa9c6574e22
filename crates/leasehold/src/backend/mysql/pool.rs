//! The store's own connections, so that locks are renewed while the application's are exhausted.
//!
//! A connection is reused only if it has answered and has no open transaction. Any other is closed,
//! and the server rolls back. But the server does not notice that while a commit waits for a
//! replica or a disk, so such threads are tracked: they must not use up its connections.

use std::{
    mem,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    config::Config,
    failure::{self, Error, TABLE_ACCESS_DENIED},
    session::Session,
    statement::{ResultSet, Row},
};
use crate::backend::{Failure, common::text::one_line};

/// How many there are at most. What is committed at the same time shares one write to disk.
const MOST: usize = 8;

/// A connection that was idle for longer is pinged before use: `wait_timeout` can be one second.
const PING_AFTER: Duration = Duration::from_millis(500);
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// One that was idle for longer is closed, since a load balancer may have dropped it silently.
const MAX_IDLE: Duration = Duration::from_secs(50);

/// After this many seconds a statement counts as blocked. Waits for locks end sooner.
const BLOCKED_AFTER: u64 = 2;

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) config: Config,
    /// Each with the time of its last use, the most recent last.
    idle: Mutex<Vec<(Session, Instant)>>,
    room: Semaphore,
    /// The server of the newest connection. Connections to any other are closed, because a write
    /// succeeds only on the server that its reads came from.
    server: AtomicI64,
    /// Threads that had not answered when their connection was closed.
    abandoned: Mutex<Vec<Thread>>,
}

/// A server's salt, and an id in its process list.
type Thread = (i64, u64);

/// A connection in use. Dropping it closes the connection.
pub(super) struct Lent<'a> {
    pub(super) session: Session,
    pool: &'a Pool,
    _room: SemaphorePermit<'a>,
}

/// Notes a thread as abandoned, unless it is forgotten because the reply has come.
struct Unanswered<'a>(&'a Pool, Thread);

impl Pool {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            idle: Mutex::default(),
            room: Semaphore::new(MOST),
            server: AtomicI64::new(0),
            abandoned: Mutex::default(),
        }
    }

    /// A connection that is idle, or a new one. Fails while earlier statements are blocked on the
    /// server: for a write if one is, for a read if [`MOST`] are.
    pub(super) async fn take(&self, writes: bool) -> Result<Lent<'_>, Error> {
        let clock = &self.config.clock;
        let room = clock.within(self.config.call_timeout, self.room.acquire());
        let Some(Ok(room)) = room.await else {
            return Err(Error::timed_out());
        };
        let session = match self.take_idle().await {
            Some(session) => session,
            None => {
                let open = Box::pin(Session::open(&self.config));
                let opened = clock.within(self.config.connect_timeout, open).await;
                let session = opened.unwrap_or_else(|| Err(Error::timed_out()))?;
                self.server.store(session.server.salt, Ordering::Relaxed);
                session
            }
        };
        let mut lent = Lent {
            session,
            pool: self,
            _room: room,
        };
        let tolerated = if writes { 0 } else { MOST - 1 };
        if let Some(row) = lent.blocked_threads(tolerated).await?.get(tolerated) {
            let (seconds, state) = (row.get::<u64>(1)?, row.text(2).unwrap_or("no state"));
            lent.put_back();
            let state = one_line(state);
            let message = format!("an earlier statement has been blocked for {seconds} s: {state}");
            let hint = "check the server's semi-synchronous replicas and its disks";
            return Err(Failure::unavailable(message).with_hint(hint).into());
        }
        Ok(lent)
    }

    /// Closes the connections that are not in use.
    pub(super) fn clear(&self) {
        lock(&self.idle).clear();
    }

    /// The most recently used connection, if it is alive.
    async fn take_idle(&self) -> Option<Session> {
        let clock = &self.config.clock;
        let now = clock.now();
        let server = self.server.load(Ordering::Relaxed);
        lock(&self.idle).retain(|(it, used)| it.server.salt == server && now - *used < MAX_IDLE);
        let (mut session, used) = lock(&self.idle).pop()?;
        if now - used < PING_AFTER {
            return Some(session);
        }
        let ping = session.connection.run("DO 0".into());
        if let Some(Ok(_)) = clock.within(PING_TIMEOUT, ping).await {
            return Some(session);
        }
        lock(&self.idle).retain(|(_, other)| *other > used);
        None
    }
}

impl Lent<'_> {
    /// What the server answers within the call timeout.
    pub(super) async fn run(&mut self, script: String) -> Result<Vec<ResultSet>, Error> {
        let (config, session) = (&self.pool.config, &mut self.session);
        let unanswered = Unanswered(self.pool, (session.server.salt, session.thread));
        let request = session.connection.run(script);
        let answer = config.clock.within(config.call_timeout, request).await;
        let mut answer = answer.unwrap_or_else(|| Err(Error::timed_out()));
        if !answer.as_ref().is_err_and(|it| it.number.is_none()) {
            mem::forget(unanswered);
        }
        if let Err(error) = &mut answer
            && error.number == Some(TABLE_ACCESS_DENIED)
        {
            let hint = failure::grants(&session.database, &session.account);
            error.failure = error.failure.clone().with_hint(hint);
        }
        answer
    }

    /// Gives back a connection that has answered all that it was asked.
    pub(super) fn put_back(self) {
        let now = self.pool.config.clock.now();
        lock(&self.pool.idle).push((self.session, now));
    }

    /// Id, seconds and state of the abandoned threads that are blocked, if more than `tolerated`
    /// can be. Forgets those that have ended. Any user can see its own threads.
    async fn blocked_threads(&mut self, tolerated: usize) -> Result<Vec<Row>, Error> {
        let suspects = lock(&self.pool.abandoned).clone();
        if suspects.len() <= tolerated {
            return Ok(Vec::new());
        }
        let salt = self.session.server.salt;
        let here = suspects.iter().filter(|it| it.0 == salt);
        let ids: String = here.map(|it| format!(", {}", it.1)).collect();
        let running = self.run(format!(
            "SELECT id, time, state FROM information_schema.processlist \
             WHERE id IN (0{ids}) AND id <> CONNECTION_ID() AND command = 'Query'"
        ));
        let mut rows = match running.await {
            Ok(mut results) => results.pop().unwrap_or_default().rows,
            // A proxy may have no process list.
            Err(error) if error.number.is_some() => Vec::new(),
            Err(error) => return Err(error),
        };
        let runs = |thread: &Thread| rows.iter().any(|it| it.get(0).ok() == Some(thread.1));
        lock(&self.pool.abandoned).retain(|it| !suspects.contains(it) || it.0 == salt && runs(it));
        rows.retain(|it| it.get::<u64>(1).is_ok_and(|time| time >= BLOCKED_AFTER));
        Ok(rows)
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        lock(&self.0.abandoned).push(self.1);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
