//! The session that this client's nodes hang on: one at a time, replaced when it is over.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use leasehold_core::{Instant, Ttl, backoff::Backoff};
use tokio::sync::{Mutex, OnceCell, watch};
use tokio_util::sync::CancellationToken;
use zookeeper_client::{
    Acl, Acls, Client, CreateMode, Error, MultiWriteError, MultiWriteResult, Permission,
    SessionState, StateWatcher,
};

use self::{
    dialer::{Dialer, Refusals},
    login::Login,
};
use super::{config::Config, failure::from_error, keys::Tree};
use crate::{
    backend::{Failure, Sent},
    clock::Clock,
    error::ErrorKind,
};

mod dialer;
mod ensemble;
mod login;
mod relay;
mod requests;
mod spawn;
mod window;

/// A session with the servers.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) id: i64,
    /// For how long the servers keep what hangs on it when nothing more is heard.
    pub(super) timeout: Ttl,
    /// For how long a partitioned server may keep answering. Unset while it seems standalone.
    pub(super) window: OnceCell<Duration>,
    /// Sees every disconnect since the server was last found to be standalone.
    standalone: Mutex<Option<StateWatcher>>,
    dialer: Dialer,
    login: Option<Login>,
    creator_only: bool,
}

impl Session {
    /// The TTL that a lease has which asks for `ttl`: no longer than the session is surely kept.
    pub(super) fn effective(&self, ttl: Ttl) -> Ttl {
        ttl.min(Ttl::clamped(self.usable()))
    }

    /// For how long a lease is surely kept, from when an answered request was sent.
    pub(super) fn usable(&self) -> Duration {
        self.timeout
            .get()
            .saturating_sub(self.window.get().copied().unwrap_or_default())
    }

    /// Fails if the sync window leaves no validity.
    pub(super) fn check_usable(&self) -> Result<(), Failure> {
        let timeout = self.client.session_timeout();
        let window = self.window.get().copied().unwrap_or_default();
        if timeout.saturating_sub(window) >= Ttl::MIN.get() {
            return Ok(());
        }
        Err(Failure::invalid(format!(
            "a session of {timeout:?} has no usable validity: a partitioned server may keep \
             answering for {window:?}"
        ))
        .with_hint(
            "allow longer sessions (maxSessionTimeout, ?session_timeout=), or set ?sync_window= \
             to the servers' (2 syncLimit + 1) tickTime",
        ))
    }

    /// Learns from a new transaction id whether the server is part of an ensemble, whatever its
    /// member list says: the upper half is the leader's epoch, and zero on a standalone server.
    pub(super) async fn observe(&self, zxid: i64) -> Result<(), Failure> {
        if zxid >> 32 != 0 {
            self.assume_ensemble().await?;
        }
        Ok(())
    }

    async fn assume_ensemble(&self) -> Result<(), Failure> {
        let estimate = || Box::pin(window::estimate(&self.dialer));
        self.window.get_or_try_init(estimate).await.map(drop)
    }

    /// Makes the window valid for the responses so far. A session survives the restart with which
    /// its server joins an ensemble, so after a disconnect this gets a new transaction id from a
    /// transaction that leaves nothing behind.
    pub(super) async fn recheck_standalone(&self, tree: &Tree) -> Result<(), Failure> {
        let mut standalone = self.standalone.lock().await;
        standalone.take_if(has_changed);
        if self.window.initialized() || standalone.is_some() {
            return Ok(());
        }
        let states = self.client.state_watcher();
        let path = tree.node(&format!("leasehold-{:x}", self.id));
        let mut writer = self.client.new_multi_writer();
        let options = CreateMode::Ephemeral.with_acls(self.acls());
        writer
            .add_create(&path, &[], &options)
            .map_err(from_error)?;
        writer.add_set_data(&path, &[], None).map_err(from_error)?;
        writer.add_delete(&path, None).map_err(from_error)?;
        let results = match writer.commit().await {
            Ok(results) => results,
            // Without the root there is no lease, and a new one brings its own transaction id.
            Err(MultiWriteError::OperationFailed {
                source: Error::NoNode,
                ..
            }) => return Ok(()),
            Err(MultiWriteError::OperationFailed {
                source: Error::NoAuth,
                ..
            }) if self.adds_login().await => {
                return Err(Failure::unavailable("the password has changed"));
            }
            Err(MultiWriteError::OperationFailed {
                source: Error::NoAuth | Error::QuotaExceeded,
                ..
            }) => Vec::new(),
            Err(error) => return Err(from_error(error.into())),
        };
        match results.get(1) {
            Some(MultiWriteResult::SetData { stat }) => self.observe(stat.mzxid).await?,
            _ => self.assume_ensemble().await?,
        }
        *standalone = Some(states);
        drop(standalone);
        Ok(())
    }

