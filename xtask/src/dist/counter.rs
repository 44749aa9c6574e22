//! Has every installed CLI and package append fencing tokens to one file by read-modify-write,
//! under one lock.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    thread,
};

use anyhow::{Context, Result, anyhow, ensure};

use super::{install::Installed, jars, tools};
use crate::workspace::{read, root};

const ROUNDS: usize = 10;

const SHELL: &str = r#"before=$(cat "$0"); echo $before $LEASEHOLD_FENCING_TOKEN > "$0""#;

/// Holds the lock until all wait for it, since emulated programs start slowly. Some stores do not
/// count waiters, hence the time limit.
const GATE: &str = "\
import leasehold, sys, time
locks, end = leasehold.connect(sys.argv[1]), time.monotonic() + 60
with locks.lock('counter'):
    print(flush=True)
    while locks.inspect('counter').waiting < int(sys.argv[2]) and time.monotonic() < end:
        time.sleep(0.05)";

pub(super) fn run(installed: &[Installed], url: &str) -> Result<()> {
    let file = tools::folder("installed").join("counter");
    fs::write(&file, "")?;
    let arguments = [url, &file.to_string_lossy(), &ROUNDS.to_string()];
    // Each command, and how often it runs.
    let mut writers: Vec<(Command, usize)> = Vec::new();
    for it in installed {
        if let Some(path) = it.cli_path() {
            let mut cli = it.runner.cli(&path);
            // The packages ignore these when they are given a URL.
            cli.env_remove("LEASEHOLD_PREFIX")
                .env_remove("LEASEHOLD_TOKEN_BASE");
            cli.args(["--url", url, "run", "counter", "--", "sh", "-c", SHELL])
                .arg(&file);
            writers.push((cli, ROUNDS));
        }
        if let Some(mut python) = it.python() {
            python.args(["-m", "counter"]).args(arguments);
            writers.push((python, 1));
        }
        if let Some(mut node) = it.node() {
            let script = root().join("bindings/node/test/counter.mjs");
            fs::copy(script, it.home.join("counter.mjs"))?;
            node.arg("counter.mjs").args(arguments);
            writers.push((node, 1));
        }
        if let Some(java) = it.runner.java() {
            let mut java = jars::counter(java, it.runner.target.is_windows());
            java.args(arguments);
            writers.push((java, 1));
        }
    }
    let count = writers.len();
    let python = installed.iter().find_map(Installed::python);
    let gate = python.map(|it| gate(it, url, count)).transpose()?;
    let written = write(writers);
    if let Some(gate) = gate {
        let output = gate.wait_with_output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "Python could not hold the lock:\n{errors}"
        );
    }
    // The errors quote command lines, and the URL may have a password.
    written.map_err(|error| anyhow!(format!("{error:#}").replace(url, "URL")))?;
    check(&fs::read_to_string(file)?, count * ROUNDS)?;
    println!(
        "{count} programs made {} updates under one lock, and none was lost",
        count * ROUNDS
    );
    Ok(())
}

/// Returns once the gate holds the lock, or has ended.
fn gate(mut python: Command, url: &str, waiters: usize) -> Result<Child> {
    python
        .args(["-c", GATE, url, &waiters.to_string()])
        .stdin(Stdio::null());
    let mut gate = python
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    BufReader::new(gate.stdout.as_mut().context("no pipe")?).read_line(&mut String::new())?;
    Ok(gate)
}

fn write(writers: Vec<(Command, usize)>) -> Result<()> {
    thread::scope(|scope| {
        let start = |(mut command, runs)| {
            scope.spawn(move || (0..runs).try_for_each(|_| read(&mut command).map(drop)))
        };
        let threads: Vec<_> = writers.into_iter().map(start).collect();
        threads
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a thread panicked"))?)
    })
}

fn check(text: &str, expected: usize) -> Result<()> {
    let tokens = text.split_whitespace().map(str::parse);
    let tokens: Vec<u64> = tokens.collect::<Result<_, _>>()?;
    let count = tokens.len();
    ensure!(
        count == expected,
        "the counter has {count} of {expected} updates"
    );
    ensure!(
        tokens.is_sorted_by(|a, b| a < b),
        "the fencing tokens do not rise: {tokens:?}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_update_or_a_token_out_of_order_fails() {
        assert!(check("1 2\r\n10\n", 3).is_ok());
        for text in ["1 2", "1 3 2", "1 2 2"] {
            assert!(check(text, 3).is_err(), "{text}");
        }
    }
}
