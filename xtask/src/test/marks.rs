//! A test's `ignore` attribute says which set it belongs to.

use anyhow::Result;

use super::build::Program;
use crate::workspace::read;

/// When a test runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Set {
    /// In CI. These tests have no mark.
    Short,
    /// Before a merge. The mark is "slow", or "needs" and a tool that the short tier lacks.
    Slow,
    /// After a change to an algorithm, and before a release.
    Soak,
    /// Before a release: packaging, installs and the CLI of the previous release.
    Release,
}

/// On these stores, random sequences replace the conformance suite's cases for the public API in the
/// short tier. Those cases cannot have a mark of their own, and belong to the slow set.
pub(super) const COVERED_BY_SEQUENCES: [&str; 7] = [
    "etcd::client_",
    "file::client_",
    "mysql::client_",
    "postgres::client_",
    "redis::client_",
    "redlock::client_",
    "zookeeper::client_",
];

/// The names of the tests that `arguments` select in `program`, and that belong to one of `sets`.
pub(super) fn tests(program: &Program, arguments: &[String], sets: &[Set]) -> Result<Vec<String>> {
    // With `--bench`, libtest runs no test and prints each one's mark. `--list` omits the marks.
    let listing = read(program.command().arg("--bench").args(arguments))?;
    let tests = listing.lines().filter_map(parse);
    let tests = tests.filter(|it| sets.contains(&it.1));
    Ok(tests.map(|it| it.0.to_owned()).collect())
}

fn parse(line: &str) -> Option<(&str, Set)> {
    let (name, mark) = line.strip_prefix("test ")?.split_once(" ... ignored")?;
    let name = name.trim_end_matches(" - should panic").trim_end();
    let set = match mark {
        "" if !COVERED_BY_SEQUENCES.iter().any(|it| name.starts_with(it)) => Set::Short,
        ", soak" => Set::Soak,
        ", release" => Set::Release,
        _ => Set::Slow,
    };
    Some((name, set))
}

#[cfg(test)]
mod tests {
    use std::env;

    use super::*;

    #[test]
    fn each_mark_selects_its_set() {
        for (rest, set) in [
            (" ... ignored", Set::Short),
            (" - should panic ... ignored", Set::Short),
            (" ... ignored, slow", Set::Slow),
            (" ... ignored, needs jq", Set::Slow),
            (" ... ignored, soak", Set::Soak),
            (" ... ignored, release", Set::Release),
        ] {
            assert_eq!(parse(&format!("test a::b{rest}")), Some(("a::b", set)));
        }
        let covered = parse("test etcd::client_lease::a ... ignored");
        assert_eq!(covered.map(|it| it.1), Some(Set::Slow));
        assert_eq!(parse("test result: ok. 0 passed; 6 ignored"), None);
    }

    #[test]
    fn libtest_prints_the_marks() {
        let this = Program::at(env::current_exe().unwrap());
        let of = |filter: &str, set| tests(&this, &[filter.into()], &[set]).unwrap();
        assert_eq!(of("neighbours::", Set::Release).len(), 3);
        assert!(of("neighbours::", Set::Slow).is_empty());
        let name = "test::marks::tests::libtest_prints_the_marks";
        assert_eq!(of(name, Set::Short), [name]);
    }
}
