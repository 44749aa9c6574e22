//! Every exit status of the command, and what leads to which.

use std::{
    fmt,
    process::{self, ExitCode},
};

use leasehold::{Error, ErrorKind, Holder, JobRun};
use nix::sys::signal::Signal;
use rustix::process::{Resource, Rlimit, WaitStatus, getrlimit, setrlimit};
use signal_hook::low_level::emulate_default_handler;

use crate::output;

/// How a program ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// By itself, with this status.
    Code(u8),
    /// By the signal with this number.
    Signal(i32),
}

impl Exit {
    /// Done; the answer is yes.
    pub(crate) const YES: Self = Self::Code(0);
    /// The answer is no: free, busy, no longer held.
    pub(crate) const NO: Self = Self::Code(1);
    /// Commands other than `run`: it could not be done or found out.
    pub(crate) const ERROR: Self = Self::Code(2);
    /// `run`: the store cannot be reached or cannot serve.
    pub(crate) const UNREACHABLE: Self = Self::Code(122);
    /// `run`: the lock was lost, or `--max-hold` was over, while the command ran.
    pub(crate) const LOST: Self = Self::Code(123);
    /// `run`: others held the lock, or competed for it, for the whole wait.
    pub(crate) const BUSY: Self = Self::Code(124);
    /// `run`: wrong usage or configuration; the command was not started.
    pub(crate) const USAGE: Self = Self::Code(JobRun::INVALID_STATUS);
    /// `run`: the command was found and cannot be executed.
    pub(crate) const NOT_EXECUTABLE: Self = Self::Code(126);
    /// `run`: there is no such command.
    pub(crate) const NOT_FOUND: Self = Self::Code(127);

    /// How a process ended; `None` if it has not.
    pub(crate) fn of(status: WaitStatus) -> Option<Self> {
        let code = status.exit_status();
        let code = code.map(|code| Self::Code(u8::try_from(code).unwrap_or(u8::MAX)));
        code.or(status.terminating_signal().map(Self::Signal))
    }

    /// The status, as a shell reports it.
    pub(crate) fn get(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => u8::try_from(signal).unwrap_or(0).saturating_add(128),
        }
    }

    /// For example `status 137, SIGKILL`. A shell, too, reports a signal as 128 plus its number.
    pub(crate) fn describe(status: i32) -> String {
        match Signal::try_from(status.saturating_sub(128)) {
            Ok(signal) => format!("status {status}, {signal}"),
            Err(_) => format!("status {status}"),
        }
    }

    /// Ends this process this way. A signal is more than a status to those who wait: a service
    /// manager takes TERM for a normal stop, and 143 for a failure.
    pub(crate) fn leave(self) -> ExitCode {
        // The kernel spares process 1 of a container.
        if let Self::Signal(signal) = self
            && process::id() != 1
        {
            // The command may have left a core; one of this process is of no use.
            let none = Rlimit {
                current: Some(0),
                maximum: getrlimit(Resource::Core).maximum,
            };
            if setrlimit(Resource::Core, none).is_ok() {
                // Does not return, but for signals that it does not know.
                let _ = emulate_default_handler(signal);
            }
        }
        ExitCode::from(self.get())
    }
}

/// Whose exit statuses are meant: those of `run` keep clear of the child's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    /// 122 to 127, for commands that run another.
    Run,
    /// 0 yes, 1 no, 2 error.
    Ask,
}

impl Scheme {
    /// The status of wrong usage.
    pub(crate) const fn usage(self) -> Exit {
        match self {
            Self::Run => Exit::USAGE,
            Self::Ask => Exit::ERROR,
        }
    }

    const fn of(self, kind: ErrorKind) -> Exit {
        match (self, kind) {
            (Self::Run, ErrorKind::Busy | ErrorKind::Contended) => Exit::BUSY,
            (Self::Run, ErrorKind::Lost) => Exit::LOST,
            (Self::Run, ErrorKind::Unavailable | ErrorKind::Ambiguous | ErrorKind::Protocol) => {
                Exit::UNREACHABLE
            }
            (Self::Run, _) => Exit::USAGE,
            (Self::Ask, ErrorKind::Busy | ErrorKind::Contended | ErrorKind::Lost) => Exit::NO,
            (Self::Ask, _) => Exit::ERROR,
        }
    }
}

/// Why the command ends without having done what was asked: one line, and what to do about it.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
    /// Who has the lock, if that is the problem.
    pub(crate) holder: Option<Box<Holder>>,
    cause: Cause,
}

#[derive(Clone, Debug)]
enum Cause {
    Usage,
    Library(ErrorKind),
    Exit(Exit),
}

impl Problem {
    /// Wrong usage or configuration.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
            holder: None,
            cause: Cause::Usage,
        }
    }

    /// Another holds the lock.
    pub(crate) fn busy(message: impl Into<String>) -> Self {
        Self {
            cause: Cause::Library(ErrorKind::Busy),
            ..Self::usage(message)
        }
    }

    /// Something that has an exit status of its own.
    pub(crate) fn with_exit(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            cause: Cause::Exit(exit),
            ..Self::usage(message)
        }
    }

    /// The same with what to do about it.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Whether it is that others hold the lock, or compete for it.
    pub(crate) const fn is_busy(&self) -> bool {
        self.kind().is_busy()
    }

    /// The kind of the library's error; `Invalid` for all else.
    pub(crate) const fn kind(&self) -> ErrorKind {
        match self.cause {
            Cause::Library(kind) => kind,
            _ => ErrorKind::Invalid,
        }
    }

    /// The exit status it leads to.
    pub(crate) const fn exit(&self, scheme: Scheme) -> Exit {
        match self.cause {
            Cause::Usage => scheme.usage(),
            Cause::Library(kind) => scheme.of(kind),
            Cause::Exit(exit) => exit,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Problem {}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let message = match (error.lock_name(), error.store()) {
            (Some(name), None) => format!("{}: {}", output::lock(name), error.message()),
            _ => error.to_string(),
        };
        Self {
            message,
            hint: error.hint().map(Into::into),
            holder: error.holder().cloned().map(Box::new),
            cause: Cause::Library(error.kind()),
        }
    }
}
