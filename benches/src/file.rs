//! The file store against what it is made of: SQLite's transactions, and `flock` for the command.

use std::{
    env,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use leasehold::Client;
use rusqlite::Connection;

use crate::{
    SPAN, cycles,
    figures::{LEASEHOLD, Metric, Run, Spread, Table},
    report::Report,
};

const TABLES: &str = "
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS locks (name TEXT PRIMARY KEY, owner TEXT, token INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS meta (only_row INTEGER PRIMARY KEY, last INTEGER);
INSERT OR IGNORE INTO meta VALUES (1, 0);";

/// What acquiring and releasing write at the least.
const ACQUIRE: [&str; 4] = [
    "BEGIN IMMEDIATE",
    "UPDATE meta SET last = last + 1",
    "INSERT INTO locks SELECT 'bench', '0123456789abcdef', last FROM meta",
    "COMMIT",
];
const RELEASE: [&str; 3] = [
    "BEGIN IMMEDIATE",
    "DELETE FROM locks WHERE name = 'bench' AND owner = '0123456789abcdef'",
    "COMMIT",
];

pub(crate) fn url(home: &Path) -> String {
    format!("file:{}", home.join("locks.db").display())
}

pub(crate) async fn latency(report: &mut Report) -> Result<()> {
    let home = tempfile::tempdir()?;
    let client = Client::connect(&url(home.path())).await?;
    let mut table = cycles::table("File", 1);
    for _ in 0..report.rounds {
        table.add("two SQLite transactions", bare(home.path())?);
        table.add(LEASEHOLD, cycles::uncontended(&client, 1).await?);
    }
    report.headline(table);
    Ok(())
}

fn bare(home: &Path) -> Result<Run> {
    let database = Connection::open(home.join("bare.db"))?;
    database.execute_batch(TABLES)?;
    cycles::blocking(|| {
        for statement in ACQUIRE.iter().chain(&RELEASE) {
            database.prepare_cached(statement)?.execute([])?;
        }
        Ok(())
    })
}

/// The CLI, which is built beside this program.
pub(crate) fn cli() -> Result<PathBuf> {
    let program = env::current_exe()?.with_file_name("leasehold");
    ensure!(
        program.exists(),
        "the CLI is not built: use `cargo xtask bench`"
    );
    Ok(program)
}

/// A short command under a lock of its own, from its start to its end.
pub(crate) fn command(report: &mut Report) -> Result<()> {
    let program = cli()?;
    let home = tempfile::tempdir()?;
    let run = |command: &mut Command| {
        cycles::blocking(|| {
            let status = command.stderr(Stdio::null()).status()?;
            ensure!(status.success(), "{command:?}: {status}");
            Ok(())
        })
    };
    let (mut flock, mut ours) = (Command::new("flock"), Command::new(program));
    flock.arg(home.path().join("f")).arg("true");
    ours.args(["run", "--url", &url(home.path()), "x", "--", "true"]);
    let mut table = Table::new("CLI, `run x -- true` on a file", Metric::P50);
    for _ in 0..report.rounds {
        table.add("`flock f true`", run(&mut flock)?);
        table.add(LEASEHOLD, run(&mut ours)?);
    }
    report.headline(table);
    Ok(())
}

pub(crate) fn fairness(report: &mut Report) -> Result<()> {
    let home = tempfile::tempdir()?;
    let shares = (0..report.rounds).map(|_| crowd(home.path()));
    let share = Spread::of(shares.collect::<Result<Vec<_>>>()?).context("no round")?;
    report.detail(format!(
        "File, 8 processes, one lock: the slowest gets {share} of the grants of the fastest."
    ));
    Ok(())
}

/// How many locks the slowest of eight processes got for each one of the fastest.
fn crowd(home: &Path) -> Result<f64> {
    let start = || {
        Command::new(env::current_exe()?)
            .arg(CONTENDER)
            .arg(home)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
    };
    let mut crowd = (0..8).map(|_| start()).collect::<Result<Vec<_>, _>>()?;
    // All at once, when all are there.
    let mut lines = Vec::new();
    for process in &mut crowd {
        let stdout = process.stdout.take().context("piped")?;
        let mut stdout = BufReader::new(stdout).lines();
        stdout.next().context("a contender ended")??;
        lines.push(stdout);
    }
    for process in &mut crowd {
        writeln!(process.stdin.as_mut().context("piped")?)?;
    }
    let mut cycles = Vec::new();
    for (process, mut lines) in crowd.iter_mut().zip(lines) {
        let line = lines.next().context("a contender ended")??;
        cycles.push(line.parse::<f64>()?);
        process.wait()?;
    }
    cycles.sort_by(f64::total_cmp);
    Ok(cycles[0] / cycles[cycles.len() - 1])
}

/// The first argument of a process of the crowd.
pub(crate) const CONTENDER: &str = "file-contender";

/// One of the crowd: says that it is there, waits for a line, and says how many locks it got.
pub(crate) async fn contend(home: &Path) -> Result<()> {
    let lock = Client::connect(&url(home)).await?.lock("bench");
    println!();
    std::io::stdin().read_line(&mut String::new())?;
    let (began, mut grants) = (Instant::now(), 0);
    while began.elapsed() < 2 * SPAN {
        lock.acquire().await?.release().await?;
        grants += 1;
    }
    println!("{grants}");
    Ok(())
}
