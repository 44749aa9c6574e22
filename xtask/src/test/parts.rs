//! The deep tier's three sets, and the tests in each of their parts.

use anyhow::{Context, Result};

use super::{
    on_posix, packaging, run_scope,
    scope::{RELEASED, SIMULATION, Scope, Selection, Tests, Tier},
};
use crate::{dist, released};

/// The purpose of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Set {
    /// Behaviour on real servers, on the build of the short tier.
    Slow,
    /// More seeds, other server versions and other builds.
    Soak,
    /// Packaging, installs and the CLI of the previous release.
    Release,
}

pub(super) struct Part {
    pub(super) set: Set,
    pub(super) name: &'static str,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// These tests, unless an earlier `Only` has them.
    Only(&'static [Tests]),
    /// These tests once more, with more seeds and rounds.
    Longer(&'static [Tests]),
    /// The same, with a variable that selects another server.
    Against(&'static [Tests], (&'static str, &'static str)),
    /// Every test that no `Only` has.
    Rest,
    Task(fn() -> Result<()>),
}

use Content::{Against, Longer, Only, Rest, Task};
use Set::{Release, Slow, Soak};

/// This part only computes, so it runs beside the other slow parts, which mostly wait.
pub(super) const EXPLORER: &str = "explorer";

const STORES: &str = "--test stores";
const CONFORMANCE: &str = "--test conformance";
const CLI: &str = "--test cli";
const DEPLOYMENTS: &str = "--test deployments";
const PACKAGES: &str = "--test packages";
const APPLICATIONS: &str = "--test applications";
const SEQUENCES: &str = "sequences::";

const REDIS: &[Tests] = &[(STORES, "redis faults::"), (CONFORMANCE, "redis redlock::")];

const REDIS_8: &[Tests] = &[REDIS[0], REDIS[1], (DEPLOYMENTS, "redis::")];
const ETCD: &[Tests] = &suites("etcd");
const POSTGRES: &[Tests] = &suites("postgres");
const MYSQL: &[Tests] = &suites("mysql");

const fn suites(store: &'static str) -> [Tests; 3] {
    [(STORES, store), (CONFORMANCE, store), (DEPLOYMENTS, store)]
}

const fn part(set: Set, name: &'static str, content: Content) -> Part {
    Part { set, name, content }
}

/// The slow set is last, because it takes the tests that the others leave.
#[rustfmt::skip]
const PARTS: &[Part] = &[
    part(Release, "released-cli", Task(released::build_cli)),
    part(Release, "released", Only(&RELEASED)),
    part(Release, "neighbours", Only(&[("--bin xtask", "neighbours::")])),
    part(Release, "dist-cli", Task(|| packaging(|| dist::run(&["cli"])))),
    part(Release, "dist", Task(|| packaging(|| dist::run(&[])))),
    part(Release, "deployments-static", Task(|| packaging(deploy_static_cli))),
    part(Release, "install-java", Only(&[(PACKAGES, "java_project::")])),
    part(Release, "install-python", Only(&[(APPLICATIONS, "install_python")])),
    part(Release, "install-node", Only(&[(APPLICATIONS, "install_node")])),
    part(Release, "install", Only(&[(APPLICATIONS, "install_")])),
    part(Release, "getting-started-shell", Only(&[(APPLICATIONS, "getting_started_shell")])),
    part(Release, "getting-started-python", Only(&[(APPLICATIONS, "getting_started_python")])),
    part(Release, "getting-started-node", Only(&[(APPLICATIONS, "getting_started_node")])),
    part(Release, "getting-started-java", Only(&[(APPLICATIONS, "getting_started_java")])),
    part(Release, "getting-started-rust", Only(&[(APPLICATIONS, "getting_started_rust")])),

    // First, so that what stays built is the usual implementation.
    part(Soak, "posix", Task(|| on_posix(&[&format!("--skip={SEQUENCES}")]))),
    part(Soak, "simulation-memory", Only(&[(SIMULATION, "memory::")])),
    part(Soak, "simulation-register", Only(&[(SIMULATION, "register::")])),
    part(Soak, "simulation-redis", Only(&[(SIMULATION, "redis::schedules_pass")])),
    part(Soak, "simulation-scenarios", Only(&[(SIMULATION, "scenarios::")])),
    part(Soak, "simulation-berlin", Only(&[(SIMULATION, "a_year_in_berlin")])),
    part(Soak, "simulation-santiago", Only(&[(SIMULATION, "a_year_in_santiago")])),
    part(Soak, "simulation-lord-howe", Only(&[(SIMULATION, "a_year_on_lord_howe")])),
    // Before the part that takes all other simulations.
    part(Slow, EXPLORER, Only(&[(SIMULATION, "every_pair_is_survived")])),
    part(Soak, "simulation", Only(&[(SIMULATION, "")])),
    part(Soak, "load", Only(&[("leasehold --lib", "recorded_medians")])),
    part(Soak, "model", Only(&[("--test checks", "")])),
    part(Soak, "java-versions", Only(&[(PACKAGES, "java_suite_on_other_versions")])),
    part(Soak, "sequences", Longer(&[(STORES, SEQUENCES), (PACKAGES, SEQUENCES)])),
    part(Soak, "workloads", Longer(&[(STORES, "a_mixed_workload"), ("--test urls", ""), (PACKAGES, "java_suite")])),
    part(Soak, "crowds", Longer(&[(STORES, "fence:: file::")])),
    part(Soak, "chaos-redis", Longer(&[(STORES, "redis:: faults::")])),
    part(Soak, "chaos-redlock", Longer(&[(STORES, "redlock::")])),
    part(Soak, "chaos-others", Longer(&[(STORES, "bucket:: etcd:: kubernetes:: mysql:: postgres:: sql:: zookeeper::")])),
    part(Soak, "timing", Longer(&[(CLI, "--skip=jobs::clocks:: --skip=jobs::daemon:: --skip=periodic_jobs::")])),
    part(Soak, "redis-6.2", Against(REDIS, ("LEASEHOLD_REDIS", "redis-server-6.2"))),
    part(Soak, "valkey", Against(REDIS, ("LEASEHOLD_REDIS", "valkey-server"))),
    part(Soak, "redis-8", Against(REDIS_8, ("LEASEHOLD_REDIS", "redis-server-8.8"))),
    part(Soak, "etcd-3.7", Against(ETCD, ("LEASEHOLD_ETCD", "etcd-3.7"))),
    part(Soak, "postgres-18", Against(POSTGRES, ("LEASEHOLD_POSTGRES", "postgres-18"))),
    part(Soak, "mysql-9", Against(MYSQL, ("LEASEHOLD_MYSQL", "mysqld-9.6"))),
    part(Soak, "three-members", Against(&[(CONFORMANCE, "etcd:: zookeeper::")], ("LEASEHOLD_MEMBERS", "3"))),

    part(Slow, "conditions", Only(&[(STORES, "conditions::")])),
    part(Slow, "stores", Only(&[(STORES, "")])),
    part(Slow, "conformance", Only(&[(CONFORMANCE, "")])),
    part(Slow, "cli", Only(&[(CLI, "")])),
    part(Slow, "deployments", Only(&[(DEPLOYMENTS, "")])),
    part(Slow, "packages", Only(&[(PACKAGES, "")])),
    part(Slow, "applications", Only(&[(APPLICATIONS, "")])),
    part(Slow, "rest", Rest),
];

/// Runs the deployment suite with the static CLI that a release ships. The tests that need the
/// previous release belong to the part `released`.
fn deploy_static_cli() -> Result<()> {
    let cli = dist::released_static_cli()?;
    let cli = cli.to_str().context("the checkout's path is not UTF-8")?;
    let scope = Scope {
        tier: Tier::Slow,
        only_ignored: false,
        selections: vec![Selection::new((DEPLOYMENTS, ""))],
        skips: release_tests(),
        variable: Some(("LEASEHOLD_CLI", cli.to_owned().leak())),
    };
    run_scope(&scope).map(drop)
}

/// All parts, in the order in which they run.
pub(super) fn all() -> Vec<&'static Part> {
    let mut parts = Vec::from_iter(PARTS);
    parts.sort_by_key(|it| it.set);
    parts
}

/// The tests of the release set, which `--slow STORE` leaves out.
pub(super) fn release_tests() -> Vec<(&'static str, String)> {
    claimed(PARTS.iter().filter(|it| it.set == Release))
}

/// The filters of the `Only` among `parts`, as the skips of a [`Scope`].
fn claimed<'a>(parts: impl Iterator<Item = &'a Part>) -> Vec<(&'static str, String)> {
    let tests = parts.flat_map(|part| match part.content {
        Only(tests) => tests,
        _ => &[],
    });
    let skips = tests.flat_map(|&(program, filters)| {
        let filters = filters.split(' ');
        filters.map(move |it| (program, it.to_owned()))
    });
    skips.collect()
}

impl Part {
    /// Its tests, unless it is a task.
    pub(super) fn scope(&self) -> Option<Scope> {
        let earlier = || claimed(PARTS.iter().take_while(|it| it.name != self.name));
        // More seeds change nothing in these, or another part gives them more.
        let repeated = |more: &[&str]| {
            let skips = ["conditions::", "interop::", "managed::"]
                .iter()
                .chain(more);
            let skips = skips.map(|it| ("", (*it).to_owned()));
            skips.chain(release_tests()).collect()
        };
        let (tests, variable, skips) = match self.content {
            Only(tests) => (tests, None, earlier()),
            Longer(tests) => (tests, None, repeated(&[])),
            Against(tests, variable) => (tests, Some(variable), repeated(&[SEQUENCES])),
            Rest => (&[][..], None, earlier()),
            Task(_) => return None,
        };
        Some(Scope {
            tier: if self.set == Slow {
                Tier::Slow
            } else {
                Tier::Deep
            },
            // The short tier leaves out some conformance cases that are not marked.
            only_ignored: self.set == Slow && self.name != "conformance",
            selections: tests.iter().copied().map(Selection::new).collect(),
            skips,
            variable,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{build::Program, plan::plan},
        *,
    };

    fn scopes() -> impl Iterator<Item = (&'static Part, Scope)> {
        PARTS.iter().filter_map(|it| Some((it, it.scope()?)))
    }

    /// Whether libtest runs `test` of `program`, if it is ignored, when `typed` is the command.
    fn runs(typed: &str, program: &str, test: &str) -> bool {
        let (command, arguments) = typed.split_once(" -- ").unwrap_or((typed, ""));
        let arguments = arguments.split_whitespace();
        let (skips, filters): (Vec<_>, Vec<_>) = arguments
            .filter(|it| !it.ends_with("-ignored"))
            .partition(|it| it.starts_with("--skip="));
        command.ends_with(program)
            && (filters.is_empty() || filters.iter().any(|it| test.contains(it)))
            && !skips.iter().any(|it| test.contains(&it["--skip=".len()..]))
    }

    #[test]
    fn every_test_is_in_exactly_one_part_besides_its_repeats() {
        let (mut programs, mut modules) = (vec!["--test new"], vec!["new::".to_owned()]);
        for selection in scopes().flat_map(|it| it.1.selections) {
            programs.push(selection.program);
            modules.extend(selection.filters);
        }
        programs.sort_unstable();
        programs.dedup();
        let built: Vec<_> = programs.iter().map(|it| Program::named(it)).collect();
        let mut commands = Vec::new();
        for (part, scope) in scopes() {
            let planned = plan(&built, &scope).unwrap().runs;
            commands.extend(planned.iter().map(|it| (part, it.typed())));
        }
        let parts = |program: &str, test: &str, with_repeats: bool| -> Vec<&str> {
            let all = commands.iter().filter(|it| runs(&it.1, program, test));
            let all = all.filter(|it| with_repeats || matches!(it.0.content, Only(_) | Rest));
            all.map(|it| it.0.name).collect()
        };
        for module in &modules {
            for program in &programs {
                for test in modules.iter().map(|inner| format!("{module}{inner}")) {
                    assert_eq!(parts(program, &test, false).len(), 1, "{program} {test}");
                }
            }
        }
        let sequences = parts(STORES, "sequences::follows_the_model::etcd", true);
        assert_eq!(sequences, ["sequences", "stores"]);
        let faults = parts(STORES, "every_store::an_outage::postgres", true);
        assert_eq!(faults, ["postgres-18", "stores"]);
    }

    #[test]
    fn a_part_prepares_only_what_it_needs() {
        let parts = |needs: fn(&Scope) -> bool| -> Vec<&str> {
            let parts = scopes().filter(|it| needs(&it.1));
            parts.map(|it| it.0.name).collect()
        };
        assert_eq!(parts(Scope::needs_previous_cli), ["released"]);
        let java = [
            "install-java",
            "java-versions",
            "sequences",
            "workloads",
            "packages",
        ];
        assert_eq!(parts(Scope::needs_java), java);
        let packages = parts(Scope::needs_packages);
        let is_installation = |it: &&str| it.starts_with("install") || it.starts_with("getting");
        let others = Vec::from_iter(packages.into_iter().filter(|it| !is_installation(it)));
        assert_eq!(
            others,
            [
                "java-versions",
                "sequences",
                "workloads",
                "packages",
                "applications"
            ]
        );
        let optimised = parts(Scope::needs_optimised_simulation);
        assert!(optimised.len() > 1 && optimised.iter().all(|it| it.starts_with("simulation")));
    }
}
