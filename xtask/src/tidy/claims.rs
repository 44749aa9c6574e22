//! A promise that no test provokes is a wish: each row of `tests/README.md` names its tests, and
//! says which of them run only now and then.

use std::collections::BTreeMap;

use super::Finding;
use crate::{test_index, tree::Tree};

const PAGE: &str = "tests/README.md";

/// One row of the page.
struct Claim<'a> {
    line: usize,
    /// The last column.
    proof: &'a str,
    tests: Vec<&'a str>,
}

fn claims(page: &str) -> impl Iterator<Item = Claim<'_>> {
    // Only tables whose last column is "Test" make claims.
    let mut in_table = false;
    let rows = page.lines().enumerate().filter(move |(_, line)| {
        let is_head = line.ends_with("| Test |");
        in_table = is_head || (in_table && line.starts_with('|'));
        in_table && !is_head && !line.starts_with("|-")
    });
    rows.map(|(at, row)| {
        let proof = row.trim_end_matches([' ', '|']).rsplit('|').next();
        let proof = proof.unwrap_or_default();
        Claim {
            line: at + 1,
            proof,
            tests: proof.split('`').skip(1).step_by(2).collect(),
        }
    })
}

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let Some(page) = tree.get(PAGE) else {
        return Vec::new();
    };
    let tests = tests(tree);
    let mut findings = Vec::new();
    for claim in claims(&page.text) {
        let mut find = |what: String, instead| {
            findings.push(Finding::new(PAGE, claim.line, what, instead));
        };
        if claim.tests.is_empty() {
            let instead = "name the test that provokes the fault, or move it to what is not proved";
            find("a claim without a test".into(), instead);
        }
        for name in &claim.tests {
            let is_marked = claim.proof.contains(&format!("`{name}` (deep)"));
            let (what, instead) = match tests.get(name) {
                None => ("there is no test", "name one that exists"),
                Some(is_deep) if *is_deep == is_marked => continue,
                Some(true) => ("only deep runs have", "write (deep) behind it"),
                Some(false) => ("not only deep runs have", "write no (deep) behind it"),
            };
            find(format!("{what} `{name}`"), instead);
        }
    }
    findings
}

/// The names of all tests and of the conformance suite's cases: whether only deep runs have them.
fn tests(tree: &Tree) -> BTreeMap<&str, bool> {
    let tests = test_index::all(tree).into_iter();
    tests.map(|it| (it.name, it.is_deep())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "| Fault | Promise | Test |\n|---|---|---|\n";
    const CODE: &str = "#[tokio::test(start_paused = true)]\nasync fn b05_a_crash() {}\n\
                        fn helper() {}\n";

    #[test]
    fn claims_with_tests_pass() {
        let page =
            format!("{HEAD}| killed | free at once | `b05_a_crash`, `fair` |\n\n| no | claim |");
        let cases = (
            "k/src/conformance/queue.rs",
            "pub async fn fair(backend: &B) {}\n",
        );
        let tree = [(PAGE, &*page), ("tests/f.rs", CODE), cases];
        assert_eq!(check(&Tree::of(&tree)), []);
    }

    #[test]
    fn a_test_of_deep_runs_is_marked_and_no_other() {
        let attribute = ["#[", "ignore = \"slow\"]\nasync fn"].concat();
        let code = CODE.replace("async fn", &attribute);
        let page = |mark| format!("{HEAD}| a | b | `b05_a_crash`{mark} |\n");
        for (mark, code, found) in [(" (deep)", &*code, 0), ("", &code, 1), (" (deep)", CODE, 1)] {
            let tree = Tree::of(&[(PAGE, &page(mark)), ("tests/f.rs", code)]);
            assert_eq!(check(&tree).len(), found, "{mark} {code}");
        }
    }

    #[test]
    fn claims_without_a_test_or_with_one_that_is_none_are_found() {
        let page = format!("{HEAD}| a | b | |\n| a | b | `b05_a_crash`, `helper` |\n");
        let found = check(&Tree::of(&[(PAGE, &page), ("tests/f.rs", CODE)]));
        let lines: Vec<usize> = found.iter().map(|finding| finding.line).collect();
        assert_eq!(lines, [3, 4]);
    }
}
