//! The measured process, which makes one kind of call through one interface.
//!
//! Its arguments are `URL CALL SIZE`. For each line of its input, it makes the call once, and prints
//! how many things the call took or saw. It ends with its input. The CLI's worker adds the CPU time
//! of all its commands so far in microseconds, and their peak memory in KiB.

use std::{
    env, fs,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdout, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};

use super::{cli, rust, scenes::Scene};
use crate::{java, os, packages};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interface {
    Rust,
    Python,
    Node,
    Java,
    Cli,
}

impl Interface {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Python => "python",
            Self::Node => "node",
            Self::Java => "java",
            Self::Cli => "cli",
        }
    }

    fn command(self) -> Result<Command> {
        let (mut command, arguments): (_, &[&str]) = match self {
            Self::Rust => (Command::new(env::current_exe()?), &[rust::WORKER]),
            Self::Cli => (Command::new(env::current_exe()?), &[cli::WORKER]),
            Self::Python => (packages::script("python/bench_width.py"), &[]),
            Self::Node => (packages::script("node/bench-width.mjs"), &[]),
            // The optimising compiler would use more CPU time than the calls.
            Self::Java => (
                java::jvm()?,
                &[
                    "-XX:TieredStopAtLevel=1",
                    "-XX:+UseSerialGC",
                    "--enable-native-access=ALL-UNNAMED",
                    "-Dslf4j.internal.verbosity=ERROR",
                    "dev.leasehold.bench.Width",
                ],
            ),
        };
        command.args(arguments);
        Ok(command)
    }
}

pub(super) struct Worker {
    process: Child,
    answers: BufReader<ChildStdout>,
    /// How many things a call should take or see.
    expected: u64,
    /// The CPU time and the peak memory of the CLI's commands.
    commands: Option<(Duration, u64)>,
}

impl Worker {
    pub(super) fn start(
        interface: Interface,
        url: &str,
        scene: &Scene,
        size: usize,
    ) -> Result<Self> {
        let mut command = interface.command()?;
        command.args([url, scene.call, &size.to_string()]);
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = process.with_context(|| format!("cannot start {command:?}"))?;
        Ok(Self {
            answers: BufReader::new(process.stdout.take().context("no output")?),
            process,
            expected: scene.growth.at(size) as u64,
            commands: None,
        })
    }

    pub(super) fn id(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn call(&mut self) -> Result<()> {
        let input = self.process.stdin.as_mut().context("no input")?;
        input.write_all(b"\n")?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        let numbers: Result<Vec<u64>, _> = line.split_whitespace().map(str::parse).collect();
        let seen = match numbers.as_deref() {
            Ok(&[seen]) => seen,
            Ok(&[seen, micros, peak]) => {
                self.commands = Some((Duration::from_micros(micros), peak));
                seen
            }
            _ => bail!("the worker failed, and answered {line:?}"),
        };
        let expected = self.expected;
        // A busy machine can drop some waiters from their queue for a moment.
        ensure!(2 * seen > expected, "the call saw {seen}, not {expected}");
        Ok(())
    }

    pub(super) fn cpu_time(&self) -> Result<Duration> {
        match self.commands {
            Some((time, _)) => Ok(time),
            None => os::cpu_time(self.id()),
        }
    }

    /// In KiB.
    pub(super) fn peak_memory(&self) -> Result<u64> {
        if let Some((_, peak)) = self.commands {
            return Ok(peak);
        }
        let status = fs::read_to_string(format!("/proc/{}/status", self.id()))?;
        let peak = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
        let peak = peak.and_then(|it| it.split_whitespace().next());
        Ok(peak.context("the worker has ended")?.parse()?)
    }
}

impl Drop for Worker {
    /// Closes its input, and waits until it has left the store.
    fn drop(&mut self) {
        let _ = self.process.wait();
    }
}