    /// Who may touch what this session creates.
    pub(super) const fn acls(&self) -> Acls<'static> {
        if self.creator_only {
            Acls::creator_all()
        } else {
            Acls::anyone_all()
        }
    }

    /// Sends a request for `path` and for each ancestor before it returns.
    pub(super) fn create_containers<'a>(
        &'a self,
        path: &'a str,
    ) -> impl Future<Output = Result<(), Failure>> + Send {
        let options = CreateMode::Container.with_acls(self.acls());
        let ends = path.match_indices('/').skip(1).map(|it| it.0);
        let replies: Vec<_> = ends
            .chain([path.len()])
            .map(|end| self.client.create(&path[..end], &[], &options))
            .collect();
        async move {
            // Deepest first: servers check the ACL even for an ancestor that exists.
            for reply in replies.into_iter().rev() {
                match reply.await {
                    Ok(_) | Err(Error::NodeExists) => break,
                    Err(Error::NoNode) => {}
                    Err(error) => return Err(from_error(error)),
                }
            }
            Ok(())
        }
    }

    /// Sees that nobody else may remove a node below `parent`, where only its creator is to. That
    /// is a right at the parent, which another may have made.
    pub(super) async fn is_guarded(&self, parent: &str, node: &str) -> Result<(), Failure> {
        if !self.creator_only {
            return Ok(());
        }
        let (parents, _) = self.client.get_acl(parent).await.map_err(from_error)?;
        let (ours, _) = self.client.get_acl(node).await.map_err(from_error)?;
        let harms = |one: &Acl| {
            let right = one.permission();
            right.has(Permission::DELETE) || right.has(Permission::ADMIN)
        };
        let is_ours = |one: &Acl| ours.iter().any(|own| own.auth_id() == one.auth_id());
        if parents.iter().all(|one| !harms(one) || is_ours(one)) {
            return Ok(());
        }
        let message = format!("other users may delete the children of {parent}");
        let hint = "it was created without acl=creator: set its ACL, or delete it while it is \
                    unused; the servers do so about a minute after its last use";
        Err(Failure::new(ErrorKind::Denied, Sent::Maybe, message).with_hint(hint))
    }

    /// Shows the current password, after a request was denied. Returns whether a retry may succeed.
    pub(super) async fn refresh_login(&self) -> bool {
        match &self.login {
            Some(login) => login.refresh(&self.client).await,
            None => false,
        }
    }

    /// Whether [`refresh_login`](Self::refresh_login) finds a new password.
    async fn adds_login(&self) -> bool {
        let before = self.digest().await;
        self.refresh_login().await && self.digest().await != before
    }

    async fn digest(&self) -> Option<String> {
        Some(self.login.as_ref()?.digest().await)
    }

    async fn open(config: &Config, refusals: &Refusals) -> Result<Self, Failure> {
        let login = Login::of(config).await?;
        let digest = match &login {
            Some(login) => Some(login.digest().await),
            None => None,
        };
        let dialer = Dialer::new(config, &config.servers, refusals.clone())?;
        let connector = login::with_digest(dialer.connector(), digest.as_deref())
            .with_session_timeout(config.session_timeout)
            .with_connection_timeout(dialer::silence_timeout(config));
        let client = dialer.connect(connector).await?;
        let timeout = client.session_timeout();
        let session = Self {
            id: client.session_id().0,
            standalone: Mutex::new(Some(client.state_watcher())),
            client,
            timeout: Ttl::clamped(timeout),
            window: OnceCell::new_with(config.sync_window),
            dialer,
            login,
            creator_only: config.creator_only,
        };
        let window = async {
            if config.sync_window.is_none()
                && (config.servers.contains(',')
                    || members(&session.client).await?.is_none_or(|it| it > 1))
            {
                session.assume_ensemble().await?;
            }
            Ok(())
        };
        tokio::try_join!(window, Box::pin(session.compare_servers(config)))?;
        session.check_usable()?;
        let (id, usable) = (session.client.session_id(), session.usable());
        tracing::debug!(target: "leasehold", %id, ?timeout, ?usable, "session");
        Ok(session)
    }
}

fn has_changed(states: &mut StateWatcher) -> bool {
    // A task that has used up its budget would otherwise see no change.
    let changed = pin!(tokio::task::unconstrained(states.changed()));
    changed
        .poll(&mut Context::from_waker(Waker::noop()))
        .is_ready()
}

/// How many servers there are; none are listed where one stands alone. `None` where this user may
/// not know.
pub(super) async fn members(client: &Client) -> Result<Option<usize>, Failure> {
    match client.get_config().await {
        Ok((members, _)) => {
            let members = String::from_utf8_lossy(&members);
            let lines = members.lines();
            Ok(Some(lines.filter(|it| it.starts_with("server.")).count()))
        }
        Err(Error::NoNode | Error::NoAuth) => Ok(None),
        Err(error) => Err(from_error(error)),
    }
}

/// What became of the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The connection was lost and is back: the session lives on.
    Reconnected,
    /// The session is over, with everything that hung on it.
    Over,
    /// There is a new one.
    Replaced,
}

/// The session there is, if any.
#[derive(Debug)]
pub(super) struct Sessions {
    config: Config,
    current: watch::Sender<Option<Arc<Session>>>,
    refusals: Refusals,
    /// The task that replaces an expired session has ended, as by a panic.
    unattended: CancellationToken,
}

