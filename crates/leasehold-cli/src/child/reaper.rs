//! Waits for this program's own helper processes before it exits.
//!
//! An orphan goes to process 1, which in a container is often an application that never reaps it.

use std::{
    io, mem,
    process::Command,
    sync::{Mutex, PoisonError, mpsc},
    thread,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::{signal::kill, wait::waitpid},
    unistd::Pid,
};

use super::pid_of;

/// A helper exits as soon as its socket is closed, unless it is stopped or its command cannot be
/// killed.
const TIMEOUT: Duration = Duration::from_secs(2);

static HELPERS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Starts a helper process, for which [`reap`] will wait.
///
/// # Errors
///
/// The system refuses.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Pid> {
    let pid = pid_of(&command.spawn()?);
    let mut helpers = HELPERS.lock().unwrap_or_else(PoisonError::into_inner);
    helpers.retain(|&it| kill(it, None).is_ok());
    helpers.push(pid);
    Ok(pid)
}

/// Waits until the helpers have exited. Their sockets must be closed by now.
pub(crate) fn reap() {
    let helpers = mem::take(&mut *HELPERS.lock().unwrap_or_else(PoisonError::into_inner));
    if helpers.is_empty() {
        return;
    }
    let (running, done) = mpsc::channel::<()>();
    // `waitpid` has no timeout.
    let _ = thread::Builder::new().spawn(move || {
        for pid in helpers {
            while waitpid(pid, None) == Err(Errno::EINTR) {}
        }
        drop(running);
    });
    let _ = done.recv_timeout(TIMEOUT);
}
