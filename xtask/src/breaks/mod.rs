//! Breaks rules on purpose and looks whether a test notices: the list is `tests/breaks.txt`.
//!
//! They are made in a copy of the last commit below `target/breaks`, never in the tree one works
//! in.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use self::{
    list::{Break, parse},
    outcome::{outcome, outcomes},
};
use crate::{
    test_index::{self, Test},
    tree::{File, Tree},
    workspace::{read, root},
};

pub(crate) mod list;
mod outcome;

/// Stores whose code is run by no test of another one, by a part of their files' paths. Breaks of
/// several are made together: building takes longer than testing.
const ROOMS: [&[&str]; 6] = [
    &["/redis/", "/redlock/", "/quorum/"],
    &["/line", "/etcd/", "/zookeeper"],
    &["/register/", "/postgres/", "/mysql/", "/sql"],
    &["/bucket/"],
    &["/file"],
    &["/object_store", "/s3"],
];

/// Makes all breaks whose rule, file or tests contain `filter`, or one of its parts between `|`, as
/// many at a time as do not meet.
pub(crate) fn run(filter: &str) -> Result<()> {
    let mut left = all()?;
    left.retain(|it| {
        let mut texts = [&it.rule, &it.file].into_iter().chain(&it.tests);
        texts.any(|text| filter.split('|').any(|part| text.contains(part)))
    });
    ensure!(
        !left.is_empty(),
        "nothing in tests/breaks.txt contains {filter:?}"
    );
    apply(left)
}

/// Makes the breaks that are new since `revision`, or whose file or test has changed.
pub(crate) fn since(revision: &str) -> Result<()> {
    let git = |arguments: &[&str]| read(Command::new("git").current_dir(root()).args(arguments));
    let changed = git(&["diff", "--name-only", "--no-renames", revision, "--"])?;
    let earlier = changed.lines().map(|path| File {
        path: path.into(),
        // It is missing if it is new.
        text: git(&["show", &format!("{revision}:{path}")]).unwrap_or_default(),
    });
    let files = earlier.collect();
    apply(affected(&Tree::load()?, &Tree { files })?)
}

/// `earlier` has the former text of each file that has changed.
fn affected(tree: &Tree, earlier: &Tree) -> Result<Vec<Break>> {
    let list = tree.get(list::PATH).context("the list is missing")?;
    let (mut all, old) = (parse(&list.text)?, earlier.get(list::PATH).unwrap_or(list));
    let old = parse(&old.text)?;
    let (tests, deployments) = (test_index::all(tree), test_index::deployments(tree));
    // A test may only call a function of the same name in the test kit.
    let has_changed = |name: &str| {
        let now = |file: &File| tree.get(&file.path).and_then(|it| function(&it.text, name));
        let mut files = earlier.files.iter();
        files.any(|it| now(it).is_some_and(|now| Some(now) != function(&it.text, name)))
    };
    all.retain(|entry| {
        let selected = entry.selected(&tests, &deployments).into_iter();
        !old.contains(entry)
            || earlier.get(&entry.file).is_some()
            || selected.flat_map(|it| it.1).any(|it| has_changed(it.name))
    });
    Ok(all)
}

/// The text of a function, or of a scenario in `on_deployments!`.
fn function<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let start = source.find(&format!("fn {name}("));
    let Some(start) = start else {
        let start = source.find(&format!("\n    {name}: "))?;
        return source[start..].split("\n}").next();
    };
    let line = source[..start].rsplit('\n').next()?;
    let indent = &line[..line.len() - line.trim_start().len()];
    source[start..].split(&format!("\n{indent}}}")).next()
}

