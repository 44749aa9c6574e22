//! The [worker](super::worker) for the CLI, which starts a command for each call.

use std::{fs, io, process::Command};

use anyhow::{Result, bail, ensure};
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike,
};

use super::{NAME, OTHERS, PERMITS};
use crate::file;

/// The first argument that makes this program run [`work`].
pub(crate) const WORKER: &str = "--width-cli";

/// The exit status of `run` for a lock that is taken.
const BUSY: i32 = 124;

pub(crate) fn work(url: &str, call: &str, size: usize) -> Result<()> {
    let (program, folder) = (file::cli()?, tempfile::tempdir()?);
    let line = |it| format!("{} 3 * * * echo {OTHERS}{it}\n", it % 60);
    let named = |it| format!("# leasehold: {OTHERS}{it}\n{}", line(it));
    for (file, lines) in [
        ("plain", String::from_iter((0..size).map(line))),
        ("named", String::from_iter((0..size).map(named))),
    ] {
        fs::write(
            folder.path().join(file),
            format!("CRON_TZ=UTC\nHOME=/\n{lines}"),
        )?;
    }
    let run = |line: &str, statuses: &[i32]| {
        let mut command = Command::new(&program);
        command.env("LEASEHOLD_URL", url).current_dir(&folder);
        let output = command.args(line.split_whitespace()).output()?;
        let (status, complaint) = (output.status, String::from_utf8_lossy(&output.stderr));
        let is_expected = status.code().is_some_and(|it| statuses.contains(&it));
        ensure!(is_expected, "{line}: {status}: {complaint}");
        Ok(String::from_utf8(output.stdout)?)
    };
    for line in io::stdin().lines() {
        line?;
        let seen = make(run, call, size)?;
        let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
        let micros = (usage.user_time() + usage.system_time()).num_microseconds();
        println!("{seen} {micros} {}", usage.max_rss());
    }
    Ok(())
}

/// Makes a `call`, and returns how many things it took or saw. `run` returns what a command line
/// prints, if it exits with one of the given statuses.
fn make(run: impl Fn(&str, &[i32]) -> Result<String>, call: &str, size: usize) -> Result<usize> {
    let printed = |line: &str| run(line, &[0]);
    let once = |line: &str| printed(line).map(|_| 1);
    let count = |line: &str| Ok(printed(line)?.matches(OTHERS).count());
    let locked = |options: &str| once(&format!("run {NAME} {options} -- true"));
    match call {
        "mutex" => locked(""),
        "read" => locked("--shared"),
        "permit" => locked(&format!("--permits {PERMITS}")),
        "try" => run(&format!("run {NAME} --no-wait -- true"), &[BUSY]).map(|_| 1),
        "pair" => locked("--also own/1"),
        "multi" => {
            let others = (1..size).map(|it| format!("--also own/{it}"));
            locked(&Vec::from_iter(others).join(" ")).map(|_| size)
        }
        "elect" => once(&format!("elect {NAME} --value here -- true")),
        "hand-over" => {
            let lease = printed(&format!("acquire {NAME} --ttl 30s"))?;
            once(&format!("release {}", printed(&format!("renew {lease}"))?))
        }
        "inspect" => {
            let status = run(&format!("status {NAME} --json"), &[0, 1])?;
            let status: serde_json::Value = serde_json::from_str(&status)?;
            let listed = |key: &str| status[key].as_array().map_or(0, Vec::len);
            let unlisted = usize::try_from(status["more_waiters"].as_u64().unwrap_or(0))?;
            Ok(1 + listed("holders") + listed("waiters") + unlisted)
        }
        "list" => count(&format!("list {OTHERS}")),
        "job" => locked("--once-per 24h --now"),
        "health" => once(&format!("jobs --check {OTHERS}0")),
        "jobs" => count("jobs"),
        "crontab-check" => count("crontab check named"),
        "crontab-import" => count("crontab import plain --namespace app"),
        _ => bail!("unknown call {call:?}"),
    }
}
