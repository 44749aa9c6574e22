//! Which programs run, in which order and on which servers.

use std::{env, num::NonZero, process::Command, thread, time::Duration};

use anyhow::{Context, Result, ensure};

use super::{
    build::Program,
    marks::{self, COVERED_BY_SEQUENCES, Set},
    scope::{Scope, Selection, Tier},
};
use crate::workspace::cargo;

/// Runs of test programs, and how many of them at a time.
pub(super) struct Plan {
    /// Those that take longest first, so that none is left alone at the end.
    pub(super) runs: Vec<Run>,
    pub(super) at_a_time: usize,
    /// A program hangs if none of its tests ends for this long.
    pub(super) limit: Duration,
}

/// One run of a test program.
pub(super) struct Run {
    /// `None` for the documentation's examples.
    program: Option<Program>,
    /// The variables that are set for it, as a shell takes them, each with a space behind it.
    variables: String,
    /// What cargo's options choose it.
    name: String,
    /// Its name filters.
    filters: Vec<String>,
    /// Its other arguments, which the name of its log leaves out.
    options: Vec<String>,
    /// What it filters out belongs to its tier, and is not merely in another run or part.
    pub(super) leaves_out: bool,
    pub(super) command: Command,
}

/// The runs that `scope` selects.
pub(super) fn plan(tests: &[Program], scope: &Scope) -> Result<Plan> {
    let mut runs = Vec::new();
    for Selection { program, filters } in &scope.selections {
        let found = tests.iter().find(|it| it.name.ends_with(program));
        let found = found.with_context(|| format!("no test program matches `{program}`"))?;
        runs.push(Run::of(found, filters));
    }
    if scope.is_whole() {
        runs = everything(tests, scope.runs_ignored());
    }
    runs.retain(|run| scope.runs(&run.name));
    let mut planned = Vec::new();
    for mut run in runs {
        run.set_variables(scope);
        if run.select_tests(scope)? {
            planned.push(run);
        }
    }
    ensure!(
        scope.is_whole() || !planned.is_empty(),
        "no test is selected"
    );
    // Most tests wait for servers and leases far longer than they compute. The others have more
    // threads instead, or measure how long something takes, so a part runs one at a time.
    let (at_a_time, minutes) = match scope.tier {
        Tier::Quick | Tier::Short => (3, 10),
        Tier::Slow => (1, 15),
        Tier::Deep => (1, 60),
    };
    let limit = Duration::from_secs(minutes * 60);
    Ok(Plan {
        runs: planned,
        at_a_time,
        limit,
    })
}

fn threads(scope: &Scope, run: &Run) -> usize {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let is_one_of = |programs: &[&str]| programs.iter().any(|it| run.name.ends_with(it));
    let is_package = is_one_of(&["--test packages", "--test applications"]);
    match scope.tier {
        // The stores' short tests wait the most, and would run on alone at the end.
        Tier::Quick | Tier::Short if is_one_of(&[LONGEST[0]]) => 3 * cores,
        // Each of these builds from source, on all cores.
        _ if is_package && scope.sets == [Set::Release] => 1,
        // Each of these needs about a tenth of a core, or less.
        Tier::Slow if is_one_of(&[CONFORMANCE]) || run.filters == ["conditions::"] => 6 * cores,
        // The packages' slow tests compile and start frameworks, and the others mostly wait.
        Tier::Slow if !is_package => 4 * cores,
        _ => 2 * cores,
    }
}

/// Everything once. The short tier also runs the scripts on each other server that speaks Redis's
/// protocol; the deep tier has parts for those.
fn everything(tests: &[Program], deep: bool) -> Vec<Run> {
    let mut runs: Vec<Run> = tests.iter().map(|it| Run::of(it, &[])).collect();
    runs.extend((!deep).then(documents));
    runs.sort_by_key(|run| {
        let place = LONGEST.iter().position(|name| run.name.ends_with(name));
        place.unwrap_or(LONGEST.len())
    });
    for stores in tests
        .iter()
        .filter(|it| !deep && it.name.ends_with("stores"))
    {
        for server in OTHER_SERVERS {
            let mut scripts = Run::of(stores, &["redis::scripts::".into()]);
            scripts.set("LEASEHOLD_REDIS", server);
            runs.push(scripts);
        }
    }
    runs
}

/// The examples in the documentation, which cargo builds as it runs them.
fn documents() -> Run {
    let mut command = cargo();
    command.args(["test", "--doc", "--workspace", "--all-features"]);
    Run::new(DOCUMENTS.into(), command)
}

