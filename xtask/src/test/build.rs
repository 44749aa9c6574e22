//! Builds all that is tested, in one go, and says which programs came of it.

use std::{
    env::consts::OS,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::scope::Scope;
use crate::workspace::{cargo, shown};

/// What cargo built.
#[derive(Debug, Default)]
pub(super) struct Built {
    pub(super) tests: Vec<Program>,
    /// Those of the library: documents that run.
    pub(super) examples: Vec<Program>,
}

/// A program that cargo built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Program {
    /// As cargo's options name it: `--package leasehold-cli --test cli`.
    pub(super) name: String,
    path: PathBuf,
    /// Its package's, where cargo would run it.
    folder: PathBuf,
}

impl Program {
    /// Runs it with all signals as they are by default: `nohup`, and shells for what they put into
    /// the background, have some ignored, and tests send them.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new("env");
        // Only GNU's `env` can. Elsewhere, run the tests in the foreground.
        command.args((OS == "linux").then_some("--default-signal"));
        // Virtual time has no deadline to miss, so the tests in real time get the cores first.
        command.args(self.name.ends_with("--test simulation").then_some("nice"));
        command.arg(&self.path);
        command.current_dir(&self.folder);
        command
    }

    #[cfg(test)]
    pub(super) fn at(path: PathBuf) -> Self {
        Self {
            name: String::new(),
            path,
            folder: ".".into(),
        }
    }
}

/// Builds the tests of `scope`, and the programs and examples that tests need.
pub(super) fn all(scope: &Scope) -> Result<Built> {
    let (mut built, targets) = (Built::default(), scope.targets());
    if scope.is_whole() || !targets.is_empty() {
        built = build(&[vec!["--workspace", "--all-features"], targets].concat())?;
    }
    if scope.needs_optimised_simulation() {
        let simulation = [
            "--profile=simulation",
            "--package=leasehold-tests",
            "--test=simulation",
        ];
        built.tests.extend(build(&simulation)?.tests);
    }
    Ok(built)
}

fn build(options: &[&str]) -> Result<Built> {
    let mut command = cargo();
    command.args(["test", "--no-run"]).args(options);
    command.arg("--message-format=json-render-diagnostics");
    println!("$ {}", shown(&command));
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    let messages = child.stdout.take().context("cargo's output is piped")?;
    let mut built = Built::default();
    for line in BufReader::new(messages).lines() {
        built.add(&serde_json::from_str(&line?)?);
    }
    ensure!(child.wait()?.success(), "the build failed");
    Ok(built)
}

impl Built {
    /// Takes in one of cargo's messages.
    fn add(&mut self, message: &Value) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (Some(path), Some(folder)) = (
            message["executable"].as_str(),
            message["manifest_path"].as_str().map(Path::new),
        ) else {
            return;
        };
        let folder = folder.parent().unwrap_or(folder);
        let package = text(&message["package_id"]);
        let package = package_name(&package);
        let (kind, name) = (
            text(&message["target"]["kind"][0]),
            text(&message["target"]["name"]),
        );
        let chosen = if kind == "lib" {
            "--lib".to_owned()
        } else {
            format!("--{kind} {name}")
        };
        let program = Program {
            name: format!("--package {package} {chosen}"),
            path: path.into(),
            folder: folder.into(),
        };
        if message["profile"]["test"] == true {
            self.tests.push(program);
        } else if kind == "example" && package == "leasehold" {
            self.examples.push(program);
        }
    }
}

/// The name in `path+file:///home/x/crates/leasehold-cli#0.1.0`, or after the `#` where the folder
/// has another: `path+file:///home/x/tests#leasehold-tests@0.1.0`.
fn package_name(id: &str) -> &str {
    let (path, version) = id.rsplit_once('#').unwrap_or((id, ""));
    match version.split_once('@') {
        Some((name, _)) => name,
        None => path.rsplit('/').next().unwrap_or(path),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn message(id: &str, kind: &str, test: bool, executable: Option<&str>) -> Value {
        json!({
            "reason": "compiler-artifact", "package_id": id, "manifest_path": "/home/x/Cargo.toml",
            "target": { "kind": [kind], "name": "it" }, "profile": { "test": test },
            "executable": executable,
        })
    }

    #[test]
    fn tests_and_examples_are_told_from_what_else_is_built() {
        let mut built = Built::default();
        built.add(&message(
            "path+file:///x/leasehold#0.1.0",
            "lib",
            true,
            Some("/t/a"),
        ));
        built.add(&message(
            "path+file:///x/t#tests@0.1.0",
            "test",
            true,
            Some("/t/b"),
        ));
        built.add(&message(
            "path+file:///x/leasehold#0.1.0",
            "example",
            false,
            Some("/t/c"),
        ));
        built.add(&message(
            "path+file:///x/leasehold#0.1.0",
            "lib",
            false,
            None,
        ));
        built.add(&message(
            "path+file:///x/leasehold#0.1.0",
            "bin",
            false,
            Some("/t/d"),
        ));
        built.add(&json!({ "reason": "build-finished", "success": true }));
        let names = |programs: &[Program]| -> Vec<String> {
            programs
                .iter()
                .map(|program| program.name.clone())
                .collect()
        };
        assert_eq!(
            names(&built.tests),
            ["--package leasehold --lib", "--package tests --test it"]
        );
        assert_eq!(names(&built.examples), ["--package leasehold --example it"]);
        assert_eq!(built.tests[0].folder, Path::new("/home/x"));
    }
}
