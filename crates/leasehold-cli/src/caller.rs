//! Who called this command, for locks that outlive it.

use std::process;

use nix::unistd::{Pid, getppid};

use crate::os::processes;

/// The process that a lock is acquired for.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) pid: u32,
    /// The name of its program; empty where that cannot be found out.
    pub(crate) program: String,
}

impl Caller {
    /// The program that called this one, and not a part of a shell that ends with the command, as
    /// in `$(leasehold acquire … | …)`.
    pub(crate) fn find() -> Self {
        let mut pid = parent_pid();
        while let Some(shell) = processes::forked_from(pid) {
            pid = shell;
        }
        Self::of(pid)
    }

    /// The process that started this one, even if it is a forked worker.
    pub(crate) fn parent() -> Self {
        Self::of(parent_pid())
    }

    fn of(pid: u32) -> Self {
        let program = processes::name(Pid::from_raw(pid.cast_signed())).unwrap_or_default();
        Self { pid, program }
    }
}

fn parent_pid() -> u32 {
    match u32::try_from(getppid().as_raw()) {
        // It is outside of this container.
        Ok(0) | Err(_) => process::id(),
        Ok(parent) => parent,
    }
}
