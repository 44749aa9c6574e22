//! The chaos driver: `actor` processes use one store while faults are injected, and the test kit's
//! checker judges their merged history.

#![allow(clippy::disallowed_methods)] // faults have a duration
#![allow(clippy::missing_panics_doc)] // a panic fails the test

use std::{
    collections::BTreeMap,
    fmt::Debug,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold::{Client, clock::Clock};
use leasehold_testkit::{
    checker::{self, Expect, Violation},
    history::{self, Record, What},
    sim::dice::Dice,
};
use nix::sys::signal::Signal;
use tokio::runtime::Runtime;

pub use self::faults::{Chaos, Fault, dice, span};
use crate::holder::Holder;

mod faults;

/// Only what never ends takes this long, even on a busy machine.
const LIMIT: Duration = Duration::from_secs(61);

/// The fewest grants in a history that is worth checking.
const MIN_GRANTS: usize = 21;

/// The minimum hold of the names that begin with `kept`.
pub const MIN_HOLD: Duration = Duration::from_secs(3);

/// What the actors do.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct Workload<'a> {
    /// The locks. Names that begin with `rw` are read-write locks, those with `pool` semaphores.
    /// With timed holds, those with `leader` are elections, and `a+b` is a multi-lock. Those with
    /// `kept` have a [`MIN_HOLD`], and those with `lease` are handed over and adopted. `a|b` is any one
    /// of these, and `rate` a rate limit. Some calls for those two are cancelled.
    pub names: &'a [&'a str],
    /// The number of processes.
    pub processes: usize,
    /// The number of tasks in each process.
    pub tasks: usize,
    /// How often each task acquires a lock; with 0, until the run ends.
    pub cycles: usize,
    /// The TTL of all locks; with zero, the store's default.
    pub ttl: Duration,
    /// With a value, tasks only wait, hold for up to so many milliseconds and release. Without one
    /// they also try, cancel, drop guards and let leases expire.
    pub hold_ms: Option<u64>,
}

impl Workload<'_> {
    /// All kinds of calls, on two locks.
    pub const MIXED: Self = Self {
        names: &["a", "b"],
        processes: 4,
        tasks: 3,
        cycles: 0,
        ttl: Duration::from_secs(1),
        hold_ms: None,
    };

    /// Eight processes that take turns at one lock.
    pub const CONTENDED: Self = Self {
        names: &["a"],
        processes: 8,
        tasks: 1,
        hold_ms: Some(0),
        ..Self::MIXED
    };

    fn arguments(&self) -> Vec<String> {
        let mut words = vec![
            self.tasks.to_string(),
            self.cycles.to_string(),
            self.ttl.as_millis().to_string(),
            self.hold_ms.map_or("mixed".into(), |it| it.to_string()),
        ];
        words.extend(self.names.iter().map(|&name| name.into()));
        words
    }
}

/// Actors at one store.
#[derive(Debug)]
pub struct Actors {
    program: &'static str,
    url: String,
    workload: Vec<String>,
    dice: Dice,
    actors: Vec<(String, Holder)>,
    started: u64,
    records: Vec<Record>,
    errors: Vec<String>,
    expect: Expect,
    /// An error fails the run unless it begins with one of these.
    tolerated: Vec<&'static str>,
    /// Actors record their requests too, which are replayed on the client's state machines.
    records_requests: bool,
}

impl Actors {
    /// Starts `processes` copies of `program` with the mixed workload.
    #[must_use]
    pub fn start(program: &'static str, url: &str, processes: usize, dice: Dice) -> Self {
        let workload = Workload {
            processes,
            ..Workload::MIXED
        };
        Self::start_with(program, url, workload, dice)
    }

