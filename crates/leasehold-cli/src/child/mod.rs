//! Running a command so that nothing of it outlives its lock.
//!
//! Three processes, each the parent of the next: the *wrapper*, which is this one, renews the lock
//! and decides; the [`guard`] process starts the command and ends it, also when the wrapper is
//! killed or stopped; the command is last. Both of the first two can find and end what the command
//! leaves behind: see [`process_tree`].
//!
//! With a controlling terminal the command stays in the caller's process group, as under
//! `flock(1)`. Without one it leads its own group, so that a signal from a supervisor reaches it
//! once, whether it was sent to the wrapper or to the wrapper's group.

use std::process;

use nix::unistd::Pid;

pub(crate) use self::{
    command::Ready,
    process_tree::{Daemons, ProcessTree},
    remote::Remote,
    supervise::{OnLost, Options, Outcome, run},
};

pub(crate) mod events;
pub(crate) mod guard;
pub(crate) mod plan;
pub(crate) mod reaper;
pub(crate) mod sentinel;

mod command;
mod ending;
mod executable;
mod handover;
mod jobs;
mod messages;
mod process_tree;
mod remote;
mod supervise;
mod terminal;

pub(crate) fn pid_of(child: &process::Child) -> Pid {
    // Process ids are positive numbers of 31 bits; what is no such number names no process.
    Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX))
}
