//! The store's own connections, so that locks are renewed while the application's are exhausted.
//!
//! A connection is reused only if it has answered and has no open transaction. Any other is closed,
//! and the server rolls back. But the server does not notice that while a commit waits for a
//! replica or a disk, so such threads are tracked: they must not use up its connections.

use std::{
    mem,
    ops::ControlFlow::{Break, Continue},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, oneshot};

use super::{
    config::Config,
    failure::{self, Error, TABLE_ACCESS_DENIED},
    session::{ROUND_TRIPS, Session},
    statement::{ResultSet, Row},
};
use crate::{
    backend::{
        CallContext, Failure,
        common::{
            connection::{dials::DialPermit, gate::Gate, stall},
            text::one_line,
        },
        hedge,
        register::{Listener, catch_panic},
    },
    error::ErrorKind,
    sync::Mutex,
    task::spawn,
};

/// How many there are at most. What is committed at the same time shares one write to disk.
pub(super) const MOST: usize = 8;

/// How many more serve repeats, which must not wait for the requests that they repeat. As many again
/// serve the repeats of renewals.
const REPEATS: usize = 4;

/// A connection that was idle for longer, and for over a round trip, is pinged before use:
/// `wait_timeout` can be one second.
const PING_AFTER: Duration = Duration::from_millis(500);

/// One that was idle for longer is closed, since a load balancer may have dropped it silently. The
/// most recent one stays, because a fixed password may no longer open another.
const MAX_IDLE: Duration = Duration::from_secs(50);

/// After this many seconds a statement counts as blocked. Waits for locks end sooner. The server
/// measures it, so the network's latency does not count.
const BLOCKED_AFTER: u64 = 2;

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) config: Config,
    /// The most recently used comes last.
    idle: Mutex<Vec<Idle>>,
    returned: Notify,
    /// Each open connection has a reference to it.
    sessions: Arc<()>,
    /// A refusal has been logged since the last successful login.
    has_warned: AtomicBool,
    pub(super) gate: Gate,
    /// The requests that have room and no connection, first requests and repeats apart. The first of each gets
    /// the next connection that is returned, or the next login.
    queues: [Semaphore; 2],
    /// Bounds the logins that go on without a caller.
    orphans: Semaphore,
    /// The server of the newest connection. Connections to any other are closed, because a write
    /// succeeds only on the server that its reads came from.
    server: AtomicI64,
    /// Any listener reaches all clients of the store.
    pub(super) listener: OnceLock<Listener>,
    /// Threads that had not answered when their connection was closed.
    abandoned: Mutex<Vec<Thread>>,
}

#[derive(Debug)]
struct Idle {
    session: Session,
    used: Instant,
    by_repeat: bool,
}

/// A server's salt, and an id in its process list.
type Thread = (i64, u64);

/// A connection in use. Dropping it closes the connection.
pub(super) struct PooledConnection<'a> {
    pub(super) session: Session,
    /// When it was last used, if its ping was skipped.
    pub(super) idle_since: Option<Instant>,
    pool: &'a Pool,
    /// That of the call which has taken it.
    cx: &'a CallContext,
    _room: SemaphorePermit<'a>,
}

/// Notes a thread as abandoned, unless it is forgotten because the reply has come.
struct Unanswered<'a>(&'a Pool, Thread);

impl Pool {
    pub(super) fn new(config: Config) -> Self {
        Self {
            queues: [1, 1].map(Semaphore::new),
            gate: Gate::new(&config.clock, MOST, REPEATS, hedge::DELAY),
            config,
            idle: Mutex::default(),
            returned: Notify::new(),
            sessions: Arc::default(),
            has_warned: AtomicBool::new(false),
            orphans: Semaphore::new(REPEATS),
            server: AtomicI64::new(0),
            listener: OnceLock::new(),
            abandoned: Mutex::default(),
        }
    }

