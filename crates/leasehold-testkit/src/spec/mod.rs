//! The specification of the public API, and random sequences of calls that check a store against it.
//!
//! Three clients take, change, pass on, end and inspect locks. Their calls overlap, and are
//! cancelled at any point. A reference model judges every reply, every guard and what the store
//! shows in between; [`Rule`] lists what it demands. A failing sequence is shrunk and printed.
//!
//! ```
//! use leasehold::backend::memory::Memory; // in place of your own backend
//! use leasehold_testkit::{conformance::Topology, spec::Suite};
//!
//! struct MyTopology(Memory);
//!
//! impl Topology for MyTopology {
//!     type Backend = Memory;
//!     const VIRTUAL: bool = true;
//!
//!     async fn start() -> Self {
//!         Self(Memory::new())
//!     }
//!
//!     async fn connect(&self) -> Memory {
//!         self.0.clone()
//!     }
//! }
//!
//! Suite::new("my store", 0..10).run::<MyTopology>();
//! ```

use std::{
    collections::BTreeMap,
    env,
    ops::Range,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold::{Client, ClientBuilder, backend::Backend, random::Random};
use tokio::runtime::{Builder, Runtime};

pub use self::model::{Differences, Rule};
use self::{
    adapter::Adapter,
    known::Known,
    model::{CLIENTS, Environment, Model, Symptom, Violation},
    run::{Outcome, Runner, Source, Subject},
    rust::Rust,
    sequence::{Call, Sequence, Step},
};
use crate::{
    conformance::{Store, Topology, client::patient},
    sim::{self, Faults, Plan, Setting, Stage, cores, dice::Dice},
};

mod adapter;
mod generate;
mod known;
mod model;
mod run;
mod rust;
mod sequence;
mod shrink;

/// So many seeds for a `short` run, or for a `deep` one if `LEASEHOLD_DEEP` is set.
/// `LEASEHOLD_SEEDS=FROM..TO` chooses others.
#[must_use]
pub fn seeds(short: u64, deep: u64) -> Range<u64> {
    if let Ok(range) = env::var("LEASEHOLD_SEEDS") {
        let (from, to) = range.split_once("..").expect("LEASEHOLD_SEEDS=FROM..TO");
        return from.parse().unwrap()..to.parse().unwrap();
    }
    0..env::var_os("LEASEHOLD_DEEP").map_or(short, |_| deep)
}

/// How many sequences share a real server. They mostly sleep.
const AT_ONCE: usize = 4;

/// Sequences for one store. Each way to run them panics with the failures that it finds.
#[derive(Clone, Debug)]
#[must_use]
pub struct Suite<'a> {
    store: &'a str,
    seeds: Range<u64>,
    differences: Differences,
    known: &'a str,
    fixed: Option<&'a str>,
}

impl<'a> Suite<'a> {
    /// One sequence for each of `seeds`. `store` names the store in reports and known failures.
    pub fn new(store: &'a str, seeds: Range<u64>) -> Self {
        Self {
            store,
            seeds,
            differences: Differences::default(),
            known: "",
            fixed: None,
        }
    }

    /// Allows for the store's documented differences from the model.
    pub const fn with_differences(mut self, differences: Differences) -> Self {
        self.differences = differences;
        self
    }

    /// Tolerates failures with the same message as an entry of `list`, which has the form in which
    /// failures are printed. An entry that no longer fails is a failure.
    pub const fn with_known_failures(mut self, list: &'a str) -> Self {
        self.known = list;
        self
    }

    /// Also plays `sequence`, which has the form in which failures are printed, from `seed` on.
    pub const fn with_sequence(mut self, sequence: &'a str) -> Self {
        self.fixed = Some(sequence);
        self
    }

    /// Runs on the store of a topology, without faults.
    pub fn run<T: Topology>(&self) {
        if T::VIRTUAL {
            return self.search(cores(), &|source| {
                let runtime = runtime(true);
                self.play_on(&runtime, &runtime.block_on(Store::start::<T>()), source)
            });
        }
        let runtime = runtime(false);
        let store = runtime.block_on(Store::start::<T>());
        self.search(AT_ONCE, &|source| self.play_on(&runtime, &store, source));
    }

    /// Runs on a stage in virtual time, with outages, crashes and faulty messages.
    pub fn simulate<S: Stage>(&self, stage: impl Fn(&Setting) -> S + Sync) {
        self.search(cores(), &|source| {
            let runtime = runtime(true);
            let _context = runtime.enter();
            let setting = Setting::new(&plan(source.seed()));
            setting.weather.clear();
            let stage = stage(&setting);
            let enter =
                |client| Arc::new(runtime.block_on(stage.enter(client))) as Arc<dyn Backend>;
            let builder = || Client::builder().call_timeout(setting.plan.call_timeout);
            let clients = clients(
                Some(source.seed()),
                (0..=CLIENTS).map(enter).collect(),
                builder,
            );
            let faulty = Some(setting.clone());
            self.play(&runtime, Environment::Simulated, clients, faulty, source)
        });
    }

    /// [`simulate`](Self::simulate) on the memory store.
    pub fn simulate_memory(&self) {
        self.simulate(sim::memory::SimNetwork::new);
    }

    /// Runs through a package on the store at `url`. `adapter` makes the command for one client,
    /// which gets the URL as its last argument.
    pub fn run_package(&self, url: &str, adapter: impl Fn() -> Command + Sync) {
        let runtime = runtime(false);
        let observer = runtime.block_on(patient().connect(url)).unwrap();
        self.search(AT_ONCE, &|source| {
            let start = |_| -> Box<dyn Subject> {
                let mut command = adapter();
                command.arg(url);
                let adapter = Adapter::start(command);
                // Starting the interpreter is not part of the first call's latency.
                runtime.block_on(adapter.call(Step {
                    call: Call::Inspect,
                    name: "ready".into(),
                    ..Step::default()
                }));
                Box::new(adapter)
            };
            let clients = (observer.clone(), (0..CLIENTS).map(start).collect());
            self.play(&runtime, Environment::Package, clients, None, source)
        });
    }

