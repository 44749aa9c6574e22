//! Runs parts of the deep tier, and records those that pass.

use std::{fmt, fs, time::Instant};

use anyhow::{Result, bail, ensure};

use super::{
    inputs,
    marks::Set,
    parts::{Content, PARTS, Part},
    run_scope,
};
use crate::{servers, workspace::root};

/// The options that select parts, and not a store or package.
pub(super) const OPTIONS: [&str; 5] = ["--list", "--part", "--resume", "--soak", "--release"];

const SETS: [(&str, &[Set]); 4] = [
    ("--slow", &[Set::Slow]),
    ("--soak", &[Set::Soak]),
    ("--release", &[Set::Release]),
    ("--deep", &[Set::Slow, Set::Soak, Set::Release]),
];

/// Runs the parts that `arguments` select. A part that fails does not stop the others.
pub(super) fn run(arguments: &[&str]) -> Result<()> {
    let parts = select(arguments)?;
    if arguments.contains(&"--list") {
        parts.iter().for_each(|it| println!("{}", it.name));
        return Ok(());
    }
    let start = Instant::now();
    let resumes = arguments.contains(&"--resume");
    let outcomes = parts.iter().map(|it| run_and_record(it, resumes));
    let outcomes = outcomes.collect::<Result<Vec<_>>>()?;

    println!();
    outcomes.iter().for_each(|it| println!("{it}"));
    println!("{:>4} s  altogether", start.elapsed().as_secs());
    let failed = outcomes.iter().filter(|it| it.verdict == FAILED);
    let failed = Vec::from_iter(failed.map(|it| it.part));
    ensure!(failed.is_empty(), "failed parts: {}", failed.join(" "));
    Ok(())
}

const FAILED: &str = "FAILED";

struct Outcome {
    part: &'static str,
    verdict: &'static str,
    seconds: u64,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:>4} s  part {}: {}",
            self.seconds, self.part, self.verdict
        )
    }
}

/// If the run `resumes`, a part that has passed with the same inputs is skipped.
fn run_and_record(part: &Part, resumes: bool) -> Result<Outcome> {
    let begun = Instant::now();
    let records = root().join("target/deep");
    fs::create_dir_all(&records)?;
    let (record, inputs) = (records.join(part.name), inputs::digest(part)?);
    let has_passed = fs::read_to_string(&record).is_ok_and(|it| it == inputs);
    let verdict = if has_passed && resumes {
        "passed earlier"
    } else {
        println!("part {}", part.name);
        fs::write(&record, "")?;
        match run_part(part) {
            Err(error) => {
                eprintln!("error: {error:#}");
                FAILED
            }
            Ok(false) => "passed without some servers, not recorded",
            Ok(true) if inputs::digest(part)? != inputs => "passed, but its inputs have changed",
            Ok(true) => {
                fs::write(&record, inputs)?;
                "passed"
            }
        }
    };
    let outcome = Outcome {
        part: part.name,
        verdict,
        seconds: begun.elapsed().as_secs(),
    };
    println!("{outcome}");
    Ok(outcome)
}

fn select(arguments: &[&str]) -> Result<Vec<&'static Part>> {
    let sets = SETS.iter().filter(|it| arguments.contains(&it.0));
    let sets = Vec::from_iter(sets.flat_map(|it| it.1));
    let mut names = arguments.to_vec();
    names.retain(|it| !OPTIONS.contains(it) && SETS.iter().all(|set| set.0 != *it));
    ensure!(
        !sets.is_empty() && arguments.contains(&"--part") != names.is_empty(),
        "usage: cargo xtask test --slow|--soak|--release|--deep [--list] [--resume] [--part PART...]"
    );
    let mut parts = Vec::from_iter(PARTS);
    parts.retain(|it| sets.contains(&&it.set));
    let is_known = |name: &str| parts.iter().any(|it| it.name == name);
    if let Some(name) = names.iter().find(|it| !is_known(it)) {
        bail!("this set has no part `{name}`; `--list` names its parts");
    }
    parts.retain(|it| names.is_empty() || names.contains(&it.name));
    Ok(parts)
}

/// Whether it had all its servers.
fn run_part(part: &Part) -> Result<bool> {
    match (&part.content, part.scope()) {
        (Content::Task(task), _) => task().map(|()| servers::install(true).is_empty()),
        (_, scope) => run_scope(&scope.unwrap_or_default()).map(|it| it.without_server == 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(arguments: &str) -> Result<Vec<&'static str>> {
        let parts = select(&Vec::from_iter(arguments.split(' ')))?;
        Ok(parts.iter().map(|it| it.name).collect())
    }

    #[test]
    fn parts_are_selected_by_set_and_name_and_keep_their_order() {
        let sets = ["--slow", "--soak", "--release"].map(|it| names(it).unwrap());
        assert_eq!(names("--deep --resume").unwrap(), sets.concat());
        assert_eq!(
            names("--release --slow").unwrap(),
            [&*sets[0], &sets[2]].concat()
        );
        assert_eq!(
            names("--deep --part posix rest").unwrap(),
            ["rest", "posix"]
        );
        for wrong in [
            "--resume",
            "--deep --part",
            "--deep --part x",
            "--deep --resume cli",
            "--slow --part posix",
        ] {
            assert!(names(wrong).is_err(), "{wrong}");
        }
    }
}
