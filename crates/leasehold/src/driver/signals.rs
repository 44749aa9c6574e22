//! Tells a guard's work that the guard has ended.

use std::{
    cell::Cell,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use leasehold_core::lifecycle::Event;
use tokio_util::sync::CancellationToken;

use super::{caller::Caller, state::LockState};

thread_local! {
    static IS_FIRING: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is firing a guard's signals, and so a waker that it calls awaits one.
pub(crate) fn is_firing() -> bool {
    IS_FIRING.get()
}

/// The signals that one guard has given out.
#[derive(Default)]
pub(super) struct Signals {
    lost: Option<CancellationToken>,
    /// The guard's own, and that of a multi-lock.
    ended: Vec<CancellationToken>,
    /// How many [`Due`] exist.
    unfired: usize,
}

impl Signals {
    /// The signals for the end of the guard of `state`, if it has any.
    pub(super) fn due<'a>(&mut self, state: &'a LockState, is_lost: bool) -> Option<Due<'a>> {
        let lost = self.lost.iter().filter(|_| is_lost);
        let tokens = Vec::from_iter(self.ended.iter().chain(lost).cloned());
        if tokens.is_empty() {
            return None;
        }
        self.unfired += 1;
        Some(Due { state, tokens })
    }
}

/// Fires signals when it is dropped, also if a logger panics. The state must not be locked then.
pub(super) struct Due<'a> {
    state: &'a LockState,
    tokens: Vec<CancellationToken>,
}

impl Drop for Due<'_> {
    fn drop(&mut self) {
        let was_firing = IS_FIRING.replace(true);
        self.tokens.iter().for_each(CancellationToken::cancel);
        IS_FIRING.set(was_firing);
        self.state.lock().signals.unfired -= 1;
        self.state.changed.notify_waiters();
    }
}

/// Counts a future that waits for the loss, until it is dropped.
pub(crate) struct LossWaiter<'a>(&'a AtomicUsize);

impl Drop for LossWaiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Caller {
    pub(crate) fn loss_signal(&self) -> CancellationToken {
        self.register(|signals| signals.lost.get_or_insert_default().clone())
    }

    /// Cancels `token` when this guard ends, or at once if it has.
    pub(crate) fn cancel_at_end(&self, token: &CancellationToken) {
        self.register(|signals| {
            signals.ended.push(token.clone());
            token.clone()
        });
    }

    pub(crate) fn loss_waiter(&self) -> LossWaiter<'_> {
        self.loss_waiters.fetch_add(1, Relaxed);
        LossWaiter(&self.loss_waiters)
    }

    pub(crate) fn has_loss_waiter(&self) -> bool {
        self.loss_waiters.load(Relaxed) > 0
    }

    /// Waits for another thread that has noticed the guard's end to fire its signals.
    pub(crate) async fn signals_fired(&self) {
        if !self.driver.shared.is_forked() {
            self.wait_for(|it| (it.signals.unfired == 0).then_some(()))
                .await;
        }
    }

    fn register(&self, add: impl FnOnce(&mut Signals) -> CancellationToken) -> CancellationToken {
        let shared = &self.driver.shared;
        // A thread of the parent may have held the mutex.
        let token = match shared.is_forked() {
            true => add(&mut Signals::default()),
            false => add(&mut self.lock().signals),
        };
        if self.apply(Event::Check).is_err() || shared.has_ended() || self.lock().is_orphaned {
            token.cancel();
        }
        token
    }
}
