//! The timeout of a session, which each reconnect negotiates again.
//!
//! A server applies a shorter timeout when it gets the request, even if its response is lost. So
//! the relay first asks for an extra session, and resumes the real one only once no guard's
//! deadline lies beyond what that was granted. Until then the old timeout keeps the session.

use std::time::Duration;

use leasehold_core::{Instant, Ttl};
use tokio::sync::Notify;

use super::window::SyncWindow;
use crate::{clock::Clock, sync::Mutex};

/// A session's timeout, and the deadlines that rely on it.
#[derive(Debug)]
pub(super) struct SessionTimeout {
    clock: Clock,
    state: Mutex<State>,
    /// A server has applied a timeout that ends before a guard's deadline.
    pub(super) undercut: Notify,
    /// The part of the timeout that no guard may rely on.
    pub(super) window: SyncWindow,
}

#[derive(Debug)]
struct State {
    /// `None` while the session is being opened.
    session: Option<i64>,
    /// The shortest that any server has granted or offered.
    timeout: Duration,
    /// No guard's deadline is later.
    promised_until: Instant,
}

impl SessionTimeout {
    pub(super) fn new(clock: Clock) -> Self {
        let state = Mutex::new(State {
            session: None,
            timeout: Duration::MAX,
            promised_until: Instant::ORIGIN,
        });
        Self {
            clock,
            state,
            undercut: Notify::new(),
            window: SyncWindow::default(),
        }
    }

    pub(super) fn opened(&self, session: i64, granted: Duration) {
        self.state.lock().session = Some(session);
        self.lower(granted);
    }

    /// Whether a connect request for `session` resumes this one. Zero opens a new session.
    pub(super) fn is_resumed_by(&self, session: i64) -> bool {
        session != 0 && self.state.lock().session.is_none_or(|it| it == session)
    }

    pub(super) fn get(&self) -> Duration {
        self.state.lock().timeout
    }

    /// As much of `ttl` as the timeout less the sync `window` covers. A guard may rely on it.
    pub(super) fn promise(&self, ttl: Ttl, window: Duration) -> Ttl {
        let mut state = self.state.lock();
        let ttl = ttl.min(Ttl::clamped(state.timeout.saturating_sub(window)));
        let until = self.clock.now().after(ttl.get());
        state.promised_until = state.promised_until.max(until);
        ttl
    }

    /// Limits further promises to `offered`, and returns how long it takes until the earlier ones
    /// are within it.
    pub(super) fn lower(&self, offered: Duration) -> Duration {
        let mut state = self.state.lock();
        state.timeout = state.timeout.min(offered);
        state.promised_until - self.clock.now().after(offered)
    }

    /// Takes in the timeout that a server has applied to the session.
    pub(super) fn applied(&self, granted: Duration) {
        if !self.lower(granted).is_zero() {
            self.undercut.notify_one();
        }
    }

    /// Waits until every deadline that was promised so far has passed by `margin`.
    pub(super) async fn outlast_promises(&self, margin: Duration) {
        let until = self.state.lock().promised_until;
        self.clock.sleep_until(until.after(margin)).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_shorter_timeout_waits_for_earlier_promises_or_revokes_them() {
        let session = SessionTimeout::new(Clock::virtual_time());
        let promise = || session.promise(Ttl::DEFAULT, 2 * SECOND).get();
        let is_undercut = async || timeout(Duration::ZERO, session.undercut.notified()).await;
        session.opened(7, 40 * SECOND);
        assert_eq!(promise(), 30 * SECOND);
        assert_eq!(session.lower(10 * SECOND), 20 * SECOND);
        assert_eq!(promise(), 8 * SECOND);
        sleep(20 * SECOND).await;
        session.applied(10 * SECOND);
        is_undercut().await.unwrap_err();
        session.applied(9 * SECOND);
        is_undercut().await.unwrap();
        session.applied(40 * SECOND);
        assert_eq!(promise(), 7 * SECOND);
    }
}