    /// A connection that is idle, or a new one. Fails while earlier statements are blocked on the
    /// server: for a write if one is, for a read if [`MOST`] are. With `skips_ping`, the connection
    /// may be dead.
    pub(super) async fn take<'a>(
        self: &'a Arc<Self>,
        cx: &'a CallContext,
        writes: bool,
        skips_ping: bool,
    ) -> Result<PooledConnection<'a>, Error> {
        let room = self.gate.admit(cx);
        let room = (self.config.clock).within(cx.timeout(self.config.call_timeout), room);
        let Some(room) = room.await else {
            return Err(Error::timed_out());
        };
        let mut idle_since = None;
        let is_next = cx.is_urgent() || self.queue(cx).available_permits() > 0;
        let session = match self.take_idle(cx, |_| is_next) {
            Some(idle) if self.is_fresh(&idle) => idle.session,
            Some(idle) if skips_ping && self.abandoned.lock().is_empty() => {
                idle_since = Some(idle.used);
                idle.session
            }
            Some(idle) => Box::pin(self.revive(idle, cx)).await?,
            None => Box::pin(self.open(cx)).await?,
        };
        let mut pooled = PooledConnection {
            session,
            idle_since,
            pool: self,
            cx,
            _room: room,
        };
        let tolerated = if writes { 0 } else { MOST - 1 };
        if let Some(row) = pooled.blocked_threads(tolerated).await?.get(tolerated) {
            let seconds = row.get::<u64>(1)?;
            let state = row.text(2).unwrap_or("no state");
            pooled.put_back();
            let state = one_line(state);
            let message = format!("an earlier statement has been blocked for {seconds} s: {state}");
            let hint = "check the server's semi-synchronous replicas and its disks";
            return Err(Failure::unavailable(message).with_hint(hint).into());
        }
        Ok(pooled)
    }

    /// Has every lease and wait checked, because the server may have lost them.
    pub(super) fn recheck(&self) {
        self.listener.get().inspect(|it| it.reconnected());
    }

    /// Closes the connections that are not in use.
    pub(super) fn clear(&self) {
        self.idle.lock().clear();
    }

    /// Keeps one connection while the client is idle, or none after its idle timeout.
    pub(super) async fn rest(&self) {
        {
            let mut idle = self.idle.lock();
            *idle = Vec::from_iter(idle.pop());
        }
        self.config.activity.rest(async { self.clear() }).await;
    }

    /// Closes those that have been idle for as long as one that was found dead.
    pub(super) fn clear_until(&self, used: Instant) {
        self.idle.lock().retain(|it| it.used > used);
        self.gate.dial_limiter.report_loss();
    }

    /// Whether another request would open a connection only because all are in use.
    pub(super) fn is_busy(&self) -> bool {
        self.idle.lock().is_empty() && self.gate.has_first_requests()
    }

    /// The most recently used connection that `is_usable`. A repeat gets only one that has just served
    /// a repeat: others may be dead, and on a slow server it would close them by being cancelled.
    fn take_idle(&self, cx: &CallContext, is_usable: impl Fn(&Idle) -> bool) -> Option<Idle> {
        let now = self.config.clock.now();
        let server = self.server.load(Ordering::Relaxed);
        let mut idle = self.idle.lock();
        idle.retain(|it| it.session.server.salt == server);
        let newest = idle.last().map(|it| it.used);
        idle.retain(|it| now - it.used < MAX_IDLE || Some(it.used) == newest);
        let fits = |it: &Idle| !cx.is_repeat() || it.by_repeat && self.is_fresh(it);
        idle.iter()
            .rposition(|it| fits(it) && is_usable(it))
            .map(|at| idle.remove(at))
    }

    fn queue(&self, cx: &CallContext) -> &Semaphore {
        &self.queues[usize::from(cx.is_repeat())]
    }

    fn has_sessions(&self) -> bool {
        Arc::strong_count(&self.sessions) > 1
    }

    fn is_fresh(&self, idle: &Idle) -> bool {
        self.config.clock.now() - idle.used < PING_AFTER.max(self.gate.latency.latest())
    }

    fn put(&self, session: Session, by_repeat: bool) {
        let mut idle = self.idle.lock();
        let used = self.config.clock.now();
        if idle.len() == MOST {
            idle.remove(0);
        }
        idle.push(Idle {
            session,
            used,
            by_repeat,
        });
        drop(idle);
        self.returned.notify_waiters();
    }

    /// An idle connection once it has answered a ping, or another if that is ready earlier.
    async fn revive(self: &Arc<Self>, mut idle: Idle, cx: &CallContext) -> Result<Session, Error> {
        let clock = &self.config.clock;
        let sent = self.config.clock.now();
        let limit = cx.timeout(self.config.call_timeout);
        let ping = clock.within(limit, idle.session.connection.run("DO 0".into()));
        let other = async {
            self.sleep(self.gate.latency.overdue()).await;
            stall::replacement(clock, || async { self.open(cx).await.ok() }).await
        };
        let other = tokio::select! { biased;
            pong = ping => match pong {
                Some(Ok(_)) => {
                    self.gate.latency.record(sent, clock.now());
                    return Ok(idle.session);
                }
                _ => None,
            },
            other = other => Some(other),
        };
        self.clear_until(idle.used);
        // A refused login must not wait for this connection.
        drop(idle);
        match other {
            Some(other) => Ok(other),
            None => self.open(cx).await,
        }
    }

    /// A new connection, or one that becomes idle before a login may begin, while the login is
    /// overdue, or just after it has failed. A renewal and its repeats wait for no other login.
    async fn open(self: &Arc<Self>, cx: &CallContext) -> Result<Session, Error> {
        let clock = &self.config.clock;
        let begun = self.config.clock.now();
        let deadline = begun.after(cx.timeout(self.config.connect_timeout));
        let next = async {
            if cx.is_urgent() {
                return Continue(self.gate.dial_limiter.acquire_now());
            }
            let _first = self.queue(cx).acquire().await;
            tokio::select! { biased;
                session = self.next_returned(cx, |it| self.is_fresh(it)) => Break(session),
                permit = self.gate.dial_limiter.acquire() => Continue(permit),
            }
        };
        let permit = match clock.within(deadline - begun, next).await {
            Some(Continue(permit)) => permit,
            Some(Break(session)) => return Ok(session),
            None => return Err(Error::timed_out()),
        };
        let (caller, opened) = oneshot::channel();
        spawn(Arc::clone(self).log_in(permit, caller, cx.is_repeat()));
        let returned = async {
            if cx.is_urgent_repeat() {
                // A connection that has just answered is alive. On a slow server it stays with the
                // first requests, because a repeat is often cancelled, which closes it.
                let is_usable = |it: &Idle| match self.gate.is_congested() {
                    true => it.by_repeat && self.is_fresh(it),
                    false => it.used >= begun,
                };
                return self.next_returned(CallContext::NORMAL, is_usable).await;
            }
            // Not scaled by the latency: the slower the server, the more a login costs. A renewal
            // should end before its repeat begins, because the loser's connection is closed.
            let ttl = cx.lifetime().filter(|_| cx.is_urgent());
            let wait = ttl.map_or(hedge::DELAY, |it| (it / 8).min(hedge::DELAY / 2));
            self.sleep(wait).await;
            self.next_returned(cx, |it| self.is_fresh(it)).await
        };
        let opened = tokio::select! { biased;
            opened = clock.within(deadline - clock.now(), opened) => {
                opened.and_then(Result::ok).unwrap_or_else(|| Err(Error::timed_out()))
            }
            session = returned => return Ok(session),
        };
        match opened {
            // The server may be out of connections, or the password rotated. The open ones still work.
            Err(error) if !cx.is_repeat() && self.has_sessions() => {
                let limit = hedge::DELAY.min(self.config.call_timeout / 2);
                let shared = clock.within(limit, self.share(cx, begun)).await;
                shared.flatten().ok_or(error)
            }
            opened => opened,
        }
    }

    /// A connection that is fresh or has answered `since` then; `None` once all are closed.
    async fn share(&self, cx: &CallContext, since: Instant) -> Option<Session> {
        let all_closed = async {
            while self.has_sessions() {
                self.sleep(hedge::DELAY / 20).await;
            }
        };
        let is_usable = |it: &Idle| it.used >= since || self.is_fresh(it);
        tokio::select! { biased;
            session = self.next_returned(cx, is_usable) => Some(session),
            () = all_closed => None,
        }
    }

    /// The most recently used connection, as soon as it `is_usable` without a ping.
    async fn next_returned(&self, cx: &CallContext, is_usable: impl Fn(&Idle) -> bool) -> Session {
        loop {
            let returned = self.returned.notified();
            match self.take_idle(cx, &is_usable) {
                Some(idle) => return idle.session,
                None => returned.await,
            }
        }
    }

    /// Goes on for a while if the caller leaves: the pool must grow on a slow server too.
    async fn log_in(
        self: Arc<Self>,
        permit: DialPermit,
        mut caller: oneshot::Sender<Result<Session, Error>>,
        by_repeat: bool,
    ) {
        let clock = &self.config.clock;
        let begun = self.config.clock.now();
        let abandoned = async {
            caller.closed().await;
            if let Ok(_permit) = self.orphans.try_acquire() {
                let limit =
                    (self.gate.latency.smoothed() * ROUND_TRIPS).max(self.config.connect_timeout);
                clock.sleep_until(begun.after(limit)).await;
            }
        };
        // The copy that loses is wasted, so only a pool without any connection repeats a login.
        let latency = (!self.has_sessions()).then(|| self.gate.latency.smoothed());
        let login = Session::open(&self.config, latency, &self.sessions);
        let opened = tokio::select! { biased;
            opened = catch_panic(login) => opened,
            () = abandoned => return,
        };
        let opened = opened.unwrap_or_else(|panic| Err(panic.into()));
        match &opened {
            Ok(session) => {
                permit.succeed();
                let salt = session.server.salt;
                if ![0, salt].contains(&self.server.swap(salt, Ordering::Relaxed)) {
                    self.recheck();
                }
                self.has_warned.store(false, Ordering::Relaxed);
            }
            Err(error) => self.warn_of_refusal(&error.failure),
        }
        if let Err(Ok(session)) = caller.send(opened) {
            self.put(session, by_repeat);
        }
    }

    /// While a connection is open, calls succeed on it and so do not report the refusal.
    fn warn_of_refusal(&self, failure: &Failure) {
        let is_hidden = failure.kind() == ErrorKind::Denied && self.has_sessions();
        if is_hidden && !self.has_warned.swap(true, Ordering::Relaxed) {
            let hint = failure.hint().unwrap_or("check the credentials");
            let config = &self.config;
            tracing::warn!("{config}: only the open connections still work: {failure}; {hint}");
        }
    }

    async fn sleep(&self, span: Duration) {
        let clock = &self.config.clock;
        clock.sleep_until(clock.now().after(span)).await;
    }
}

