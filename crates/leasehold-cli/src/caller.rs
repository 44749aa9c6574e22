//! Who called this command.

use std::{path::Path, process};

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

/// `cron` if that is an ancestor of this process, or `sudo` if that is its parent. Both drop the
/// shell's variables. A root shell below `sudo` has its own.
pub(crate) fn cron_or_sudo() -> Option<&'static str> {
    // Cron renames its children to upper case.
    let program = |(_, arguments): &(u32, Vec<String>)| {
        let name = arguments.first().and_then(|it| Path::new(it).file_name());
        name.unwrap_or_default().to_string_lossy().to_lowercase()
    };
    let programs = Vec::from_iter(processes::ancestors().iter().map(program));
    if programs.first().is_some_and(|it| it == "sudo") {
        return Some("sudo");
    }
    let is_cron = |it: &String| matches!(&**it, "cron" | "crond" | "anacron" | "fcron");
    programs.iter().any(is_cron).then_some("cron")
}

fn parent_pid() -> u32 {
    match u32::try_from(getppid().as_raw()) {
        // It is outside of this container.
        Ok(0) | Err(_) => process::id(),
        Ok(parent) => parent,
    }
}
