//! Which programs run, in which order and on which servers.

use std::{env, num::NonZero, process::Command, thread};

use super::build::Program;
use crate::workspace::cargo;

/// Runs of test programs, and how many of them at a time.
pub(super) struct Plan {
    /// Those that take longest first, so that none is left alone at the end.
    pub(super) runs: Vec<Run>,
    pub(super) at_a_time: usize,
}

/// One run of a test program.
pub(super) struct Run {
    /// The variables that are set for it, as a shell takes them, each with a space behind it.
    variables: String,
    /// What cargo's options choose it.
    name: String,
    pub(super) command: Command,
}

/// Everything once, and the scripts on each other server that speaks Redis's protocol. When deep,
/// also the tests that are left out otherwise, all about Redis on those servers, and the
/// conformance suite on three members of the stores that vote among themselves.
pub(super) fn plan(tests: &[Program], deep: bool) -> Plan {
    let mut runs: Vec<Run> = tests.iter().map(|program| run(program, &[])).collect();
    runs.push(documents());
    runs.sort_by_key(|run| {
        let place = LONGEST.iter().position(|name| run.name.ends_with(name));
        place.unwrap_or(LONGEST.len())
    });
    let some = |name: &str, parts: &[&str]| {
        let program = tests.iter().filter(|it| it.name.ends_with(name));
        program.map(|it| run(it, parts)).collect::<Vec<_>>()
    };
    for server in OTHER_SERVERS {
        let mut about_redis = if deep {
            let mut all = some("stores", &["redis::", "faults::"]);
            all.extend(some("conformance", &["redis", "redlock::"]));
            all
        } else {
            some("stores", &["redis::scripts::"])
        };
        about_redis
            .iter_mut()
            .for_each(|run| run.set("LEASEHOLD_REDIS", server));
        runs.append(&mut about_redis);
    }
    if deep {
        let mut of_three = some("conformance", &["etcd::", "zookeeper::"]);
        of_three
            .iter_mut()
            .for_each(|run| run.set("LEASEHOLD_MEMBERS", "3"));
        runs.append(&mut of_three);
        for run in &mut runs {
            run.command.env("LEASEHOLD_DEEP", DEEP);
            if !run.is_of_documents() {
                run.command.arg("--include-ignored");
            }
        }
    }
    // Most tests wait for servers and leases far longer than they compute. The deep ones also
    // measure how long something takes, so no other program runs beside them.
    let at_a_time = if deep { 1 } else { 2 };
    if env::var_os(THREADS).is_none() {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let threads = (2 * cores).to_string();
        for run in &mut runs {
            run.command.env(THREADS, &threads);
        }
    }
    Plan { runs, at_a_time }
}

/// The tests of a program whose names have one of these `parts`; all of them without any.
fn run(program: &Program, parts: &[&str]) -> Run {
    let mut command = program.command();
    command.args(parts);
    let mut name = program.name.clone();
    if !parts.is_empty() {
        name = format!("{name} -- {}", parts.join(" "));
    }
    Run {
        variables: String::new(),
        name,
        command,
    }
}

/// The examples in the documentation, which cargo builds as it runs them.
fn documents() -> Run {
    let mut command = cargo();
    command.args(["test", "--quiet", "--doc", "--workspace", "--all-features"]);
    Run {
        variables: String::new(),
        name: DOCUMENTS.into(),
        command,
    }
}

impl Run {
    fn set(&mut self, variable: &str, value: &str) {
        self.command.env(variable, value);
        self.variables += &format!("{variable}={value} ");
    }

    /// What one types to run it by hand.
    pub(super) fn typed(&self) -> String {
        let Self {
            variables, name, ..
        } = self;
        format!("{variables}cargo test --all-features {name}")
    }

    fn is_of_documents(&self) -> bool {
        self.name == DOCUMENTS
    }
}

const DOCUMENTS: &str = "--doc";

const LONGEST: [&str; 6] = [
    "--test stores",
    "--test conformance",
    "--test simulation",
    "--test cli",
    "--test checks",
    DOCUMENTS,
];

const THREADS: &str = "RUST_TEST_THREADS";

/// The deep tier's multiplier for simulated schedules; other tests only see that it is set.
const DEEP: &str = "200";

const OTHER_SERVERS: [&str; 2] = ["redis-server-6.2", "valkey-server"];
