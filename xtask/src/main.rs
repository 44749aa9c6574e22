//! What a shell script would do, in Rust: `cargo xtask <command>`.
//!
//! | command | what it does |
//! |---|---|
//! | `test` | servers, build, `tidy`, the short tier |
//! | `test --slow\|--soak\|--release\|--deep [--resume] [--part PART...]` | a set of the deep tier, or all three; `--list` names their parts |
//! | `test --quick` | the tests that need no server and answer within a minute or two |
//! | `test [--slow\|--deep] NAME...` | the tests of a store, or of `cli`, `python`, `node` or `java` |
//! | `test --posix [NAME...]` | the CLI, file store and package tests on the portable code that macOS uses |
//! | `lint` | rustfmt, clippy, `bindings lint` (ruff, mypy, Biome and tsc) and `java lint` |
//! | `ci [--checks-only]` | `lint` and the tests, which the option skips; then each feature alone, rustdoc and packaging |
//! | `tidy [--fix]` | refuses what breaks a rule that a machine can check |
//! | `model [--deep]` | checks the quorum exhaustively: minutes, or hours with `--deep` |
//! | `breaks [TEXT\|--since REV]` | breaks the rules in `tests/breaks.txt`, one by one: does a test notice? |
//! | `fuzz [MINUTES]` | feeds all that is parsed with what a fuzzer makes up |
//! | `simulate [--minutes N] [--store NAME] [--seed N]` | plays simulated schedules |
//! | `servers [install\|list]` | fetches, or lists, the servers that tests start |
//! | `bench [ROUNDS] [PART...]` | measures against the raw round trip and other libraries |
//! | `bindings [--deep\|--optimized]` | builds the Python and Node.js packages in place; `--deep` also installs the recipes' frameworks |
//! | `bindings pack CLI` | packs what was built, with that CLI binary, and tests installation |
//! | `java [install\|lint]` | builds the Java package in place, installs it for Maven, or checks it |
//! | `dist [cli] [python] [node] [java]` | the packages of this machine, in `target/packages` |
//! | `dist --target TARGET [--test]` | the same for a given platform: see `RELEASING.md` |
//! | `release` | assembles a release in `target/assets`, from `target/packages` |
//! | `release --check\|--upload TAG` | checks the settings, or also drafts a GitHub release with those files |
//! | `notices` | rewrites `THIRD-PARTY-NOTICES.txt` |
//! | `gen [--check]` | rewrites, or checks, what documents say about the code |
//!
//! # Where tests find servers
//!
//! `servers install` leaves programs in the folder `bin` below `LEASEHOLD_SERVERS`, which
//! `.cargo/config.toml` sets to `target/servers` of the workspace for everything cargo starts.
//! Tests look for a program there first and then on the search path. A program of another version
//! than the usual one has the version in its name: `redis-server-6.2`.

#![allow(clippy::print_stdout, clippy::print_stderr)] // talking to people is this program's work
#![allow(clippy::disallowed_methods)] // it says how long tests took

use std::process::ExitCode;

mod bench;
mod bindings;
mod breaks;
mod ci;
mod dist;
mod fuzz;
mod generate;
mod java;
mod licences;
mod lint;
mod model;
#[cfg(test)]
mod neighbours;
mod origin;
mod released;
mod servers;
mod test;
mod test_index;
mod tidy;
mod tree;
mod workspace;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match arguments[..] {
        ["test", ref rest @ ..] => test::run(rest),
        ["lint"] => lint::run(),
        ["ci"] => ci::run(true),
        ["ci", "--checks-only"] => ci::run(false),
        ["tidy"] => tidy::run(false),
        ["tidy", "--fix"] => tidy::run(true),
        ["model"] => model::run(false),
        ["model", "--deep"] => model::run(true),
        ["breaks"] => breaks::run(""),
        ["breaks", "--since", revision] => breaks::since(revision),
        ["breaks", text] => breaks::run(text),
        ["fuzz"] => fuzz::run("10"),
        ["fuzz", minutes] => fuzz::run(minutes),
        ["simulate", ref rest @ ..] => simulate(rest),
        ["servers"] | ["servers", "install"] => servers::install(false).deny(),
        ["servers", "install", "--deep"] => servers::install(true).deny(),
        ["servers", "list"] => servers::list(),
        ["bindings"] => bindings::prepare(false, false),
        ["bindings", "--deep"] => bindings::prepare(false, true),
        ["bindings", "--optimized"] => bindings::prepare(true, false),
        ["bindings", "lint"] => bindings::lint(),
        ["bindings", "pack", cli] => bindings::pack_debug(cli.as_ref()),
        ["java"] => java::prepare(),
        ["java", "install"] => java::install(),
        ["java", "lint"] => java::lint(),
        ["dist", ref rest @ ..] => dist::run(rest),
        ["notices"] => licences::write_notices(false),
        ["release", "--check", tag] => dist::check_release(tag),
        ["release", "--upload", tag] => dist::upload(tag),
        ["release"] => dist::assemble(),
        ["bench", ref rest @ ..] => bench::run(rest),
        ["gen"] => generate::run(false),
        ["gen", "--check"] => generate::run(true),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Simulated schedules, until one fails or the time is up.
fn simulate(arguments: &[&str]) -> anyhow::Result<()> {
    let command = [
        "run",
        "--profile=simulation",
        "--quiet",
        "--package",
        "leasehold-tests",
        "--bin",
        "simulate",
        "--",
    ];
    workspace::run(workspace::cargo().args(command).args(arguments))
}

const USAGE: &str = "\
usage: cargo xtask test [--slow|--deep] [--posix] [--skip=TEXT] [STORE|cli|python|node|java]...
       cargo xtask test --slow|--soak|--release|--deep [--list] [--resume] [--part PART...]
       cargo xtask test --quick
       cargo xtask lint
       cargo xtask ci [--checks-only]
       cargo xtask tidy [--fix]
       cargo xtask model [--deep]
       cargo xtask breaks [TEXT|--since REV]
       cargo xtask fuzz [MINUTES]
       cargo xtask simulate [--minutes N] [--store NAME] [--seed N]
       cargo xtask servers [install [--deep]|list]
       cargo xtask bench [ROUNDS] [PART...]
       cargo xtask bindings [--deep|--optimized|lint|pack CLI]
       cargo xtask java [install|lint]
       cargo xtask dist [cli] [python] [node] [java]
       cargo xtask dist --target TARGET... [--url URL] [--test]
       cargo xtask release [--check|--upload TAG]
       cargo xtask notices
       cargo xtask gen [--check]";