impl Run {
    fn new(name: String, command: Command) -> Self {
        Self {
            program: None,
            variables: String::new(),
            name,
            filters: Vec::new(),
            options: Vec::new(),
            leaves_out: false,
            command,
        }
    }

    fn of(program: &Program, filters: &[String]) -> Self {
        Self {
            program: Some(program.clone()),
            filters: filters.into(),
            ..Self::new(program.name.clone(), program.command())
        }
    }

    fn set_variables(&mut self, scope: &Scope) {
        if env::var_os(THREADS).is_none() {
            let threads = threads(scope, self);
            self.command.env(THREADS, threads.to_string());
        }
        if let Some((variable, value)) = scope.variable {
            self.set(variable, value);
        }
        if self.name.ends_with(CONFORMANCE) {
            self.command.env("LEASEHOLD_COUNT_SKIPS", "1");
        }
        if scope.tier == Tier::Deep {
            self.command.env("LEASEHOLD_DEEP", DEEP);
        }
    }

    /// Gives the command its arguments. Returns false if it would run no test.
    fn select_tests(&mut self, scope: &Scope) -> Result<bool> {
        let Some(program) = &self.program else {
            return Ok(true);
        };
        let mut skips = Vec::from_iter(scope.skipped(&self.name));
        let is_short = scope.tier == Tier::Short;
        if scope.is_whole() && is_short && self.name.ends_with(CONFORMANCE) {
            skips.extend(COVERED_BY_SEQUENCES);
        }
        self.options = skips.iter().map(|it| format!("--skip={it}")).collect();
        self.leaves_out = scope.tier == Tier::Quick || is_short && self.filters.is_empty();
        let arguments = [&self.filters[..], &self.options].concat();
        if !scope.runs_ignored() {
            self.command.args(arguments);
            return Ok(true);
        }
        let tests = marks::tests(program, &arguments, &scope.sets)?;
        self.options.push("--include-ignored".into());
        self.command.args(["--include-ignored", "--exact"]);
        self.command.args(&tests);
        Ok(!tests.is_empty())
    }

    fn set(&mut self, variable: &str, value: &str) {
        self.command.env(variable, value);
        self.variables += &format!("{variable}={value} ");
    }

    /// What one types to run it by hand, which also runs the tests of other sets.
    pub(super) fn typed(&self) -> String {
        let typed = format!("{}cargo test --all-features {}", self.variables, self.name);
        match [&self.filters[..], &self.options].concat().join(" ") {
            arguments if arguments.is_empty() => typed,
            arguments => format!("{typed} -- {arguments}"),
        }
    }

    /// The name of its log, such as `leasehold-tests-stores-redis-scripts-valkey-server.log`.
    pub(super) fn log_name(&self) -> String {
        let values = self.variables.split(' ');
        let values = values.filter_map(|it| it.split_once('=')?.1.rsplit('/').next());
        let filters = self.filters.iter().filter(|it| !it.starts_with("--skip="));
        let filters = filters.flat_map(|it| it.split(':'));
        let words = self.name.split(' ').chain(filters).chain(values);
        let words = words.filter(|it| !["--package", "--test"].contains(it));
        let words = words.map(|it| it.trim_matches('-'));
        let words: Vec<&str> = words.filter(|it| !it.is_empty()).collect();
        format!("{}.log", words.join("-"))
    }
}

const DOCUMENTS: &str = "--doc";
const CONFORMANCE: &str = "--test conformance";

const LONGEST: [&str; 6] = [
    "--test stores",
    CONFORMANCE,
    "--test simulation",
    "--test cli",
    "--test packages",
    DOCUMENTS,
];

const THREADS: &str = "RUST_TEST_THREADS";

/// The deep tier's multiplier for simulated schedules; other tests only see that it is set.
const DEEP: &str = "200";

const OTHER_SERVERS: [&str; 2] = ["redis-server-6.2", "valkey-server"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_named_after_their_program_and_differ_between_servers() {
        let mut run = documents();
        assert_eq!(run.log_name(), "doc.log");
        run.name = "--package leasehold --lib".into();
        assert_eq!(run.log_name(), "leasehold-lib.log");
        run.name = "--package leasehold-tests --test stores".into();
        run.filters = vec!["redis::scripts::".into()];
        run.set("LEASEHOLD_REDIS", "valkey-server");
        assert_eq!(
            run.log_name(),
            "leasehold-tests-stores-redis-scripts-valkey-server.log"
        );
    }
}
