//! Keeps one session at a time, and replaces it when it is over.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Instant, backoff::Backoff};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use zookeeper_client::SessionState;

use super::{Session, dialer::Refusals};
use crate::{
    backend::{Failure, Sent, hedge, zookeeper::Config},
    clock::Clock,
    error::ErrorKind,
};

/// What became of the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::backend::zookeeper) enum Change {
    /// The connection was lost and is back: the session lives on.
    Reconnected,
    /// The session is over, with everything that hung on it, or may be before a guard's deadline.
    Over,
    /// There is a new one.
    Replaced,
}

/// The session there is, if any.
#[derive(Debug)]
pub(in crate::backend::zookeeper) struct Sessions {
    config: Config,
    current: watch::Sender<Option<Arc<Session>>>,
    refusals: Refusals,
    /// The task that replaces an expired session has ended, as by a panic.
    unattended: CancellationToken,
}

impl Sessions {
    /// Opens the first.
    pub(in crate::backend::zookeeper) async fn open(config: Config) -> Result<Self, Failure> {
        let limit = config.clock.now().after(config.connect_timeout);
        let refusals = Refusals::new(16);
        let session = tokio::select! { biased;
            session = Box::pin(Session::open(&config, &refusals, &[])) => session?,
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

    pub(in crate::backend::zookeeper) const fn clock(&self) -> &Clock {
        &self.config.clock
    }

    pub(in crate::backend::zookeeper) const fn config(&self) -> &Config {
        &self.config
    }

    /// The session, once it is connected; a failure with nothing sent when it takes too long.
    pub(in crate::backend::zookeeper) async fn current(&self) -> Result<Arc<Session>, Failure> {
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

    /// The timeout of the current session.
    pub(in crate::backend::zookeeper) fn timeout(&self) -> Option<Duration> {
        Some(self.current.borrow().as_ref()?.timeout())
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
    pub(in crate::backend::zookeeper) async fn keep(&self, tell: impl Fn(Change) + Sync) {
        let _running = self.unattended.clone().drop_guard();
        let mut identities = Vec::new();
        loop {
            let session = self.current.borrow().clone();
            if let Some(session) = session {
                let is_spent = async {
                    session.unusable.cancelled().await;
                    // Its entries are removed at their deadlines, for which they still need it.
                    session.dialer.timeout.outlast_promises(hedge::DELAY).await;
                };
                tokio::select! { biased;
                    () = follow(&session, &tell) => {}
                    () = is_spent => {}
                    () = self.withdraw_when_idle() => {}
                }
                // An idle client has lost nothing, and a call may have begun since.
                if self.current.send_replace(None).is_some() {
                    tell(Change::Over);
                }
                if let Some(login) = &session.login {
                    identities = login.known().await;
                }
            }
            self.replace(&identities).await;
            tell(Change::Replaced);
        }
    }

    /// Gives up the session at the idle timeout, in one step with checking that no call has it.
    async fn withdraw_when_idle(&self) {
        let (activity, clock) = (&self.config.activity, self.clock());
        // Only `current` and `keep` may have it. An entry that outlasts its guard still needs it.
        let is_unused = |it: &mut Arc<Session>| activity.is_expired() && Arc::strong_count(it) == 2;
        while !(self.current).send_if_modified(|it| it.take_if(is_unused).is_some()) {
            clock.sleep_until(clock.now().after(hedge::DELAY)).await;
            activity.until_expired().await;
        }
    }

    /// Opens a session once the client is active, unless logins are backing off.
    async fn reopen(&self, identities: &[String]) -> Result<Session, Failure> {
        let activity = &self.config.activity;
        activity.until_active().await;
        let attempt = activity.admit_login("zookeeper", async { None }).await?;
        let opened = Box::pin(Session::open(&self.config, &self.refusals, identities)).await;
        attempt.finish("", opened.as_ref().err());
        opened
    }

    async fn replace(&self, identities: &[String]) {
        let mut pauses = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        loop {
            match self.reopen(identities).await {
                Ok(session) => {
                    self.current.send_replace(Some(Arc::new(session)));
                    return;
                }
                Err(failure) => {
                    tracing::warn!(target: "leasehold", error = %failure, "no session");
                    if !failure.is_transient() {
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
        state = tokio::select! { biased;
            () = session.dialer.timeout.undercut.notified() => {
                tracing::warn!(
                    target: "leasehold", id = session.id, timeout = ?session.timeout(),
                    "a server has shortened the session's timeout, so its locks count as lost"
                );
                tell(Change::Over);
                continue;
            }
            state = states.changed() => state,
        };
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
        assert!(sessions.current().await.unwrap_err().is_transient());
        // Drops the future, as a panic does.
        let _ = tokio::time::timeout(Duration::ZERO, sessions.keep(drop)).await;
        assert!(!sessions.current().await.unwrap_err().is_transient());
    }
}
