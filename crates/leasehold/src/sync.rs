//! A mutex that a panic does not poison.

use std::sync::{self, MutexGuard, PoisonError};

/// Like [`std::sync::Mutex`], but usable after a thread has panicked while holding it.
///
/// A panic in one call, such as in a user's log subscriber, must not stop the renewals and releases
/// of all other locks.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` if another thread holds the mutex.
    #[cfg(all(feature = "file", unix))]
    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(guard),
            Err(sync::TryLockError::Poisoned(guard)) => Some(guard.into_inner()),
            Err(sync::TryLockError::WouldBlock) => None,
        }
    }
}