fn apply(mut left: Vec<Break>) -> Result<()> {
    println!("{} breaks", left.len());
    let sources = Tree::load()?;
    let tests = test_index::all(&sources);
    for one in &mut left {
        one.program.insert(0, one.packages(&tests));
    }
    // Each change of the program or of the broken crate costs a larger rebuild.
    left.sort_by_cached_key(|it| (it.program.clone(), it.file.clone()));
    let tree = root().join("target/breaks/tree");
    check_out(&tree)?;
    // Tests that fail anyway notice nothing. All run now, so that the intact code is built once.
    let mut selections = BTreeSet::new();
    let mut distinct = left.clone();
    distinct.retain(|it| selections.insert((it.program.clone(), it.tests.clone())));
    let mut unproven = 0;
    for (one, outcome) in distinct.iter().zip(outcomes(&tree, &distinct)) {
        let reason = match outcome {
            Ok(true) => continue,
            Ok(false) => "its tests fail already".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        for it in left.extract_if(.., |it| it.program == one.program && it.tests == one.tests) {
            println!("NOT TRIED {}: {reason}", it.rule);
            unproven += 1;
        }
    }
    while !left.is_empty() {
        let round = take_round(&mut left);
        for one in &round {
            make(&tree, one)?;
        }
        // One at a time, or a test that fails under load would count as having noticed.
        for one in &round {
            let outcome = outcome(&tree, one);
            match &outcome {
                Ok(false) => println!("noticed   {}", one.rule),
                Ok(true) => println!("UNNOTICED {}", one.rule),
                Err(error) => println!("NOT TRIED {}: {error:#}", one.rule),
            }
            unproven += usize::from(!matches!(outcome, Ok(false)));
        }
        check_out(&tree)?;
    }
    ensure!(unproven == 0, "{unproven} breaks were not noticed");
    Ok(())
}

/// The whole list.
fn all() -> Result<Vec<Break>> {
    parse(&fs::read_to_string(root().join(list::PATH))?)
}

/// The first of `left`, and those that can be made with it: in other rooms, and seen by tests of
/// the same program.
fn take_round(left: &mut Vec<Break>) -> Vec<Break> {
    let first = left.remove(0);
    let mut rooms = vec![first.room()];
    let program = first.program.clone();
    let mut round = vec![first];
    if rooms != [None] {
        round.extend(left.extract_if(.., |it| {
            let fits = it.room().is_some() && !rooms.contains(&it.room());
            let fits = fits && it.program == program;
            if fits {
                rooms.push(it.room());
            }
            fits
        }));
    }
    round
}

fn make(tree: &Path, one: &Break) -> Result<()> {
    let path = tree.join(&one.file);
    let text = fs::read_to_string(&path).with_context(|| one.file.clone())?;
    let found = text.matches(&one.before).count();
    ensure!(
        found == 1,
        "{}: {:?} is there {found} times; bring tests/breaks.txt up to date",
        one.file,
        one.before
    );
    Ok(fs::write(&path, text.replacen(&one.before, &one.after, 1))?)
}

impl Break {
    /// The option that selects the packages to build. One crate's unit tests need no other member.
    fn packages(&self, tests: &[Test<'_>]) -> String {
        let selected = self.selected(tests, &[]).into_iter().flat_map(|it| it.1);
        let crates = selected.map(|it| it.file.path.strip_prefix("crates/")?.split('/').next());
        match Vec::from_iter(BTreeSet::from_iter(crates))[..] {
            [Some(name)] if self.program == ["--lib"] => format!("--package={name}"),
            _ => "--workspace".into(),
        }
    }

    /// The store that it is about; none if it is about all.
    fn room(&self) -> Option<usize> {
        let is_in = |room: &&[&str]| room.iter().any(|part| self.file.contains(part));
        ROOMS.iter().position(is_in)
    }
}

/// Resets the tracked files of `tree` to the last commit. What was built there stays.
fn check_out(tree: &Path) -> Result<()> {
    let git = || {
        let mut git = Command::new("git");
        git.current_dir(root());
        git
    };
    if tree.exists() {
        let head = read(git().args(["rev-parse", "HEAD"]))?;
        let there = ["checkout", "--quiet", "--force", head.trim()];
        read(git().arg("-C").arg(tree).args(there)).map(drop)
    } else {
        let add = ["worktree", "add", "--quiet", "--force", "--detach"];
        read(git().args(add).arg(tree).arg("HEAD")).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_entries_and_those_whose_file_or_test_has_changed_are_affected() {
        let entry = |rule: &str, file: &str, test: &str| {
            format!("# {rule}\n{file}\n- a\n+ b\n$ --test stores -- {test}\n\n")
        };
        let old = [
            entry("same", "same.rs", "one"),
            entry("file", "edited.rs", "one"),
            entry("test", "same.rs", "two"),
        ];
        let new = old.concat() + &entry("new", "same.rs", "one");
        let tests = |two: &str| {
            format!(
                "#[test]\nfn one() {{\n    a();\n}}\n\n#[test]\nfn two() {{\n    {two}();\n}}\n"
            )
        };
        let program = "tests/tests/stores/main.rs";
        let tree = Tree::of(&[
            (list::PATH, &new),
            ("edited.rs", "a"),
            (program, &tests("b")),
        ]);
        let (old, tests) = (old.concat(), tests("a"));
        let earlier = Tree::of(&[(list::PATH, &old), ("edited.rs", "a a"), (program, &tests)]);
        let affected = affected(&tree, &earlier).unwrap();
        let rules = Vec::from_iter(affected.iter().map(|it| &*it.rule));
        assert_eq!(rules, ["file", "test", "new"]);
    }

    #[test]
    fn a_unit_test_builds_the_crate_that_declares_it() {
        let tree = Tree::of(&[
            ("crates/core/src/a.rs", "#[test]\nfn inner() {}\n"),
            ("crates/library/src/b.rs", "#[test]\nfn outer() {}\n"),
        ]);
        let packages = |tests: &str| {
            let entry = format!("# rule\ncrates/core/src/a.rs\n- a\n+ b\n$ --lib -- {tests}");
            parse(&entry).unwrap()[0].packages(&test_index::all(&tree))
        };
        assert_eq!(packages("inner"), "--package=core");
        assert_eq!(packages("outer"), "--package=library");
        assert_eq!(packages("inner outer"), "--workspace");
    }
}