impl Sessions {
    /// Opens the first.
    pub(super) async fn open(config: Config) -> Result<Self, Failure> {
        let limit = config.clock.now().after(config.connect_timeout);
        let refusals = Refusals::new(16);
        let session = tokio::select! { biased;
            session = Box::pin(Session::open(&config, &refusals)) => session?,
            () = config.clock.sleep_until(limit) => {
                let limit = config.connect_timeout;
                return Err(Failure::unavailable(format!("connecting timed out after {limit:?}")));
            }
        };
        let current = watch::Sender::new(Some(Arc::new(session)));
        Ok(Self {
            config,
            current,
            refusals,
            unattended: CancellationToken::new(),
        })
    }

    pub(super) const fn clock(&self) -> &Clock {
        &self.config.clock
    }

    pub(super) const fn config(&self) -> &Config {
        &self.config
    }

    /// The session, once it is connected; a failure with nothing sent when it takes too long.
    pub(super) async fn current(&self) -> Result<Arc<Session>, Failure> {
        if let Some(session) = self.connected() {
            return Ok(session);
        }
        // A little earlier than the driver loses patience, which could only say "no answer".
        let limit = self.config.call_timeout * 9 / 10;
        let limit = self.config.clock.now().after(limit);
        let mut refusals = self.refusals.subscribe();
        tokio::select! { biased;
            session = self.wait() => Ok(session),
            Ok(refusal) = refusals.recv() => Err(refusal),
            () = self.unattended.cancelled() => Err(Failure::new(
                ErrorKind::Protocol,
                Sent::No,
                "internal error: the task that maintains the session has ended",
            ).with_hint("create a new client")),
            () = self.config.clock.sleep_until(limit) => Err(Failure::new(
                ErrorKind::Unavailable,
                Sent::No,
                format!("no connection to {}", self.config),
            )),
        }
    }

    fn connected(&self) -> Option<Arc<Session>> {
        let session = self.current.borrow().clone()?;
        (session.client.state() == SessionState::SyncConnected).then_some(session)
    }

    async fn wait(&self) -> Arc<Session> {
        let mut changes = self.current.subscribe();
        loop {
            let session = changes.borrow_and_update().clone();
            let Some(session) = session else {
                let _ = changes.changed().await;
                continue;
            };
            let mut states = session.client.state_watcher();
            if states.state() == SessionState::SyncConnected {
                return session;
            }
            drop(session);
            tokio::select! { biased;
                _ = changes.changed() => {}
                _ = states.changed() => {}
            }
        }
    }

    /// Follows the session and replaces it when it is over, for ever. `tell` hears what happens.
    pub(super) async fn keep(&self, tell: impl Fn(Change) + Sync) {
        let _running = self.unattended.clone().drop_guard();
        loop {
            let session = self.current.borrow().clone();
            if let Some(session) = session {
                follow(&session, &tell).await;
                self.current.send_replace(None);
                tell(Change::Over);
            }
            self.replace().await;
            tell(Change::Replaced);
        }
    }

    async fn replace(&self) {
        let mut pauses = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        loop {
            match Box::pin(Session::open(&self.config, &self.refusals)).await {
                Ok(session) => {
                    self.current.send_replace(Some(Arc::new(session)));
                    return;
                }
                Err(failure) => {
                    tracing::warn!(target: "leasehold", error = %failure, "no session");
                    if !failure.is_passing() {
                        let _ = self.refusals.send(failure);
                    }
                }
            }
            let until: Instant = self
                .clock()
                .now()
                .after(pauses.next(self.config.random.bits()));
            self.clock().sleep_until(until).await;
        }
    }
}

/// Follows a session to its end. The library notices the end late, long after every lease on it
/// has ended by its holder's clock: for them it is only the confirmation.
async fn follow(session: &Session, tell: &(impl Fn(Change) + Sync)) {
    let mut states = session.client.state_watcher();
    let mut state = states.state();
    loop {
        if state.is_terminated() {
            tracing::warn!(target: "leasehold", id = session.id, %state, "session over");
            return;
        }
        state = states.changed().await;
        match state {
            SessionState::SyncConnected => tell(Change::Reconnected),
            _ => tracing::debug!(target: "leasehold", id = session.id, %state, "session"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_fail_permanently_once_the_session_task_has_ended() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("zookeeper://{}", silent.local_addr().unwrap());
        let mut config = Config::from_url(&url).unwrap();
        config.clock = Clock::virtual_time();
        let sessions = Sessions {
            config,
            current: watch::Sender::new(None),
            refusals: Refusals::new(1),
            unattended: CancellationToken::new(),
        };
        assert!(sessions.current().await.unwrap_err().is_passing());
        // Drops the future, as a panic does.
        let _ = tokio::time::timeout(Duration::ZERO, sessions.keep(drop)).await;
        assert!(!sessions.current().await.unwrap_err().is_passing());
    }
}
