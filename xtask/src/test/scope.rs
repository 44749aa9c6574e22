//! What `cargo xtask test` was asked to run: a tier, and possibly one store or package.

use std::collections::BTreeSet;

use anyhow::{Result, bail};

use super::marks::Set;

/// Which tests run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) tier: Tier,
    /// The sets whose tests run.
    pub(super) sets: Vec<Set>,
    /// The selected tests. Empty selects all of them.
    pub(super) selections: Vec<Selection>,
    /// Tests to leave out: the end of their program's name, and a part of theirs. Either may be
    /// empty, and then matches all.
    pub(super) skips: Vec<(&'static str, String)>,
    /// A variable that is set for the selected tests, and its value.
    pub(super) variable: Option<(&'static str, &'static str)>,
}

/// How much the selected tests do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// Servers and interpreters are left alone, because no selected test needs one.
    Quick,
    #[default]
    Short,
    /// Tests that have a mark can run too.
    Slow,
    /// In addition, tests play more seeds and rounds, and some measure time.
    Deep,
}

/// The fields of a [`Selection`], with spaces between the filters.
pub(super) type Tests = (&'static str, &'static str);

pub(super) const SIMULATION: &str = "--test simulation";

/// Some tests of one test program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selection {
    /// The end of the program's name, such as `--test stores` or `leasehold-core --lib`.
    pub(super) program: &'static str,
    /// Its arguments: name filters and `--skip`.
    pub(super) filters: Vec<String>,
}

const STORES: [&str; 10] = [
    "bucket",
    "etcd",
    "file",
    "kubernetes",
    "memory",
    "mysql",
    "postgres",
    "redis",
    "redlock",
    "zookeeper",
];

const QUICK: [Tests; 9] = [
    ("leasehold --lib", ""),
    (SIMULATION, "memory:: metrics:: once_per:: a_seed_replays"),
    ("--test conformance", "memory:: file::"),
    ("leasehold-core --lib", ""),
    ("leasehold-testkit --lib", "--skip servers::"),
    ("leasehold-tests --lib", ""),
    ("--bin leasehold", ""),
    ("--bin xtask", ""),
    ("--test urls", ""),
];

impl Scope {
    /// Parses the arguments after `test`.
    pub(super) fn parse(arguments: &[&str]) -> Result<Self> {
        let tier = match arguments {
            ["--quick"] => Tier::Quick,
            _ if arguments.contains(&"--deep") => Tier::Deep,
            _ if arguments.contains(&"--slow") => Tier::Slow,
            _ => Tier::Short,
        };
        let (mut selections, mut skips) = (Vec::new(), Vec::new());
        for &argument in arguments {
            match argument {
                "--deep" | "--slow" => {}
                "--quick" if tier == Tier::Quick => selections.extend(QUICK.map(Selection::new)),
                "--quick" => bail!("`--quick` takes no other argument"),
                "python" | "node" | "java" => {
                    selections.extend(PACKAGES.map(|it| Selection::new((it, argument))));
                }
                "cli" => selections.extend(CLI.map(|it| Selection::new((it, "")))),
                skip if skip.starts_with("--skip=") => {
                    skips.push(("", skip["--skip=".len()..].into()));
                }
                store if STORES.contains(&store) => selections.extend(of_store(store)),
                other => bail!(
                    "there is no store or package `{other}`; choose from {}, cli, python, node and java",
                    STORES.join(", ")
                ),
            }
        }
        Ok(Self {
            tier,
            sets: match tier {
                Tier::Quick | Tier::Short => vec![Set::Short],
                Tier::Slow => vec![Set::Short, Set::Slow],
                Tier::Deep => vec![Set::Short, Set::Slow, Set::Soak, Set::Release],
            },
            selections,
            skips,
            variable: None,
        })
    }

    /// Whether tests that have a mark can run.
    pub(super) fn runs_ignored(&self) -> bool {
        self.tier >= Tier::Slow
    }

    /// Whether every test program runs.
    pub(super) fn is_whole(&self) -> bool {
        self.selections.is_empty()
    }

    /// Whether the Python and Node.js packages must be built.
    pub(super) fn needs_packages(&self) -> bool {
        // A Python script follows the tutorial in every language.
        let follows_tutorial = self.tier == Tier::Deep && self.runs(PACKAGES[1]);
        follows_tutorial || PACKAGES.iter().any(|it| self.runs(it)) && !self.selects_only(&["java"])
    }

    /// Whether the Java package must be built.
    pub(super) fn needs_java(&self) -> bool {
        self.runs(PACKAGES[0]) && !self.selects_only(&["python", "node"])
    }

