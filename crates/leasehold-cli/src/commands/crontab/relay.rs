//! Passes a child's output on, and keeps its end. In the foreground, that makes the runner's log:
//! each start, end and line of output, with the job's name.
//!
//! Each child has a thread, so that a slow reader of the log never delays the runner's clock.

use std::{
    io::{self, PipeReader, PipeWriter, Read, Write},
    os::fd::AsFd,
    process::Command,
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde_json::{Map, Value, json};
use tokio::sync::mpsc::Sender;

use super::{exec::EXEC, queue::Call};
use crate::{
    commands::show::millis,
    duration,
    exit::Exit,
    os,
    output::{self, Level, Reporter, Stream, word},
    time::{CLOCK, Instant, Wall},
};

/// A longer line is split. It is also what a pipe holds, so one read empties that.
const MAX_LINE: usize = 64 * 1024;

/// How much of the output's end is kept. It fits into any pipe.
const MAX_TAIL: usize = 4096;

/// What becomes of the output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Its lines are logged, and so are the start and the end of the job.
    Job,
    /// Only its lines are logged.
    Lines,
    /// It is passed on unchanged.
    Raw,
}

/// The result of a call.
pub(super) struct End {
    pub(super) exit: Exit,
    /// The job's duration, if the call has outlasted it because of an outage.
    pub(super) took: Option<Duration>,
    /// It is a failure that mail should not repeat.
    pub(super) is_throttled: bool,
    /// Gets the end of the output.
    pub(super) tail: Option<PipeWriter>,
}

/// The runner's handle to a child's thread. Dropping it says that the child has ended.
pub(super) struct Relay {
    end: mpsc::Sender<End>,
    /// A write wakes the thread, and so does closing it.
    running: PipeWriter,
}

impl End {
    /// Names the job after its output, where there is no log.
    pub(super) fn report_failure(&self, call: &Call, reporter: &Reporter) {
        if self.exit != Exit::YES && !self.is_throttled {
            let status = self.exit.get();
            let facts = Map::from_iter([("status".into(), json!(status))]);
            let message = format!("failed ({})", Exit::describe(status.into()));
            report(reporter, call, Level::Error, "failed", &message, facts);
        }
    }
}

impl Relay {
    /// Takes over the output of `command`. `pending` is dropped when the child's end is logged.
    pub(super) fn start(
        command: &mut Command,
        call: &Call,
        style: Style,
        reporter: &Reporter,
        pending: Sender<()>,
    ) -> io::Result<Self> {
        let [stdout, stderr, running] = [io::pipe()?, io::pipe()?, io::pipe()?];
        command.stdout(stdout.1).stderr(stderr.1);
        let log = Log {
            call: call.clone(),
            style,
            reporter: reporter.clone(),
            started: None,
            pipes: [Some(stdout.0), Some(stderr.0), Some(running.0)],
            partial: Default::default(),
            tail: Vec::new(),
        };
        let (end, ended) = mpsc::channel();
        thread::Builder::new().spawn(move || log.relay(&ended, pending))?;
        Ok(Self {
            end,
            running: running.1,
        })
    }

    /// Logs the result. The call may still be running.
    pub(super) fn report(&self, end: End) {
        let _ = self.end.send(end);
        let _ = (&self.running).write_all(&[0]);
    }
}

struct Log {
    call: Call,
    style: Style,
    reporter: Reporter,
    started: Option<Instant>,
    /// Stdout, stderr, and the one that the runner closes at the child's end.
    pipes: [Option<PipeReader>; 3],
    /// The incomplete last line of each stream.
    partial: [Vec<u8>; 2],
    /// The end of both streams.
    tail: Vec<u8>,
}

impl Log {
    const STREAMS: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

    /// A daemon can keep the streams open after the child's end.
    fn relay(mut self, ended: &Receiver<End>, pending: Sender<()>) {
        let mut pending = Some(pending);
        let mut has_result = false;
        while self.pipes.iter().any(Option::is_some) {
            let is_woken = self.ready(PollTimeout::NONE)[2];
            // Asked again, because the first answer may have missed what came just before the end.
            self.read_ready();
            let Some(running) = self.pipes[2].as_mut().filter(|_| is_woken) else {
                continue;
            };
            let has_ended = running.read_exact(&mut [0]).is_err();
            (0..2).for_each(|it| self.flush(it));
            if let Ok(end) = ended.try_recv() {
                self.finish(end);
                has_result = true;
            }
            if has_ended {
                self.pipes[2] = None;
                if has_result && self.style == Style::Raw {
                    self.read_ready();
                    (0..2).for_each(|it| drop(self.hand_over(it)));
                }
                pending.take();
            }
        }
    }

    fn read_ready(&mut self) {
        let ready = self.ready(PollTimeout::ZERO);
        for index in (0..2).filter(|&it| ready[it]) {
            self.read(index);
        }
    }

