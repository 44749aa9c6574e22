//! The foreground runner's log: each start, end and line of output, with the job's name.
//!
//! Each call has a thread, so that a slow reader of the log never delays the runner's clock.

use std::{
    io::{self, PipeReader, PipeWriter, Read},
    os::fd::AsFd,
    process::Command,
    sync::{Arc, OnceLock},
    thread,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde_json::{Map, Value, json};
use tokio::sync::mpsc::Sender;

use crate::{
    commands::show::millis,
    duration,
    exit::Exit,
    output::{Level, Stream, Talk, word},
    time::{CLOCK, Instant},
};

/// A longer line is split. It is also what a pipe holds, so one read empties that.
const MAX_LINE: usize = 64 * 1024;

/// The runner's handle to a call's thread.
pub(super) struct Relay {
    exit: Arc<OnceLock<Exit>>,
    /// Closing it wakes the thread.
    _running: PipeWriter,
}

impl Relay {
    /// Takes over the output of `command`. `pending` is dropped when the call's end is logged.
    pub(super) fn start(
        command: &mut Command,
        job: &str,
        talk: &Talk,
        pending: Sender<()>,
    ) -> io::Result<Self> {
        let [stdout, stderr, running] = [io::pipe()?, io::pipe()?, io::pipe()?];
        command.stdout(stdout.1).stderr(stderr.1);
        let exit = Arc::new(OnceLock::new());
        let log = Log {
            job: job.into(),
            talk: talk.clone(),
            started: None,
            pipes: [Some(stdout.0), Some(stderr.0), Some(running.0)],
            partial: Default::default(),
        };
        let status = Arc::clone(&exit);
        thread::Builder::new().spawn(move || log.relay(&status, pending))?;
        Ok(Self {
            exit,
            _running: running.1,
        })
    }

    pub(super) fn end(self, exit: Exit) {
        let _ = self.exit.set(exit);
    }
}

struct Log {
    job: String,
    talk: Talk,
    started: Option<Instant>,
    /// Stdout, stderr, and the one that the runner closes at the call's end.
    pipes: [Option<PipeReader>; 3],
    /// The incomplete last line of each stream.
    partial: [Vec<u8>; 2],
}

impl Log {
    const STREAMS: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

    /// A daemon can keep the streams open after the call's end.
    fn relay(mut self, exit: &OnceLock<Exit>, pending: Sender<()>) {
        let mut pending = Some(pending);
        while self.pipes.iter().any(Option::is_some) {
            let has_ended = self.ready(PollTimeout::NONE)[2];
            // Asked again, because the first answer may have missed what came just before the end.
            let ready = self.ready(PollTimeout::ZERO);
            for index in (0..2).filter(|&it| ready[it]) {
                self.read(index);
            }
            if has_ended {
                self.pipes[2] = None;
                (0..2).for_each(|it| self.flush(it));
                exit.get().inspect(|&&it| self.report_end(it));
                pending.take();
            }
        }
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
        if index == 0 && self.started.is_none() {
            self.started = Some(CLOCK.now());
            self.report(Level::Note, "started", "started", Map::new());
            bytes = &bytes[1..];
        }
        for &byte in bytes {
            let line = &mut self.partial[index];
            // Not within a UTF-8 character.
            let is_full = line.len() >= MAX_LINE + if byte & 0xc0 == 0x80 { 3 } else { 0 };
            if byte == b'\n' || is_full {
                self.talk.relay(&self.job, Self::STREAMS[index], line);
                line.clear();
            }
            line.extend((byte != b'\n').then_some(byte));
        }
    }

    fn flush(&mut self, index: usize) {
        let line = std::mem::take(&mut self.partial[index]);
        if !line.is_empty() {
            self.talk.relay(&self.job, Self::STREAMS[index], &line);
        }
    }

    fn report_end(&self, exit: Exit) {
        let status = exit.get();
        let mut facts = Map::from_iter([("status".into(), json!(status))]);
        let Some(took) = self.started.map(|it| CLOCK.now() - it) else {
            if exit != Exit::YES {
                self.report(
                    Level::Error,
                    "unstarted",
                    &format!("not started (status {status})"),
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
            let message = format!("failed (status {status}) after {took}");
            self.report(Level::Error, "failed", &message, facts);
        }
    }

    fn report(&self, level: Level, event: &str, message: &str, mut facts: Map<String, Value>) {
        facts.extend([
            ("job".into(), json!(self.job)),
            ("event".into(), json!(event)),
        ]);
        self.talk
            .say_with(level, &format!("{}: {message}", word(&self.job)), facts);
        self.talk.flush();
    }
}
