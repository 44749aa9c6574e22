//! `LEASEHOLD_ON_FAILURE`: a command that is told of each failed run, and each call that gives up.

use std::{
    ffi::OsStr,
    io::{self, PipeWriter},
    os::unix::process::CommandExt,
    process::Command,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};

use super::{exec::EXEC, queue::Call, relay::Relay};
use crate::{
    duration, env,
    exit::Exit,
    output::{Level, Reporter, word},
    time::{CLOCK, Instant, Wall},
};

const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A run of the command.
pub(super) struct Hook {
    job: String,
    /// `None` once it has been killed for that.
    deadline: Option<Instant>,
    _relay: Option<Relay>,
}

/// Completes `command` to `script`, and returns the pipe for its input.
pub(super) fn prepare(
    command: &mut Command,
    script: &OsStr,
    call: &Call,
    exit: Exit,
) -> io::Result<PipeWriter> {
    let (reader, writer) = io::pipe()?;
    command
        .args([EXEC, "", "/bin/sh", "-c"])
        .arg(script)
        .env(env::NAME, &call.name)
        .env(env::STATUS, exit.get().to_string())
        .env(env::OCCURRENCE, Wall::from(call.occurrence.at).to_seconds())
        .stdin(reader)
        .process_group(0);
    Ok(writer)
}

impl Hook {
    pub(super) fn new(job: &str, relay: Option<Relay>) -> Self {
        Self {
            job: job.into(),
            deadline: Some(CLOCK.now().after(TIME_LIMIT)),
            _relay: relay,
        }
    }

    /// Kills its process group, which is `pid`, when the time is up.
    pub(super) fn enforce_limit(&mut self, pid: Pid) {
        if self.deadline.take_if(|it| *it <= CLOCK.now()).is_some() {
            let _ = killpg(pid, Signal::SIGKILL);
        }
    }

    pub(super) fn report_end(&self, exit: Exit, reporter: &Reporter) {
        let what = match self.deadline {
            _ if exit == Exit::YES => return,
            Some(_) => format!("failed (status {})", exit.get()),
            None => format!("was killed after {}", duration::show(TIME_LIMIT)),
        };
        let message = format!("{}: {} {what}", word(&self.job), env::ON_FAILURE);
        reporter.say(Level::Warning, message);
    }
}