impl PooledConnection<'_> {
    /// What the server answers in time.
    pub(super) async fn run(&mut self, script: String) -> Result<Vec<ResultSet>, Error> {
        let config = &self.pool.config;
        let session = &mut self.session;
        let unanswered = Unanswered(self.pool, (session.server.salt, session.thread));
        let request = session.connection.run(script);
        let limit = self.cx.timeout(config.call_timeout);
        let sent = config.clock.now();
        let answer = config.clock.within(limit, request).await;
        if let Some(Ok(_)) = answer {
            self.pool.gate.record_reply(sent);
        }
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
        self.pool.put(self.session, self.cx.is_repeat());
    }

    /// Id, seconds and state of the abandoned threads that are blocked, if more than `tolerated`
    /// can be. Forgets those that have ended. Any user can see its own threads.
    async fn blocked_threads(&mut self, tolerated: usize) -> Result<Vec<Row>, Error> {
        let suspects = self.pool.abandoned.lock().clone();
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
        self.pool
            .abandoned
            .lock()
            .retain(|it| !suspects.contains(it) || it.0 == salt && runs(it));
        rows.retain(|it| it.get::<u64>(1).is_ok_and(|time| time >= BLOCKED_AFTER));
        Ok(rows)
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.0.abandoned.lock().push(self.1);
        self.0.gate.dial_limiter.report_loss();
    }
}