    fn play_on(&self, runtime: &Runtime, store: &Store, source: Source<'_>) -> Outcome {
        let _context = runtime.enter();
        let backends = (0..=CLIENTS).map(|_| runtime.block_on(store.connect()));
        let (environment, builder): (_, fn() -> ClientBuilder) = match store.is_virtual {
            true => (Environment::Virtual, Client::builder),
            false => (Environment::Real, patient),
        };
        let seed = store.is_virtual.then(|| source.seed());
        let clients = clients(seed, backends.collect(), builder);
        self.play(runtime, environment, clients, None, source)
    }

    fn play(
        &self,
        runtime: &Runtime,
        environment: Environment,
        (observer, subjects): (Client, Vec<Box<dyn Subject>>),
        setting: Option<Setting>,
        source: Source<'_>,
    ) -> Outcome {
        static RUNS: AtomicU64 = AtomicU64::new(0);
        let model = Model::new(environment, observer.capabilities(), self.differences);
        let prefix = match model.is_virtual() {
            true => String::new(),
            false => format!("sequence-{}-", RUNS.fetch_add(1, Ordering::Relaxed)),
        };
        runtime.block_on(Runner::new(model, observer, subjects, setting, prefix).play(source))
    }

    /// Plays the known failures and then all seeds. Reports one failure for each symptom.
    fn search(&self, threads: usize, play: &(dyn Fn(Source<'_>) -> Outcome + Sync)) {
        let replay = |sequence: &Sequence| play(Source::Replay(sequence));
        let (mut known, mut reports) = (Vec::new(), Vec::new());
        for entry in Known::parse(self.known, self.store) {
            // On a real server, a race is not lost every time.
            let mut symptoms = (0..5).filter_map(|_| replay(&entry.sequence).symptom());
            match symptoms.find(|(rule, _)| *rule == entry.rule) {
                Some(symptom) => known.push(symptom),
                None => reports.push(format!("No longer fails, so remove it: {}", entry.title)),
            }
        }
        let fixed = self
            .fixed
            .map(|it| replay(&it.parse().expect("a sequence")));
        let fixed = fixed.filter(|it| it.violation.is_some());
        reports.extend(fixed.map(|it| it.report(self.store)));
        let failures = Mutex::new(BTreeMap::new());
        sim::each_seed(self.seeds.clone(), threads, |seed| {
            let outcome = play(Source::Random(seed));
            if let Some(symptom) = outcome.symptom()
                && !known.contains(&symptom)
            {
                failures.lock().unwrap().entry(symptom).or_insert(outcome);
            }
            true
        });
        for failed in failures.into_inner().unwrap().into_values() {
            reports.push(shrink::shortest(failed, replay).report(self.store));
        }
        assert!(reports.is_empty(), "\n{}", reports.join("\n\n"));
    }
}

impl Outcome {
    fn symptom(&self) -> Option<Symptom> {
        self.violation.as_ref().map(Violation::symptom)
    }

    /// An entry for the list of known failures, and the trace.
    fn report(&self, store: &str) -> String {
        let violation = self.violation.as_ref().unwrap();
        format!(
            "# lock {}: {}\nstores {store}\nrule {:?}\n{}\n{}",
            violation.lock,
            violation.text,
            violation.rule,
            self.sequence,
            self.trace.join("\n")
        )
    }
}

/// The observer, on the first of `backends`, and the clients under test.
fn clients(
    seed: Option<u64>,
    backends: Vec<Arc<dyn Backend>>,
    builder: impl Fn() -> ClientBuilder,
) -> (Client, Vec<Box<dyn Subject>>) {
    let mut clients = (0_u64..).zip(backends).map(|(number, backend)| {
        let mut builder = builder();
        if let Some(seed) = seed {
            builder = builder.random(Random::seeded(seed ^ number << 48));
        }
        builder.build(backend).unwrap()
    });
    let subject = |client| -> Box<dyn Subject> { Box::new(Rust::new(client)) };
    (clients.next().unwrap(), clients.map(subject).collect())
}

/// The network of a simulated sequence. Its faults happen only while a step turns them on.
fn plan(seed: u64) -> Plan {
    let dice = Dice::new(seed ^ 0x5bec);
    let odds = || dice.pick(&[0, 0, 150, 400]);
    Plan {
        clients: CLIENTS,
        call_timeout: Duration::from_secs(2),
        // For a stage that derives a session timeout from them.
        ttls: vec![20_000],
        events: Vec::new(),
        faults: Faults {
            latency: dice.pick(&[0, 2, 10]),
            request_lost: odds(),
            reply_lost: odds(),
            late: (dice.pick(&[0, 150, 400, 1000]), dice.pick(&[300, 4_000])),
            repeated: odds(),
            refused: odds(),
            event_lost: odds(),
            event_late: (2 * odds(), dice.pick(&[4_000, 40_000])),
            event_repeated: 2 * odds(),
            outages: Vec::new(),
        },
        ..Plan::new(seed)
    }
}

fn runtime(is_virtual: bool) -> Runtime {
    let mut builder = match is_virtual {
        true => Builder::new_current_thread(),
        false => Builder::new_multi_thread(),
    };
    let builder = builder.worker_threads(2).enable_all();
    builder.start_paused(is_virtual).build().unwrap()
}
