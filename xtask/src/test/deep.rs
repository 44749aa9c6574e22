//! Runs parts of the deep tier, and records those that pass.

use std::{fs, time::Instant};

use anyhow::{Result, bail, ensure};

use super::{
    inputs,
    parts::{self, Content, Part, Set},
    run_scope,
};
use crate::workspace::root;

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
    let (mut summary, mut failed, start) = (String::new(), Vec::new(), Instant::now());
    let records = root().join("target/deep");
    fs::create_dir_all(&records)?;
    for part in parts {
        let (name, begun) = (part.name, Instant::now());
        let (record, inputs) = (records.join(name), inputs::digest(part)?);
        let has_passed = fs::read_to_string(&record).is_ok_and(|it| it == inputs);
        let verdict = if has_passed && arguments.contains(&"--resume") {
            "passed earlier"
        } else {
            println!("part {name}");
            fs::write(&record, "")?;
            match run_part(part) {
                Err(error) => {
                    eprintln!("error: {error:#}");
                    failed.push(name);
                    "FAILED"
                }
                Ok(false) => "passed without some servers, not recorded",
                Ok(true) if inputs::digest(part)? != inputs => {
                    "passed, but its inputs have changed"
                }
                Ok(true) => {
                    fs::write(&record, inputs)?;
                    "passed"
                }
            }
        };
        let line = format!("{:>4} s  part {name}: {verdict}", begun.elapsed().as_secs());
        println!("{line}");
        summary = format!("{summary}\n{line}");
    }
    println!("{summary}\n{:>4} s  altogether", start.elapsed().as_secs());
    ensure!(failed.is_empty(), "failed parts: {}", failed.join(" "));
    Ok(())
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
    let mut parts = parts::all();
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
        (Content::Task(task), _) => task().map(|()| crate::servers::install(true).is_empty()),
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
