//! The parts in which the slow, soak and release sets run.

use anyhow::{Context, Result};

use super::{
    marks::Set::{self, Release, Short, Slow, Soak},
    on_posix, packaging, run_scope,
    scope::{SIMULATION, Scope, Selection, Tests, Tier},
};
use crate::{dist, released};

pub(super) struct Part {
    pub(super) set: Set,
    pub(super) name: &'static str,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// The tests of these programs that have the set's mark.
    Marked(&'static [Tests]),
    /// The same, in the programs that no other part of the set names.
    Rest,
    /// These tests with more seeds and rounds, if they have the set's mark or none.
    Seeds(&'static [Tests]),
    /// These short and slow tests once more, with more rounds.
    Longer(&'static [Tests]),
    /// These tests once more, with a variable that selects another server.
    Against(&'static [Tests], (&'static str, &'static str)),
    Task(fn() -> Result<()>),
}

use Content::{Against, Longer, Marked, Rest, Seeds, Task};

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

/// In the order in which they run.
#[rustfmt::skip]
pub(super) const PARTS: &[Part] = &[
    part(Slow, "conditions", Marked(&[(STORES, "conditions::")])),
    part(Slow, "stores", Marked(&[(STORES, "--skip=conditions::")])),
    part(Slow, "conformance", Marked(&[(CONFORMANCE, "")])),
    part(Slow, "cli", Marked(&[(CLI, "")])),
    part(Slow, "deployments", Marked(&[(DEPLOYMENTS, "")])),
    part(Slow, "packages", Marked(&[(PACKAGES, ""), (APPLICATIONS, "")])),
    part(Slow, "explorer", Marked(&[(SIMULATION, "")])),
    part(Slow, "rest", Rest),

    // First, so that what stays built is the usual implementation.
    part(Soak, "posix", Task(|| on_posix(&[&format!("--skip={SEQUENCES}")]))),
    part(Soak, "simulation", Seeds(&[(SIMULATION, "")])),
    part(Soak, "model", Seeds(&[("--test checks", "")])),
    part(Soak, "load", Marked(&[("leasehold --lib", "")])),
    part(Soak, "long", Rest),
    part(Soak, "rounds", Longer(&[(STORES, ""), ("--test urls", ""), (CLI, "descendants::"), (PACKAGES, "sequences:: java_suite")])),
    part(Soak, "redis-6.2", Against(REDIS, ("LEASEHOLD_REDIS", "redis-server-6.2"))),
    part(Soak, "valkey", Against(REDIS, ("LEASEHOLD_REDIS", "valkey-server"))),
    part(Soak, "redis-8", Against(REDIS_8, ("LEASEHOLD_REDIS", "redis-server-8.8"))),
    part(Soak, "etcd-3.7", Against(ETCD, ("LEASEHOLD_ETCD", "etcd-3.7"))),
    part(Soak, "postgres-18", Against(POSTGRES, ("LEASEHOLD_POSTGRES", "postgres-18"))),
    part(Soak, "mysql-9", Against(MYSQL, ("LEASEHOLD_MYSQL", "mysqld-9.6"))),
    part(Soak, "three-members", Against(&[(CONFORMANCE, "etcd:: zookeeper::")], ("LEASEHOLD_MEMBERS", "3"))),

    part(Release, "released-cli", Task(released::build_cli)),
    part(Release, "released", Rest),
    part(Release, "neighbours", Marked(&[("--bin xtask", "")])),
    part(Release, "dist-cli", Task(|| packaging(|| dist::run(&["cli"])))),
    part(Release, "dist", Task(|| packaging(|| dist::run(&[])))),
    part(Release, "deployments-static", Task(|| packaging(deploy_static_cli))),
    part(Release, "install", Marked(&[(PACKAGES, ""), (APPLICATIONS, "")])),
];

/// Runs the deployment suite with the static CLI that a release ships.
fn deploy_static_cli() -> Result<()> {
    let cli = dist::released_static_cli()?;
    let cli = cli.to_str().context("the checkout's path is not UTF-8")?;
    let scope = Scope {
        tier: Tier::Slow,
        sets: vec![Short, Slow],
        selections: vec![Selection::new((DEPLOYMENTS, ""))],
        skips: Vec::new(),
        variable: Some(("LEASEHOLD_CLI", cli.to_owned().leak())),
    };
    run_scope(&scope).map(drop)
}

impl Part {
    /// Its tests, unless it is a task.
    pub(super) fn scope(&self) -> Option<Scope> {
        // More rounds or another server change nothing in these.
        let repeated = |more: &[&str]| {
            let skips = ["conditions::", "interop::", "managed::"].iter();
            skips.chain(more).map(|it| ("", (*it).to_owned())).collect()
        };
        let (tests, sets, variable, skips) = match self.content {
            Marked(tests) => (tests, vec![self.set], None, Vec::new()),
            Rest => (&[][..], vec![self.set], None, self.programs_of_others()),
            Seeds(tests) => (tests, vec![Short, Soak], None, Vec::new()),
            Longer(tests) => (tests, vec![Short, Slow], None, repeated(&[])),
            Against(tests, variable) => {
                let sets = vec![Short, Slow, Soak];
                (tests, sets, Some(variable), repeated(&[SEQUENCES]))
            }
            Task(_) => return None,
        };
        Some(Scope {
            tier: if self.set == Slow {
                Tier::Slow
            } else {
                Tier::Deep
            },
            sets,
            selections: tests.iter().copied().map(Selection::new).collect(),
            skips,
            variable,
        })
    }

    /// The programs whose marked tests another part of its set runs, as the skips of a [`Scope`].
    fn programs_of_others(&self) -> Vec<(&'static str, String)> {
        let others = PARTS.iter().filter(|it| it.set == self.set);
        let tests = others.flat_map(|part| match part.content {
            Marked(tests) | Seeds(tests) => tests,
            _ => &[],
        });
        tests.map(|it| (it.0, String::new())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(select: impl Fn(&Scope) -> bool) -> Vec<&'static str> {
        let is_selected = |it: &&Part| it.scope().is_some_and(|it| select(&it));
        PARTS.iter().filter(is_selected).map(|it| it.name).collect()
    }

    #[test]
    fn every_marked_test_has_a_part() {
        for (program, set, expected) in [
            (STORES, Slow, &["conditions", "stores"][..]),
            (STORES, Soak, &["long"]),
            (STORES, Release, &["released"]),
            (SIMULATION, Slow, &["explorer"]),
            (SIMULATION, Soak, &["simulation"]),
            (APPLICATIONS, Release, &["install"]),
            ("--test new", Slow, &["rest"]),
            ("--test new", Soak, &["long"]),
            ("--test new", Release, &["released"]),
        ] {
            let is_repeat = |it: &Scope| it.sets.starts_with(&[Short, Slow]);
            let runs = |it: &Scope| it.sets.contains(&set) && it.runs(program) && !is_repeat(it);
            assert_eq!(parts(runs), expected, "{program} {set:?}");
        }
    }

    #[test]
    fn a_part_prepares_only_what_it_needs() {
        assert_eq!(parts(Scope::needs_previous_cli), ["released"]);
        let with_packages = ["packages", "long", "rounds", "install"];
        assert_eq!(parts(Scope::needs_java), with_packages);
        assert_eq!(parts(Scope::needs_packages), with_packages);
        assert_eq!(parts(Scope::needs_optimised_simulation), ["simulation"]);
    }
}
