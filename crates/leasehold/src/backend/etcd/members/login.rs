//! Exchanges the password for an auth token, with one login that all requests share.
//!
//! A login costs etcd a bcrypt hash, as much as hundreds of other requests, and etcd does not stop
//! hashing when the request is cancelled. So the login runs in a task, where no caller's timeout
//! restarts it.

use std::{mem, sync::Arc, time::Duration};

use leasehold_core::Instant;
use tokio::{runtime::Handle, sync::watch};
use tonic::Request;

use super::router::{AuthToken, Router};
use crate::{
    backend::{
        BoxFuture, CallContext, Failure,
        common::{
            connection::tls,
            login::{fetcher::is_pending, password},
        },
        etcd::{
            failure,
            retry::Outcome,
            rpc,
            wire::{LoginRequest, LoginResponse},
        },
        hedge,
    },
    clock::Clock,
    error::ErrorKind,
    sync::Mutex,
    task::spawn_on,
};

/// For how many call timeouts a login waits for its reply.
const CALL_TIMEOUTS: u32 = 4;

/// How often a client logs in again because its requests get no reply, at most.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// A client's logins. Dropping it cancels the one that is running.
pub(in crate::backend::etcd) struct Logins {
    router: Arc<Router>,
    /// The password of the last login.
    password: Arc<Mutex<Option<String>>>,
    last: Mutex<Option<SharedOutcome>>,
    next_refresh: Mutex<Instant>,
    runtime: Handle,
}

/// The outcome of a login, once it has one. The login ends when all clones are dropped.
type SharedOutcome = watch::Receiver<Option<Result<AuthToken, Failure>>>;

impl Logins {
    pub(super) fn new(router: Arc<Router>) -> Self {
        Self {
            router,
            password: Arc::default(),
            last: Mutex::default(),
            next_refresh: Mutex::new(Instant::ORIGIN),
            runtime: Handle::current(),
        }
    }

    pub(super) fn take_password_from(&self, other: &Self) {
        self.password.lock().clone_from(&other.password.lock());
    }

    pub(super) async fn fetch_password(&self) -> Result<String, Failure> {
        fetch_password(&self.router, &self.password).await
    }

    /// The token that requests carry now, if any.
    pub(in crate::backend::etcd) fn current(&self) -> Option<AuthToken> {
        self.router.auth_token.lock().clone()
    }

    /// Makes the next request log in, unless a newer token has replaced the `refused` one.
    pub(in crate::backend::etcd) fn discard(&self, refused: Option<&AuthToken>) {
        self.router
            .auth_token
            .lock()
            .take_if(|it| Some(&*it) == refused);
    }

    /// The token for a request, or `None` without a user. If there is no token, it joins the running
    /// login or starts one, whose repeats count as lost after `limit`.
    pub(super) async fn auth_token(&self, limit: Duration) -> Result<Option<AuthToken>, Failure> {
        let Some(user) = &self.router.config.username else {
            return Ok(None);
        };
        let mut login = {
            let mut last = self.last.lock();
            // First, because a login stores its token before it ends.
            let running = last.clone().filter(is_pending);
            if let Some(auth_token) = self.current() {
                // The token stays in use meanwhile, so that an outage costs no holder a login.
                if running.is_none() && self.takes_refresh() {
                    *last = Some(self.start(user, limit));
                }
                return Ok(Some(auth_token));
            }
            running.unwrap_or_else(|| last.insert(self.start(user, limit)).clone())
        };
        let outcome = login.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|it| it.clone());
        let ended = || Err(Failure::unavailable("the client's runtime has ended"));
        outcome.unwrap_or_else(ended).map(Some)
    }

    /// Whether a token that gets no replies is replaced now. A member withholds its reply until it has
    /// applied the Raft index in a simple token, and a restore restarts that index.
    fn takes_refresh(&self) -> bool {
        let now = Clock::system().now();
        let timeout = self.router.config.call_timeout;
        let is_silent = self
            .router
            .silent_since
            .lock()
            .is_some_and(|it| now - it >= timeout);
        let mut next = self.next_refresh.lock();
        let is_due = is_silent && now >= *next;
        if is_due {
            *next = now.after(REFRESH_INTERVAL);
        }
        is_due
    }

    fn start(&self, user: &str, limit: Duration) -> SharedOutcome {
        let login = Login {
            router: Arc::clone(&self.router),
            last_password: Arc::clone(&self.password),
            user: user.into(),
            limit,
        };
        let (sender, outcome) = watch::channel(None);
        let task = async move {
            tokio::select! { biased;
                () = sender.closed() => {}
                auth_token = login.run() => {
                    if let Ok(auth_token) = &auth_token {
                        *login.router.auth_token.lock() = Some(auth_token.clone());
                    }
                    sender.send_replace(Some(auth_token));
                }
            }
        };
        spawn_on(&self.runtime, task);
        outcome
    }
}

