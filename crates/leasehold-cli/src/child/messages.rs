//! What the wrapper and the guard process tell each other: a line of words each.

use std::{io, time::Duration};

use nix::unistd::Pid;

use super::{Daemons, plan::Plan};
use crate::{exit::Exit, output::Format, time::Instant};

/// The first word of [`Report::Forked`].
pub(super) const FORKED: &str = "forked";

/// How to watch over a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GuardConfig {
    /// How long after the wrapper's end the command may live; `None` to let it be.
    pub(crate) grace: Option<Duration>,
    /// Whether descendants with a session of their own may stay.
    pub(crate) daemons: Daemons,
    /// Whether all descendants may stay if the command ends by itself.
    pub(crate) is_detached: bool,
    /// How the guard process writes; `None` for not at all.
    pub(crate) format: Option<Format>,
}

/// What the wrapper says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// How to watch over the command.
    GuardConfig(GuardConfig),
    /// The command is to have this variable in its environment.
    Set(String, String),
    /// Start the command.
    Begin,
    /// When to end the command if the wrapper does not.
    Plan(Plan),
    /// Send this signal to the command.
    Signal(i32),
}

/// What the guard process says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// The command is about to be executed, as this process. It sends this itself, where needed.
    Forked(Pid),
    /// The command runs, as this process.
    Began(Pid),
    /// The command cannot be executed, for the reason with this number.
    Refused(i32),
    /// An order to signal was carried out.
    Signalled,
    /// One of the processes may not be signalled, for the reason with this number.
    OutOfReach(i32),
    /// The lease is about to expire, and the guard process terminates the command.
    Terminating,
    /// The command was stopped by this signal.
    Stopped(i32),
    /// The command has ended. What it started may go on.
    Ended(Exit),
    /// The command ended a while ago, and these of its descendants are still there.
    Left(Vec<Pid>),
    /// Nothing of the command is left.
    Gone,
}

impl Order {
    pub(crate) fn to_line(&self) -> String {
        match self {
            Self::GuardConfig(config) => {
                let grace = config.grace.map(|grace| grace.as_nanos().to_string());
                let grace = grace.unwrap_or_else(|| "none".into());
                let format = config.format.map_or("none", Format::word);
                let (daemons, is_detached) = (config.daemons.word(), config.is_detached);
                format!("duty {grace} {daemons} {is_detached} {format}\n")
            }
            Self::Set(name, value) => format!("set {name} {value}\n"),
            Self::Begin => "begin\n".into(),
            Self::Plan(Plan { term, kill }) => {
                format!("plan {} {}\n", term.as_nanos(), kill.as_nanos())
            }
            Self::Signal(number) => format!("signal {number}\n"),
        }
    }

    pub(crate) fn parse(line: &str) -> Option<Self> {
        // A value may have spaces, at its ends too.
        if let Some((name, value)) = line.strip_prefix("set ").and_then(|it| it.split_once(' ')) {
            return Some(Self::Set(name.into(), value.trim_end_matches('\n').into()));
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        Some(match words[..] {
            ["duty", grace, daemons, is_detached, format] => Self::GuardConfig(GuardConfig {
                grace: grace.parse().ok().map(Duration::from_nanos),
                daemons: Daemons::named(daemons)?,
                is_detached: is_detached.parse().ok()?,
                format: Format::named(format),
            }),
            ["begin"] => Self::Begin,
            ["plan", term, kill] => Self::Plan(Plan {
                term: Instant::from_nanos(term.parse().ok()?),
                kill: Instant::from_nanos(kill.parse().ok()?),
            }),
            ["signal", number] => Self::Signal(number.parse().ok()?),
            _ => return None,
        })
    }
}

impl Report {
    /// That something failed with `error`, as `report` says it.
    pub(crate) fn failure(report: fn(i32) -> Self, error: &io::Error) -> Self {
        report(error.raw_os_error().unwrap_or(0))
    }

    pub(crate) fn to_line(&self) -> String {
        match self {
            Self::Forked(pid) => format!("{FORKED} {pid}\n"),
            Self::Began(pid) => format!("began {pid}\n"),
            Self::Refused(errno) => format!("refused {errno}\n"),
            Self::Terminating => "terminating\n".into(),
            Self::Signalled => "signalled\n".into(),
            Self::OutOfReach(errno) => format!("out-of-reach {errno}\n"),
            Self::Stopped(signal) => format!("stopped {signal}\n"),
            Self::Ended(Exit::Code(code)) => format!("ended {code}\n"),
            Self::Ended(Exit::Signal(signal)) => format!("killed {signal}\n"),
            Self::Left(pids) => {
                let pids: String = pids.iter().map(|pid| format!(" {pid}")).collect();
                format!("left{pids}\n")
            }
            Self::Gone => "gone\n".into(),
        }
    }

    pub(crate) fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let pid = |word: &&str| word.parse().ok().map(Pid::from_raw);
        Some(match words[..] {
            [FORKED, number] => Self::Forked(pid(&number)?),
            ["began", number] => Self::Began(pid(&number)?),
            ["refused", errno] => Self::Refused(errno.parse().ok()?),
            ["terminating"] => Self::Terminating,
            ["signalled"] => Self::Signalled,
            ["out-of-reach", errno] => Self::OutOfReach(errno.parse().ok()?),
            ["stopped", signal] => Self::Stopped(signal.parse().ok()?),
            ["killed", signal] => Self::Ended(Exit::Signal(signal.parse().ok()?)),
            ["ended", code] => Self::Ended(Exit::Code(code.parse().ok()?)),
            ["left", ref pids @ ..] => Self::Left(pids.iter().map(pid).collect::<Option<_>>()?),
            ["gone"] => Self::Gone,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_said_is_understood() {
        let plan = Plan {
            term: Instant::from_nanos(7),
            kill: Instant::MAX,
        };
        let config = GuardConfig {
            grace: Some(Duration::from_millis(250)),
            daemons: Daemons::LeaveUnlessInterrupted,
            is_detached: false,
            format: Some(Format::Json),
        };
        let nothing = GuardConfig {
            grace: None,
            format: None,
            ..config
        };
        for order in [
            Order::GuardConfig(config),
            Order::GuardConfig(nothing),
            Order::Set("LEASEHOLD_NAME".into(), " a name ".into()),
            Order::Set("LEASEHOLD_HELD".into(), String::new()),
            Order::Begin,
            Order::Plan(plan),
            Order::Plan(Plan::NEVER),
            Order::Signal(15),
        ] {
            assert_eq!(Order::parse(&order.to_line()), Some(order));
        }
        let pid = Pid::from_raw(4711);
        for report in [
            Report::Forked(pid),
            Report::Began(pid),
            Report::Refused(2),
            Report::Signalled,
            Report::Terminating,
            Report::OutOfReach(1),
            Report::Stopped(19),
            Report::Ended(Exit::Code(0)),
            Report::Ended(Exit::Code(137)),
            Report::Ended(Exit::Signal(9)),
            Report::Left(vec![pid, Pid::from_raw(2)]),
            Report::Gone,
        ] {
            assert_eq!(Report::parse(&report.to_line()), Some(report));
        }
        assert_eq!(Order::parse("plan 1"), None);
        assert_eq!(Report::parse("ended x"), None);
    }
}
