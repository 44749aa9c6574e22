//! What a Redis server does, in the order in which it does it: its own MONITOR tells.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    thread::{self, JoinHandle},
};

use leasehold::{backend::Owner, clock::Clock};
use leasehold_testkit::{
    history::{Record, Served, What},
    servers::RedisServer,
};

use crate::chaos::now;

mod scripts;

/// Writes down what a server does from now on.
#[derive(Debug)]
pub struct Monitor(JoinHandle<Vec<Record>>);

/// One command with those that it gave from within a script.
#[derive(Debug)]
struct Step {
    micros: u64,
    /// The time of the last command that its script gave.
    end_micros: u64,
    words: Vec<String>,
    inner: Vec<Vec<String>>,
}

impl Monitor {
    /// Begins with the next command that the server is given.
    ///
    /// # Panics
    ///
    /// If the server does not answer.
    #[must_use]
    pub fn start(server: &RedisServer) -> Self {
        let mut stream = TcpStream::connect(server.address()).expect("the server listens");
        stream.write_all(b"MONITOR\r\n").expect("it reads");
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        assert_eq!(lines.next().as_deref(), Some("+OK"));
        Self(thread::spawn(move || records(lines)))
    }

    /// What it did until now.
    ///
    /// # Panics
    ///
    /// If the server does not answer, or did something that nobody can read.
    #[must_use]
    pub fn finish(self, server: &RedisServer) -> Vec<Record> {
        server.cli(&["ECHO", LAST]);
        self.0.join().expect("every line can be read")
    }
}

const LAST: &str = "no more";

fn records(lines: impl Iterator<Item = String>) -> Vec<Record> {
    let apart = Clock::system().wall_micros() * 1000 - now();
    let mut records = Vec::new();
    let mut step: Option<Step> = None;
    for line in lines {
        let (micros, is_inner, words) = read(&line).unwrap_or_else(|| panic!("{line}"));
        if let (true, Some(step)) = (is_inner, &mut step) {
            step.end_micros = micros;
            step.inner.push(words);
            continue;
        }
        let is_last = words == ["ECHO", LAST];
        let next = Step {
            micros,
            end_micros: micros,
            words,
            inner: Vec::new(),
        };
        let done = step.replace(next);
        records.extend(done.as_ref().and_then(|done| stall(done, apart)));
        for served in done.iter().flat_map(scripts::served) {
            let label = Owner::parse(&served.owner).expect("an owner").label();
            let (process, op) = label.split_once('/').unwrap_or(("-", "0"));
            records.push(Record {
                at: served.micros * 1000 - apart,
                process: process.into(),
                op: op.parse().unwrap_or(0),
                what: What::Served(served),
            });
        }
        if is_last {
            break;
        }
    }
    records
}

/// A record of a step that ran long, as when the server is preempted. A script reads the clock at
/// its start, for `TIME` and for each relative expiry, so those readings then differ.
fn stall(step: &Step, apart: u64) -> Option<Record> {
    let by = step.end_micros.saturating_sub(step.micros) * 1000;
    (by >= 500_000).then(|| Record {
        at: step.micros * 1000 - apart,
        process: Served::SERVER.into(),
        op: 0,
        what: What::Slept { by },
    })
}

/// The time in microseconds, whether a script gave the command, and its words.
fn read(line: &str) -> Option<(u64, bool, Vec<String>)> {
    let (time, rest) = line.strip_prefix('+')?.split_once(" [")?;
    let (whose, words) = rest.split_once("] ")?;
    let (seconds, micros) = time.split_once('.')?;
    let micros = seconds.parse::<u64>().ok()? * 1_000_000 + micros.parse::<u64>().ok()?;
    // Only what needs no escape is looked at.
    let words = words.strip_prefix('"')?.strip_suffix('"')?.split("\" \"");
    let words = words.map(str::to_owned).collect();
    Some((micros, whose.ends_with(" lua"), words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_script_is_recorded_as_a_stall() {
        let second = Clock::system().wall_micros() / 1_000_000;
        let lines = [
            (0, "client", "EVAL"),
            (100, "lua", "TIME"),
            (7000, "lua", "SET"),
            (50_000, "client", "EVAL"),
            (50_100, "lua", "TIME"),
            (90_000, "client", "PING"),
        ];
        let line = |(micros, whose, word)| format!("+{second}.{micros:06} [0 {whose}] \"{word}\"");
        let records = records(lines.map(line).into_iter());
        let found: Vec<_> = records.into_iter().map(|it| it.what).collect();
        assert_eq!(found, [What::Slept { by: 7_000_000 }]);
    }
}
