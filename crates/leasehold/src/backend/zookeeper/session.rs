//! The session that this client's nodes belong to, and how long a lease on it is valid.

use std::{
    pin::pin,
    task::{Context, Waker},
    time::Duration,
};

use leasehold_core::Ttl;
use tokio::sync::{Mutex, OnceCell};
use tokio_util::sync::CancellationToken;
use zookeeper_client::{
    Acl, Acls, Client, CreateMode, Error, MultiWriteError, MultiWriteResult, Permission,
    StateWatcher,
};

pub(super) use self::sessions::{Change, Sessions};
use self::{
    dialer::{Dialer, Refusals},
    login::Login,
};
use super::{config::Config, failure::from_error, keys::Tree};
use crate::{
    backend::{Failure, Sent},
    error::ErrorKind,
};

mod dialer;
mod ensemble;
mod forward;
mod login;
mod relay;
mod requests;
mod sessions;
mod spawn;
mod timeout;
mod upstream;
mod window;

/// A session with the servers.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) id: i64,
    /// Set once the sync window is known, so that concurrent calls share its first estimate.
    has_window: OnceCell<()>,
    /// Sees every disconnect since the servers' settings were last checked.
    checked: Mutex<Option<StateWatcher>>,
    /// It has no validity left. Its timeout never rises again, so only a new session can help.
    unusable: CancellationToken,
    dialer: Dialer,
    login: Option<Login>,
    creator_only: bool,
}

impl Session {
    /// For how long the servers keep its nodes after they last heard from it.
    pub(super) fn timeout(&self) -> Duration {
        self.dialer.timeout.get()
    }

    /// For how long a partitioned server may keep answering; `None` while it seems standalone.
    pub(super) fn window(&self) -> Option<Duration> {
        self.dialer.timeout.window.get()
    }

    /// The TTL that a lease has which asks for `ttl`: no longer than the session is surely kept.
    pub(super) fn effective(&self, ttl: Ttl) -> Ttl {
        let window = self.window().unwrap_or_default();
        self.dialer.timeout.promise(ttl, window)
    }

    /// For how long a lease is surely kept, from when an answered request was sent.
    pub(super) fn usable(&self) -> Duration {
        self.timeout()
            .saturating_sub(self.window().unwrap_or_default())
    }

    /// Fails if the sync window leaves no validity.
    pub(super) fn check_usable(&self) -> Result<(), Failure> {
        let (timeout, window) = (self.timeout(), self.window().unwrap_or_default());
        if timeout.saturating_sub(window) >= Ttl::MIN.get() {
            return match self.unusable.is_cancelled() {
                true => Err(Failure::unavailable("the session is being replaced")),
                false => Ok(()),
            };
        }
        self.unusable.cancel();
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
        let window = &self.dialer.timeout.window;
        let estimate = async || {
            window.begin_estimating();
            window.init(self.dialer.estimate_window().await?);
            Ok(())
        };
        self.has_window.get_or_try_init(estimate).await.copied()
    }

    /// Makes the window valid for the responses so far. A session survives a restart of its server
    /// in an ensemble, so one that seemed standalone is checked again after a disconnect.
    pub(super) async fn recheck(&self, tree: &Tree) -> Result<(), Failure> {
        let mut checked = self.checked.lock().await;
        checked.take_if(has_changed);
        if checked.is_some() {
            return Ok(());
        }
        let states = self.client.state_watcher();
        if self.window().is_none() && !self.recheck_standalone(tree).await? {
            return Ok(());
        }
        *checked = Some(states);
        drop(checked);
        Ok(())
    }

    /// Gets a new transaction id from a transaction that leaves nothing behind, because the server
    /// may have joined an ensemble. Returns whether that was possible.
    async fn recheck_standalone(&self, tree: &Tree) -> Result<bool, Failure> {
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
            }) => return Ok(false),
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
        Ok(true)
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
        if !self.creator_only || self.is_only_ours(parent, node).await? {
            return Ok(());
        }
        // The other identity may be this client's own, from before or after a rotation.
        if Box::pin(self.refresh_login()).await {
            let updated = self.client.set_acl(node, &self.acls(), None);
            updated.await.map_err(from_error)?;
            if self.is_only_ours(parent, node).await? {
                return Ok(());
            }
        }
        let message = format!("other users may delete the children of {parent}");
        let hint = "it was created without acl=creator: set its ACL, or delete it while it is \
                    unused; the servers do so about a minute after its last use";
        Err(Failure::new(ErrorKind::Denied, Sent::Maybe, message).with_hint(hint))
    }

    /// Whether only the identities in the ACL of `node` may delete the children of `parent`.
    async fn is_only_ours(&self, parent: &str, node: &str) -> Result<bool, Failure> {
        let (parents, _) = self.client.get_acl(parent).await.map_err(from_error)?;
        let (ours, _) = self.client.get_acl(node).await.map_err(from_error)?;
        let harms = |one: &Acl| {
            let right = one.permission();
            right.has(Permission::DELETE) || right.has(Permission::ADMIN)
        };
        let is_ours = |one: &Acl| ours.iter().any(|own| own.auth_id() == one.auth_id());
        Ok(parents.iter().all(|one| !harms(one) || is_ours(one)))
    }

    /// Shows every known password, after a request was denied. Returns whether a retry may succeed.
    pub(super) async fn refresh_login(&self) -> bool {
        match &self.login {
            Some(login) => login.refresh(&self.client).await,
            None => false,
        }
    }

    /// Whether [`refresh_login`](Self::refresh_login) finds a new password.
    async fn adds_login(&self) -> bool {
        let before = self.identities().await;
        self.refresh_login().await && self.identities().await != before
    }

    /// The digests that this session has shown.
    async fn identities(&self) -> Vec<String> {
        match &self.login {
            Some(login) => login.identities().await,
            None => Vec::new(),
        }
    }

    /// Opens a session with the current password. It shows the `inherited` identities once it is denied.
    async fn open(
        config: &Config,
        refusals: &Refusals,
        inherited: &[String],
    ) -> Result<Self, Failure> {
        let login = Login::of(config, inherited).await?;
        let identities = match &login {
            Some(login) => login.identities().await,
            None => Vec::new(),
        };
        let dialer = Dialer::new(config, &config.servers, refusals.clone())?;
        let connector = login::with_identities(dialer.connector(), &identities)
            .with_session_timeout(config.session_timeout)
            .with_connection_timeout(dialer::silence_timeout(config));
        let client = dialer.connect(connector).await?;
        let (id, timeout) = (client.session_id().0, client.session_timeout());
        dialer.timeout.opened(id, timeout);
        if let Some(window) = config.sync_window {
            dialer.timeout.window.set(window);
        }
        let session = Self {
            id,
            checked: Mutex::new(Some(client.state_watcher())),
            client,
            has_window: OnceCell::new_with(config.sync_window.map(drop)),
            unusable: CancellationToken::new(),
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
