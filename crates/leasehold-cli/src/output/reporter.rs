//! What is said on stderr.

use std::{
    io::{self, IsTerminal, Write},
    sync::{
        OnceLock,
        mpsc::{self, SyncSender},
    },
    thread,
    time::Duration,
};

use serde_json::{Map, Value, json};

use crate::{env, exit::Problem, time};

/// How important a line is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// What goes on inside.
    Debug,
    /// What went as it should.
    Info,
    /// What one has to know to make sense of the result.
    Note,
    /// What may need someone.
    Warning,
    /// Why the command failed.
    Error,
}

impl Level {
    const fn word(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }

    /// Bold red, yellow, cyan, plain.
    const fn colour(self) -> &'static str {
        match self {
            Self::Error => "\x1b[1;31m",
            Self::Warning => "\x1b[1;33m",
            Self::Note => "\x1b[1;36m",
            Self::Info | Self::Debug => "\x1b[2m",
        }
    }
}

/// How lines on stderr look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

impl Format {
    /// The format that is called `word`.
    pub(crate) fn named(word: &str) -> Option<Self> {
        [Self::Text, Self::Json]
            .into_iter()
            .find(|format| format.word() == word)
    }

    /// How it is called among this program's own processes.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

/// Where a job has written its output.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// Writes `bytes` as they are to the same stream of this process. It blocks.
    pub(crate) fn write(self, bytes: &[u8]) {
        let _ = match self {
            Self::Stdout => super::print_bytes(bytes).map(drop),
            Self::Stderr => io::stderr().lock().write_all(bytes),
        };
    }
}

/// The way to stderr.
///
/// A thread of its own writes, so that a terminal that was stopped with Ctrl-S, or a pipe that
/// nobody reads, cannot keep a lock from being renewed. What does not fit is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    least: Level,
    format: Format,
    colour: bool,
}

/// The writer thread starts with the first line: most runs print nothing.
static LINES: OnceLock<SyncSender<Line>> = OnceLock::new();

/// Set if the output is a log: whether its lines need the time.
static LOG: OnceLock<bool> = OnceLock::new();

/// From now on, the output is a log. So each line of text begins with the time, unless it goes to
/// journald, which adds that.
pub(crate) fn keep_log() {
    let stream = rustix::fs::fstat(io::stderr()).map(|it| format!("{}:{}", it.st_dev, it.st_ino));
    let is_journal = stream.is_ok_and(|it| env::get(env::JOURNAL_STREAM) == Some(it.into()));
    let _ = LOG.set(!is_journal);
}

/// Whether the output is [a log](keep_log).
pub(crate) fn is_log() -> bool {
    LOG.get().is_some()
}

/// What a line of text begins with.
fn stamp() -> String {
    match LOG.get() {
        Some(true) => time::wall().to_seconds() + " ",
        _ => String::new(),
    }
}

#[derive(Debug)]
enum Line {
    Text(String),
    Flush(SyncSender<()>),
}

impl Reporter {
    /// Says what is at least `least`, in `format`; `colour` as the user chose, `None` for where
    /// it makes sense.
    pub(crate) fn new(least: Level, format: Format, colour: Option<bool>) -> Self {
        let suits = || io::stderr().is_terminal() && !env::no_color();
        let colour = format == Format::Text && colour.unwrap_or_else(suits);
        Self {
            least,
            format,
            colour,
        }
    }

    /// Whether somebody sees at once what is said, rather than in a mail or a log.
    pub(crate) fn is_watched(&self) -> bool {
        self.format == Format::Text && io::stderr().is_terminal()
    }

    /// Whether lines of `level` are said.
    pub(crate) fn says(&self, level: Level) -> bool {
        level >= self.least
    }

    /// Says `message`.
    pub(crate) fn say(&self, level: Level, message: impl AsRef<str>) {
        self.say_with(level, message.as_ref(), Map::new());
    }

    /// Says `message`, with what a program would want to know beside it.
    pub(crate) fn say_with(&self, level: Level, message: &str, facts: Map<String, Value>) {
        if !self.says(level) {
            return;
        }
        let line = match self.format {
            Format::Text if self.colour => {
                let (time, colour, level) = (stamp(), level.colour(), level.word());
                format!("{time}{colour}{level}:\x1b[0m {message}\n")
            }
            Format::Text => format!("{}{}: {message}\n", stamp(), level.word()),
            Format::Json => json_line(level, message, facts),
        };
        self.send(line);
    }

    /// Says why the command failed, and what to do about it.
    pub(crate) fn problem(&self, problem: &Problem) {
        self.say_hinted(Level::Error, &problem.message, problem.hint.as_deref());
    }

    /// Prints a message and its hint.
    pub(crate) fn say_hinted(&self, level: Level, message: &str, hint: Option<&str>) {
        let facts = Map::from_iter(hint.map(|it| ("hint".into(), json!(it))));
        self.say_with(level, message, facts);
        if let (Some(hint), Format::Text, true) = (hint, self.format, self.says(level)) {
            let (on, off) = if self.colour {
                ("\x1b[1;36m", "\x1b[0m")
            } else {
                ("", "")
            };
            self.send(format!("\n{on}hint:{off} {hint}\n"));
        }
    }

    /// Prints a line of a job's output to the same stream, with the job's name. Unlike a message,
    /// it is never dropped, so this blocks.
    pub(crate) fn relay(&self, job: &str, stream: Stream, line: &[u8]) {
        let name = match stream {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        };
        let line = match self.format {
            Format::Text => [(stamp() + &super::word(job)).as_bytes(), b": ", line, b"\n"].concat(),
            Format::Json => {
                let facts = [("job".into(), json!(job)), ("stream".into(), json!(name))];
                json_line(
                    Level::Info,
                    &String::from_utf8_lossy(line),
                    Map::from_iter(facts),
                )
                .into()
            }
        };
        stream.write(&line);
    }

    /// Waits until everything said so far is written, or a second is over.
    pub(crate) fn flush(&self) {
        let Some(lines) = LINES.get() else { return };
        let (done, written) = mpsc::sync_channel(1);
        if lines.try_send(Line::Flush(done)).is_ok() {
            let _ = written.recv_timeout(Duration::from_secs(1));
        }
    }

    fn send(&self, line: String) {
        let _ = LINES.get_or_init(start_writer).try_send(Line::Text(line));
    }
}

fn start_writer() -> SyncSender<Line> {
    let (lines, inbox) = mpsc::sync_channel(1024);
    // Without the thread the command goes on in silence, rather than not at all.
    let _ = thread::Builder::new().name("stderr".into()).spawn(move || {
        for line in inbox {
            match line {
                Line::Text(text) => drop(io::stderr().lock().write_all(text.as_bytes())),
                Line::Flush(done) => drop(done.send(())),
            }
        }
    });
    lines
}

fn json_line(level: Level, message: &str, facts: Map<String, Value>) -> String {
    let mut object = Map::new();
    object.insert("version".into(), json!(1));
    object.insert("time".into(), json!(time::wall().to_string()));
    object.insert("level".into(), json!(level.word()));
    object.insert("message".into(), json!(message));
    object.extend(facts);
    format!("{}\n", Value::Object(object))
}