    /// Whether each selection of the packages' tests is limited to some of these `languages`.
    fn selects_only(&self, languages: &[&str]) -> bool {
        let is_named = |filter: &String| languages.contains(&filter.as_str());
        let mut selections = self.selections.iter();
        !self.is_whole()
            && selections.all(|it| {
                !PACKAGES.contains(&it.program)
                    || !it.filters.is_empty() && it.filters.iter().all(is_named)
            })
    }

    /// Whether the CLI of the previous release must be built.
    pub(super) fn needs_previous_cli(&self) -> bool {
        let programs = ["--test cli", "--test deployments", "--test stores"];
        self.sets.contains(&Set::Release) && programs.iter().any(|it| self.runs(it))
    }

    /// The deep tier's simulation is CPU-bound, so it gets an optimised build.
    pub(super) fn needs_optimised_simulation(&self) -> bool {
        self.sets.contains(&Set::Soak) && self.runs(SIMULATION)
    }

    /// Whether any test of `program` may run.
    pub(super) fn runs(&self, program: &str) -> bool {
        let mut selections = self.selections.iter();
        let is_selected = self.is_whole() || selections.any(|it| program.ends_with(it.program));
        is_selected && !self.skipped(program).any(str::is_empty)
    }

    /// The filters of the tests of `program` that are left out.
    pub(super) fn skipped(&self, program: &str) -> impl Iterator<Item = &str> {
        let skips = self.skips.iter().filter(|it| program.ends_with(it.0));
        skips.map(|it| it.1.as_str())
    }

    /// Cargo's options that build the selected programs, except an optimised one.
    ///
    /// They name targets and no packages: one package alone has other features, so every
    /// dependency would be compiled again.
    pub(super) fn targets(&self) -> Vec<&'static str> {
        let programs = self.selections.iter().map(|it| it.program);
        let is_optimised = self.needs_optimised_simulation();
        let programs = programs.filter(|it| !(is_optimised && *it == SIMULATION));
        let targets = programs.map(|it| &it[it.find("--").unwrap_or(0)..]);
        let targets: BTreeSet<&str> = targets.collect();
        targets.iter().flat_map(|it| it.split(' ')).collect()
    }
}

const PACKAGES: [&str; 2] = ["--test packages", "--test applications"];

const CLI: [&str; 2] = ["--test cli", "--bin leasehold"];

/// Tests are in a module named after their store, or have its name in theirs.
fn of_store(store: &str) -> [Selection; 6] {
    [
        ("--test stores", store),
        ("--test conformance", store),
        ("--test deployments", store),
        ("--test cli", store),
        ("--test connecting", store),
        ("leasehold --lib", store),
    ]
    .map(Selection::new)
}

impl Selection {
    pub(super) fn new((program, filters): (&'static str, &str)) -> Self {
        let filters = filters.split_whitespace().map(Into::into).collect();
        Self { program, filters }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_tier_builds_each_target_once_and_needs_no_package() {
        let scope = Scope::parse(&["--quick"]).unwrap();
        assert!(
            scope.tier == Tier::Quick && !scope.needs_packages() && !scope.needs_previous_cli()
        );
        assert_eq!(
            scope.targets().join(" "),
            "--bin leasehold --bin xtask --lib --test conformance --test simulation --test urls"
        );
    }

    #[test]
    fn only_what_is_selected_is_prepared() {
        let needs = |arguments: &[&str]| {
            let scope = Scope::parse(arguments).unwrap();
            (scope.needs_packages(), scope.needs_previous_cli())
        };
        assert_eq!(needs(&[]), (true, false));
        assert_eq!(needs(&["etcd"]), (false, false));
        assert_eq!(needs(&["node", "--deep"]), (true, false));
        assert_eq!(needs(&["--deep", "cli"]), (false, true));
        assert_eq!(needs(&["--slow", "cli", "postgres"]), (false, false));
        assert_eq!(needs(&["java"]), (false, false));
        assert_eq!(needs(&["java", "--deep"]), (true, false));
        let needs_java = |arguments: &[&str]| Scope::parse(arguments).unwrap().needs_java();
        assert!(needs_java(&[]) && needs_java(&["node", "java"]));
        assert!(!needs_java(&["node", "redis"]));
    }

    #[test]
    fn a_wrong_selection_names_the_choices() {
        let error = Scope::parse(&["postgresql"]).unwrap_err().to_string();
        assert!(error.contains("`postgresql`") && error.contains(" postgres,"));
        assert!(Scope::parse(&["--quick", "redis"]).is_err());
    }
}