    /// Starts `workload` once all its processes are connected.
    #[must_use]
    pub fn start_with(program: &'static str, url: &str, workload: Workload, dice: Dice) -> Self {
        let mut actors = Self {
            program,
            url: url.into(),
            workload: workload.arguments(),
            dice,
            actors: Vec::new(),
            started: 0,
            records: Vec::new(),
            errors: Vec::new(),
            expect: Expect {
                exclusion: true,
                calm: false,
                idle: Some(LIMIT),
                faults_end: 0,
                loss_slack: Duration::from_secs(20),
            },
            tolerated: vec![""],
            records_requests: workload.hold_ms.is_none(),
        };
        for _ in 0..workload.processes {
            actors.spawn(workload.arguments());
        }
        for (_, actor) in &actors.actors {
            actor.expect("ready");
        }
        actors.tell_all("start");
        actors
    }

    /// Expects everything but mutual exclusion, for a store that may lose its locks.
    #[must_use]
    pub const fn at_a_store_that_forgets(mut self) -> Self {
        self.expect.exclusion = false;
        self
    }

    /// Expects that no call fails.
    #[must_use]
    pub fn without_errors(mut self) -> Self {
        self.tolerated.clear();
        self
    }

    /// Accepts the errors whose lines have this `prefix` after all.
    pub fn tolerate(&mut self, prefix: &'static str) {
        self.tolerated.push(prefix);
    }

    /// Expects that nobody waits longer than `limit` for a free lock once the faults are over.
    #[must_use]
    pub const fn with_idle_limit(mut self, limit: Duration) -> Self {
        self.expect.idle = Some(limit);
        self
    }

    /// Kills an actor with SIGKILL and starts another.
    pub fn kill_one(&mut self) {
        let (name, mut actor) = self.actors.swap_remove(self.any());
        // Where death itself frees a lock, the next may have it before the killed one is reaped.
        let sent = now();
        actor.kill();
        self.read(actor.remaining_lines());
        let own = self.records.iter().filter(|record| record.process == name);
        let at = own.clone().map(|record| record.at).fold(sent, u64::max);
        let asked = own.filter(|record| matches!(record.what, What::Asked { .. }));
        for op in asked.map(|record| record.op).collect::<Vec<_>>() {
            self.note(at, &name, op, What::Killed);
        }
        self.spawn(self.workload.clone()).tell("start");
    }

    /// Starts further actors with their own `workload`, which begin as soon as they can connect.
    pub fn add(&mut self, workload: Workload) {
        for _ in 0..workload.processes {
            self.spawn(workload.arguments()).tell("start");
        }
    }

    /// Pauses an actor for `span`, as on a machine that is suspended or swaps.
    pub fn pause_one(&mut self, span: Duration) {
        let (name, actor) = &self.actors[self.any()];
        let from = now();
        actor.signal(Signal::SIGSTOP);
        sleep(span);
        actor.signal(Signal::SIGCONT);
        let (at, name) = (now(), name.clone());
        self.note(at, &name, 0, What::Slept { by: at - from });
    }

    /// The number of grants so far.
    pub fn grants(&mut self) -> usize {
        let lines = self.actors.iter();
        let lines = lines.flat_map(|(_, actor)| std::iter::from_fn(|| actor.try_line()));
        self.read(lines.collect());
        let is_grant = |record: &&Record| matches!(record.what, What::Granted { .. });
        self.records.iter().filter(is_grant).count()
    }

    /// Waits until there have been `count` grants in all.
    pub fn wait_for_grants(&mut self, count: usize) {
        let begun = Instant::now();
        while self.grants() < count {
            assert!(begun.elapsed() < LIMIT * 2, "fewer than {count} grants");
            sleep(Duration::from_millis(20));
        }
    }

    /// Ends the run and returns its history. On a violation, saves it in `folder` and panics.
    pub fn check(self, runtime: &Runtime, faults_end: u64, folder: &Path) -> Vec<Record> {
        let (records, violations) = self.finish(runtime, faults_end);
        assert_none(&violations, &records, folder);
        records
    }

    /// Ends the actors, and returns the errors of their calls, each as `error KIND: MESSAGE`.
    pub fn stop(&mut self) -> &[String] {
        self.wait_for_grants(MIN_GRANTS);
        self.tell_all("end");
        for (name, actor) in std::mem::take(&mut self.actors) {
            let lines = actor.remaining_lines();
            assert!(lines.last().is_some_and(|it| it == "done"), "{name} died");
            self.read(lines);
        }
        &self.errors
    }

