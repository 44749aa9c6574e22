//! Keeps a forked child away from its parent's state.

use std::{
    mem, process,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// A value that only the process that created it may use or drop. In a forked child, its threads
/// are gone and its mutexes may be locked forever.
#[derive(Debug)]
pub(crate) struct ProcessLocal<T>(u32, Option<T>);

impl<T> ProcessLocal<T> {
    pub(crate) const EMPTY: Self = Self(0, None);

    pub(crate) fn new(value: T) -> Self {
        Self(process::id(), Some(value))
    }

    pub(crate) fn get(&self) -> Option<&T> {
        self.1.as_ref().filter(|_| self.0 == process::id())
    }

    /// This process's value, created if necessary.
    pub(crate) fn get_or_insert_with(&mut self, make: impl FnOnce() -> T) -> &T {
        if self.0 != process::id() {
            *self = Self(process::id(), None);
        }
        self.1.get_or_insert_with(make)
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.get().is_none() {
            mem::forget(self.1.take());
        }
    }
}

/// Locks a mutex, ignoring poison. Python threads do so only while they hold the GIL, which the
/// thread that forks needs too: a child never inherits such a mutex locked.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