struct Login {
    router: Arc<Router>,
    last_password: Arc<Mutex<Option<String>>>,
    user: String,
    /// When a repeat counts as lost, if its member answers other requests at once.
    limit: Duration,
}

impl Login {
    /// Tokens expire while the connection lives. So that a slow source costs no lock then, a holder
    /// asks it only once the last password is refused. Others ask it first.
    async fn run(&self) -> Result<AuthToken, Failure> {
        let last = self.last_password.lock().clone();
        let mut refused = None;
        if let Some(last) = last.filter(|_| self.router.config.activity.is_holding()) {
            match self.attempt(&last).await {
                Err(it) if it.kind() == ErrorKind::Denied => refused = Some((last, it)),
                done => return done,
            }
        }
        let password = fetch_password(&self.router, &self.last_password).await?;
        let auth_token = match refused {
            Some((last, failure)) if last == password => Err(failure),
            _ => self.attempt(&password).await,
        };
        auth_token.map_err(|it| self.router.config.activity.excuse(&password, it))
    }

    /// Logs in, unless logins are backing off. All members have the same users.
    async fn attempt(&self, password: &str) -> Result<AuthToken, Failure> {
        let current = async { Some(password.into()) };
        let activity = &self.router.config.activity;
        let attempt = activity.admit_login("etcd", current).await?;
        let auth_token = self.hedged(password, attempt.is_retry()).await;
        // A member that fails its TLS handshake says nothing about the others.
        if !auth_token
            .as_ref()
            .is_err_and(|it| tls::refusal_in(it.message()).is_some())
        {
            attempt.finish(password, auth_token.as_ref().err());
        }
        auth_token
    }

    /// Repeats an overdue request, because etcd drops it silently when its leader changes. The
    /// first copy stays alive, unless its connection is dead.
    ///
    /// An attempt that `follows_refusal` sends no copies, because the backoff counts it once.
    async fn hedged(&self, password: &str, follows_refusal: bool) -> Result<AuthToken, Failure> {
        let config = &self.router.config;
        let timeout = config.call_timeout.saturating_mul(CALL_TIMEOUTS);
        let timeout = timeout.max(config.connect_timeout);
        let clock = Clock::system();
        if follows_refusal {
            let only = self.authenticate(password, config.call_timeout);
            return clock.within(timeout, only).await.ok_or_else(timed_out)?;
        }
        let mut is_first = true;
        let send = |_| -> BoxFuture<'_, Result<Result<AuthToken, Failure>, Failure>> {
            let is_first = mem::take(&mut is_first);
            let limit = if is_first { timeout } else { self.limit };
            Box::pin(async move {
                match self.authenticate(password, limit).await {
                    Err(failure) if failure.is_transient() && !is_first => Err(failure),
                    outcome => Ok(outcome),
                }
            })
        };
        // A holder cannot back off as far as the others.
        let longest = || if config.activity.is_holding() { 2 } else { 4 };
        let delay = |count: u32| hedge::DELAY * count.min(longest());
        let outcome = clock.within(
            timeout,
            hedge::hedged(CallContext::NORMAL, &clock, delay, send),
        );
        outcome.await.ok_or_else(timed_out)??
    }

    async fn authenticate(&self, password: &str, limit: Duration) -> Result<AuthToken, Failure> {
        let request = Request::new(LoginRequest {
            name: self.user.clone(),
            password: password.into(),
        });
        // A renewal with any TTL may join the login, so its connection is probed as for the shortest.
        let cx = &CallContext::NORMAL.renewing([Duration::ZERO].into_iter());
        let outcome: Outcome<LoginResponse> =
            (self
                .router
                .unary(cx, rpc::AUTHENTICATE, request, limit, drop))
            .await;
        let answer = match outcome.map_err(|_| timed_out())? {
            Ok((answer, _)) => answer.auth_token,
            // The store has no users: all may do everything.
            Err(status) if status.message().contains("authentication is not enabled") => {
                String::new()
            }
            // Whatever became of it, the request proper was not sent.
            Err(status) => return Err(failure::from_status(&status).0.unsent()),
        };
        let mut auth_token: AuthToken = answer
            .parse()
            .map_err(|_| failure::garbage("a malformed auth token"))?;
        auth_token.set_sensitive(true);
        Ok(auth_token)
    }
}

/// Asks the password's source, which may take up to the connect timeout.
async fn fetch_password(router: &Router, last: &Mutex<Option<String>>) -> Result<String, Failure> {
    let config = &router.config;
    let source = config.password.as_ref();
    let password = password::current(source, config.connect_timeout, &config.activity).await?;
    last.lock().clone_from(&password);
    Ok(password.unwrap_or_default())
}

fn timed_out() -> Failure {
    Failure::unavailable("the login timed out")
}