    /// Ends the run, and returns its history and the violations in it.
    #[must_use]
    pub fn finish(mut self, runtime: &Runtime, faults_end: u64) -> (Vec<Record>, Vec<Violation>) {
        self.stop();
        let is_tolerated = |error: &String| self.tolerated.iter().any(|it| error.starts_with(it));
        assert!(self.errors.iter().all(is_tolerated), "{:?}", self.errors);
        for (name, value) in runtime.block_on(leftovers(&self.url)) {
            self.note(now(), "-", 0, What::Left { name, value });
        }
        self.records.sort_by_key(|record| record.at);
        self.expect.faults_end = faults_end;
        let mut violations = checker::check(&self.records, &self.expect);
        if self.records_requests {
            violations.append(&mut checker::replay(&self.records));
        }
        (self.records, violations)
    }

    fn tell_all(&mut self, line: &str) {
        for (_, actor) in &mut self.actors {
            actor.tell(line);
        }
    }

    fn note(&mut self, at: u64, process: &str, op: u64, what: What) {
        let process = process.into();
        self.records.push(Record {
            at,
            process,
            op,
            what,
        });
    }

    fn spawn(&mut self, workload: Vec<String>) -> &mut Holder {
        let name = format!("p{}", self.started);
        self.started += 1;
        let seed = self.dice.below(u64::MAX).to_string();
        let words = [&self.url, &name, &seed].into_iter().chain(&workload);
        let actor = Holder::start(self.program, &words.map(String::as_str).collect::<Vec<_>>());
        &mut self.actors.push_mut((name, actor)).1
    }

    fn any(&self) -> usize {
        usize::try_from(self.dice.below(self.actors.len() as u64)).expect("few")
    }

    fn read(&mut self, lines: Vec<String>) {
        for line in lines {
            // The last line of a killed actor may be cut short.
            match history::from_lines(&line) {
                Ok(records) => self.records.extend(records),
                Err(_) if line.starts_with("error") => self.errors.push(line),
                Err(_) => {}
            }
        }
    }
}

/// For each grant, in order: its process, when it was requested and when it was granted.
#[must_use]
pub fn grants(records: &[Record]) -> Vec<(&str, u64, u64)> {
    let (mut requested, mut grants) = (BTreeMap::new(), Vec::new());
    for record in records {
        let key = (record.process.as_str(), record.op);
        match record.what {
            What::Asked { .. } => drop(requested.insert(key, record.at)),
            What::Granted { .. } => grants.push((key.0, requested[&key], record.at)),
            _ => {}
        }
    }
    grants
}

/// The number of grants of each of the first `processes` actors.
#[must_use]
pub fn shares(records: &[Record], processes: usize) -> Vec<usize> {
    let grants = grants(records);
    let share = |name: String| grants.iter().filter(|it| it.0 == name).count();
    (0..processes).map(|at| share(format!("p{at}"))).collect()
}

/// If there are violations, saves the history in `folder` and panics.
pub fn assert_none(violations: &[impl Debug], records: &[Record], folder: &Path) {
    if !violations.is_empty() {
        let file = folder.join(format!("history-{}.jsonl", now()));
        std::fs::write(&file, history::to_lines(records)).expect("the folder exists");
        panic!("{violations:#?}\nthe history is in {}", file.display());
    }
}

/// The time now, on the clock of all histories.
#[must_use]
pub fn now() -> u64 {
    Clock::system().now().as_nanos()
}

/// What the store still has when every lease that nobody renews has expired.
async fn leftovers(url: &str) -> Vec<(String, String)> {
    let begun = Instant::now();
    loop {
        let left = async { Client::connect(url).await?.list("").await }.await;
        if left.as_ref().is_ok_and(Vec::is_empty) || begun.elapsed() > LIMIT {
            let left = left.expect("the store is available again").into_iter();
            return left
                .map(|it| (it.name.clone(), format!("{it:?}")))
                .collect();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
