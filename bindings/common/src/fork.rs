//! Keeps a forked child away from its parent's state.

use std::{
    mem,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError, mpsc},
    time::Duration,
};

use leasehold::blocking::process_id;

use crate::{
    background,
    failure::{Failure, Result},
};

/// A value that only the process that created it may use or drop. In a forked child, its threads
/// are gone and its mutexes may be locked forever.
#[derive(Debug)]
pub(crate) struct ProcessLocal<T>(u32, Option<T>);

impl<T> ProcessLocal<T> {
    pub(crate) const EMPTY: Self = Self(0, None);

    pub(crate) fn new(value: T) -> Self {
        Self(process_id(), Some(value))
    }

    pub(crate) fn get(&self) -> Option<&T> {
        self.1.as_ref().filter(|_| self.0 == process_id())
    }

    /// This process's value, created if necessary.
    pub(crate) fn get_or_insert_with(&mut self, make: impl FnOnce() -> T) -> &T {
        if self.0 != process_id() {
            *self = Self(process_id(), None);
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

/// Dropping the sender resumes the background thread.
static PAUSE: Mutex<ProcessLocal<mpsc::Sender<()>>> = Mutex::new(ProcessLocal::EMPTY);

/// Parks the background thread between two tasks, for a second at most. It then holds no
/// process-wide mutex or half-initialised static that a child would wait for forever.
pub fn before_fork() {
    const LIMIT: Duration = Duration::from_secs(1);
    let (parked, is_parked) = mpsc::channel::<()>();
    let (resume, is_resumed) = mpsc::channel();
    *lock(&PAUSE) = ProcessLocal::new(resume);
    let park = async move {
        drop(parked);
        let _ = is_resumed.recv_timeout(LIMIT);
    };
    background::spawn(park);
    let _ = is_parked.recv_timeout(5 * LIMIT);
}

/// Resumes the parent's background thread.
pub fn after_fork() {
    *lock(&PAUSE) = ProcessLocal::EMPTY;
}

/// Refuses the file store to the forked children of a process that has used it. SQLite's record of
/// its mutexes and file locks is process-wide, so even a new connection could hang or corrupt it.
pub(crate) fn claim_sqlite() -> Result<()> {
    static USER: OnceLock<u32> = OnceLock::new();
    if *USER.get_or_init(process_id) == process_id() {
        return Ok(());
    }
    let message = "file: cannot be used after a fork if the parent process has used it";
    let hint = "fork before the first lock, use the start method \"spawn\", or use a server";
    Err(Failure::new("unsupported", message).with("hint", hint))
}
