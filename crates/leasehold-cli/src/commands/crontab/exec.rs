//! The last step before a line's shell.
//!
//! The file's variables must reach only the command, and must not show in `ps`. So they pass through
//! the call under other names, and its command is this program once more: [`exec`] restores them
//! and becomes the shell.

use std::{
    ffi::{OsStr, OsString},
    os::unix::process::CommandExt,
    process::Command,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::file::{Crontab, Job};
use crate::{
    env,
    exit::Exit,
    output::{self, Format, Level, Reporter, escape},
    signals,
};

/// The first argument that makes this program become a job's shell.
pub(crate) const EXEC: &str = "__exec";

/// Passes the variables of `job` on to the [`exec`] that `command` leads to.
pub(super) fn pass_variables(command: &mut Command, crontab: &Crontab, job: &Job) {
    command.env(env::wrapped(env::SHELL.as_ref()), crontab.shell_of(job));
    for variable in crontab.variables_of(job) {
        command.env(env::wrapped(&variable.name), &variable.value);
    }
}

/// Raises this process's limit on open files, and returns the one that commands must get.
pub(super) fn raise_open_files() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // The second is all that macOS allows.
    let wanted = [1 << 16, 10_240].map(|it| maximum.unwrap_or(it).min(it));
    current.filter(|&current| wanted.iter().any(|&it| it > current && set_open_files(it)))
}

fn set_open_files(current: u64) -> bool {
    let limit = Rlimit {
        current: Some(current),
        ..getrlimit(Resource::Nofile)
    };
    setrlimit(Resource::Nofile, limit).is_ok()
}

/// Becomes `shell` with the file's variables. Like cron, it changes to the file's `HOME`.
pub(crate) fn exec(announcement: &OsStr, shell: &OsStr, arguments: &[OsString]) -> Exit {
    signals::settle();
    let mut command = Command::new(shell);
    for (wrapped, name, value) in env::unwrapped() {
        if name == env::HOME {
            command.current_dir(&value);
        }
        command.env_remove(wrapped).env(name, value);
    }
    if let Some(limit) = env::get(env::OPEN_FILES).and_then(|it| it.to_str()?.parse().ok()) {
        set_open_files(limit);
        command.env_remove(env::OPEN_FILES);
    }
    let _ = output::bytes(announcement.as_encoded_bytes());
    let error = command.args(arguments).exec();
    let reporter = Reporter::new(Level::Error, Format::Text, None);
    reporter.say(
        Level::Error,
        escape(&format!("cannot run {}: {error}", shell.display())),
    );
    reporter.flush();
    Exit::NOT_FOUND
}
