//! Whether a manager has a connection, shared between its callers and its reconnecting task.

use std::sync::Arc;

use tokio::sync::{Notify, futures::Notified};

use super::Connection;
use crate::{backend::Failure, sync::Mutex};

/// Whether there is a connection.
#[derive(Clone, Debug)]
pub(super) enum State {
    Up(Arc<Connection>),
    /// No attempt has failed since the connection ended, or since the client was idle.
    Connecting,
    /// How many attempts have failed, and the transient cause of the last.
    Down(u64, Failure),
    /// How many calls had begun before the last attempt, and why it was refused.
    Refused(u64, Failure),
    /// There will be none any more.
    Ended,
}

/// The state, and who waits for another. Unlike a watch channel it wakes them in the order in
/// which they began to wait, so that who asked first is served first, in a simulation too.
#[derive(Debug)]
pub(super) struct SharedState {
    state: Mutex<State>,
    changed: Notify,
    /// A call has begun since the last refusal.
    pub(super) called: Notify,
}

impl SharedState {
    pub(super) fn new(state: State) -> Self {
        Self {
            state: Mutex::new(state),
            changed: Notify::new(),
            called: Notify::new(),
        }
    }

    pub(super) fn state(&self) -> State {
        self.state.lock().clone()
    }

    pub(super) fn set(&self, state: State) {
        // The old one is dropped when nobody is locked out by that.
        let old = std::mem::replace(&mut *self.state.lock(), state);
        drop(old);
        self.changed.notify_waiters();
    }

    /// Gives the connection to no further request if it `is_unused`, in one step.
    pub(super) fn withdraw_if(&self, is_unused: impl FnOnce() -> bool) -> bool {
        let mut state = self.state.lock();
        is_unused().then(|| *state = State::Connecting).is_some()
    }

    /// The next change; to be taken before the state is looked at.
    pub(super) fn change(&self) -> Notified<'_> {
        self.changed.notified()
    }
}
