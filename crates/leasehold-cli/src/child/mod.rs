//! Running a command so that nothing of it outlives its lock.
//!
//! Three processes, each the parent of the next: the *wrapper*, which is this one, renews the lock
//! and decides; the [`guard`] process starts the command and ends it, also when the wrapper is
//! killed or stopped; the command is last. Both of the first two inherit what the command leaves
//! behind, whatever group or session it has moved to: see [`family`].
//!
//! With a controlling terminal the command stays in the caller's process group, as under
//! `flock(1)`. Without one it leads its own group, so that a signal from a supervisor reaches it
//! once, whether it was sent to the wrapper or to the wrapper's group.

use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    process,
};

use nix::unistd::Pid;

pub(crate) use self::{
    command::Ready,
    supervise::{OnLost, Options, Outcome, run},
};

pub(crate) mod guard;
pub(crate) mod plan;

mod command;
mod ending;
mod executable;
mod family;
mod handover;
mod jobs;
mod messages;
mod supervise;
mod terminal;

/// What starts this program once more. The path of the running file, not its name: it may have
/// been replaced since.
fn program() -> OsString {
    let running = PathBuf::from("/proc/self/exe");
    if running.exists() {
        return running.into();
    }
    // Without /proc: as the kernel was told when it started this one.
    OsStr::from_bytes(rustix::param::linux_execfn().to_bytes()).into()
}

fn pid_of(child: &process::Child) -> Pid {
    // Process ids are positive numbers of 31 bits; what is no such number names no process.
    Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX))
}