    fn finish(&mut self, mut end: End) {
        if let Some(mut pipe) = end.tail.take() {
            // Not within a UTF-8 character.
            let partial = self.tail.iter().take_while(|&it| it & 0xc0 == 0x80).count();
            let _ = pipe.write_all(&self.tail[partial..]);
        }
        if self.style == Style::Raw {
            self.read_ready();
            end.report_failure(&self.call, &self.reporter);
        } else {
            self.report_end(end.exit, end.took);
        }
    }

    /// Leaves a stream that is still open to `cat`. The runner is about to exit, and a background
    /// process would then get SIGPIPE, which it does not under cron.
    fn hand_over(&mut self, index: usize) -> io::Result<()> {
        let Some(pipe) = self.pipes[index].take() else {
            return Ok(());
        };
        let mut cat = Command::new(os::program()?);
        cat.args([EXEC, "", "cat"]).stdin(pipe);
        if matches!(Self::STREAMS[index], Stream::Stderr) {
            cat.stdout(io::stderr());
        }
        cat.spawn().map(drop)
    }

    fn ready(&self, timeout: PollTimeout) -> [bool; 3] {
        let open = self.pipes.iter().flatten();
        let mut polled = Vec::from_iter(open.map(|it| PollFd::new(it.as_fd(), PollFlags::POLLIN)));
        let _ = poll(&mut polled, timeout);
        let mut results = polled.iter().map(|it| it.any() == Some(true));
        (self.pipes.each_ref()).map(|it| it.is_some() && results.next() == Some(true))
    }

    fn read(&mut self, index: usize) {
        let mut buffer = vec![0; MAX_LINE];
        let mut bytes = match self.pipes[index].as_mut().map(|it| it.read(&mut buffer)) {
            Some(Ok(count @ 1..)) => &buffer[..count],
            Some(Err(error)) if error.kind() == io::ErrorKind::Interrupted => return,
            _ => {
                self.pipes[index] = None;
                return self.flush(index);
            }
        };
        if self.style == Style::Job && index == 0 && self.started.is_none() {
            self.started = Some(CLOCK.now());
            self.report(Level::Note, "started", "started", Map::new());
            bytes = &bytes[1..];
        }
        self.tail.extend(bytes);
        self.tail.drain(..self.tail.len().saturating_sub(MAX_TAIL));
        if self.style == Style::Raw {
            return Self::STREAMS[index].write(bytes);
        }
        for &byte in bytes {
            let line = &mut self.partial[index];
            // Not within a UTF-8 character.
            let is_full = line.len() >= MAX_LINE + if byte & 0xc0 == 0x80 { 3 } else { 0 };
            if byte == b'\n' || is_full {
                self.reporter
                    .relay(&self.call.name, Self::STREAMS[index], line);
                line.clear();
            }
            line.extend((byte != b'\n').then_some(byte));
        }
    }

    fn flush(&mut self, index: usize) {
        let line = std::mem::take(&mut self.partial[index]);
        if !line.is_empty() {
            self.reporter
                .relay(&self.call.name, Self::STREAMS[index], &line);
        }
    }

    fn report_end(&self, exit: Exit, took: Option<Duration>) {
        let status = exit.get();
        let mut facts = Map::from_iter([("status".into(), json!(status))]);
        let Some(took) = self.started.map(|it| took.unwrap_or(CLOCK.now() - it)) else {
            if exit != Exit::YES {
                self.report(
                    Level::Error,
                    "unstarted",
                    &format!("not started ({})", Exit::describe(status.into())),
                    facts,
                );
            }
            return;
        };
        facts.insert("duration_ms".into(), json!(millis(took)));
        let took = duration::show(took);
        if exit == Exit::YES {
            self.report(
                Level::Note,
                "succeeded",
                &format!("succeeded after {took}"),
                facts,
            );
        } else {
            let message = format!("failed ({}) after {took}", Exit::describe(status.into()));
            self.report(Level::Error, "failed", &message, facts);
        }
    }

    fn report(&self, level: Level, event: &str, message: &str, facts: Map<String, Value>) {
        report(&self.reporter, &self.call, level, event, message, facts);
        self.reporter.flush();
    }
}

/// Logs an `event` of `call`.
pub(super) fn report(
    reporter: &Reporter,
    call: &Call,
    level: Level,
    event: &str,
    message: &str,
    mut facts: Map<String, Value>,
) {
    let (job, occurrence) = (&call.name, Wall::from(call.occurrence.at));
    facts.extend([
        ("job".into(), json!(job)),
        ("event".into(), json!(event)),
        ("occurrence".into(), json!(occurrence.to_string())),
    ]);
    let mut message = format!("{}: {message}", word(job));
    if output::is_log() {
        message += &format!(" (due {})", occurrence.to_seconds());
    }
    reporter.say_with(level, &message, facts);
}
