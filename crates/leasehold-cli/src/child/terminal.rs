//! Restores the terminal after the wrapper has killed a command, which had no chance to.

use std::fs::File;

use nix::{
    errno::Errno,
    sys::{
        signal::killpg,
        termios::{SetArg, Termios, tcgetattr, tcsetattr},
    },
    unistd::{getpgrp, tcgetpgrp, tcsetpgrp},
};

/// The controlling terminal, if there is one.
pub(super) fn open() -> Option<File> {
    File::open("/dev/tty").ok()
}

/// The terminal as it was before the command started.
#[derive(Debug)]
pub(super) struct Saved(File, Termios);

impl Saved {
    /// `None` in the background, where the modes belong to another job.
    pub(super) fn take(device: File) -> Option<Self> {
        let modes = tcgetattr(&device).ok()?;
        (tcgetpgrp(&device) == Ok(getpgrp())).then_some(Self(device, modes))
    }

    /// Does nothing if another job is in the foreground by now. TTOU must be blocked.
    pub(super) fn restore(self) {
        let Self(device, modes) = self;
        let is_free = |group| group == getpgrp() || killpg(group, None) == Err(Errno::ESRCH);
        if tcgetpgrp(&device).is_ok_and(is_free) {
            let _ = tcsetpgrp(&device, getpgrp());
            let _ = tcsetattr(&device, SetArg::TCSANOW, &modes);
        }
    }
}
