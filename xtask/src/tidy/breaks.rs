//! Each entry of `tests/breaks.txt` can be applied, and selects tests that will run.

use super::Finding;
use crate::{
    breaks::list::{PATH, parse},
    test_index,
    tree::Tree,
};

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let Some(list) = tree.get(PATH) else {
        return Vec::new();
    };
    let entries = match parse(&list.text) {
        Ok(entries) => entries,
        Err(error) => {
            return vec![Finding::new(
                PATH,
                1,
                error.to_string(),
                "correct the entry",
            )];
        }
    };
    let (tests, deployments) = (test_index::all(tree), test_index::deployments(tree));
    let mut findings = Vec::new();
    for entry in entries {
        let mut find = |what: String, instead| {
            let heading = format!("# {}", entry.rule);
            let line = list.lines().find(|it| it.1 == heading).map_or(1, |it| it.0);
            findings.push(Finding::new(PATH, line, what, instead));
        };
        let text = tree.get(&entry.file).map_or("", |it| &it.text);
        let count = text.matches(&entry.before).count();
        if count != 1 {
            let what = format!("{} has its text {count} times", entry.file);
            find(what, "bring the entry up to date");
        }
        for (filter, selected) in entry.selected(&tests, &deployments) {
            if selected.is_empty() {
                let what = format!("`{filter}` selects no test that runs");
                let instead = "correct the name, or add --include-ignored for a deep test";
                find(what, instead);
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(before: &str, selection: &str) -> usize {
        let deep = ["#[", "ignore = \"slow\"]"].concat();
        let code = format!(
            "#[test]\nfn quick() {{}}\n#[test]\n{deep}\nfn slow() {{}}\n\n\
             on_deployments! {{\n    {deep}\n    mixed: any => run;\n    short: file;\n    \
             except: etcd => \"not redis\";\n}}\n"
        );
        let list = format!("# rule\na.rs\n- {before}\n+ b\n$ {selection}\n");
        let table = "file File [any]\nredis Redis [any]\netcd Etcd [any]\n";
        let tree = Tree::of(&[
            (PATH, &list),
            ("a.rs", "once twice twice"),
            ("crates/leasehold-testkit/src/deployments.rs", table),
            ("tests/tests/stores/part.rs", &code),
        ]);
        check(&tree).len()
    }

    #[test]
    fn each_filter_must_select_a_test_that_runs() {
        for (arguments, count) in [
            ("part::quick", 0),
            ("part::", 0),
            ("quick slow", 1),
            ("other::quick", 1),
            ("renamed", 1),
            ("--ignored slow", 0),
            ("--ignored quick", 1),
            ("--include-ignored quick slow", 0),
            ("mixed::file", 0),
            ("file::mixed", 1),
            ("mixed::redis", 1),
            ("--ignored mixed::redis", 0),
            ("--include-ignored mixed::etcd", 1),
        ] {
            let selection = format!("--test stores -- {arguments}");
            assert_eq!(findings("once", &selection), count, "{arguments}");
        }
        assert_eq!(findings("once", "--test cli -- quick"), 1);
    }

    #[test]
    fn the_text_to_replace_must_be_there_once() {
        for before in ["twice", "never"] {
            assert_eq!(findings(before, "--test stores -- quick"), 1);
        }
    }
}
