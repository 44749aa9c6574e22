//! Counts the work of one acquire and release on Redis. Counts vary far less than times do.
//!
//! The client is a process of its own, which runs [`work`]. It runs three times, because each tool
//! distorts the other counts: valgrind turns every reading of the clock into a system call, and
//! strace puts a thread to sleep at each system call.

use std::{env, fs, path::Path, process::Command, time::Duration};

use anyhow::{Context, Result};
use leasehold::Client;
use leasehold_testkit::servers::RedisServer;
use redis::aio::MultiplexedConnection;
use rslock::LockManager;

use crate::{
    cycles::{self, MANY_TASKS, Subject, TASKS},
    figures::{LEASEHOLD, numbers_from, rounded},
    redis::RSLOCK,
    report::Report,
};

/// The first argument that makes this program run [`work`].
pub(crate) const WORKER: &str = "--counted";

const HEADER: &str = "| Subject | Tasks | Client's instructions | Server's instructions \
    | Allocations | System calls | Thread wake-ups |\n|---|--:|--:|--:|--:|--:|--:|";

/// Persistence is off, and the periodic work is rare, because neither is the cost of a lock.
const SETTINGS: [&str; 4] = ["--appendonly", "no", "--hz", "1"];

/// Callgrind slows both sides down, and a timeout would add retries to the counts.
const PATIENCE: Duration = Duration::from_secs(60);

const ALLOCATORS: [&str; 4] = ["malloc", "calloc", "realloc", "posix_memalign"];

pub(crate) fn measure(report: &mut Report) -> Result<()> {
    for (tasks, times) in [(1, 500), (TASKS, 50), (MANY_TASKS, 20)] {
        // rslock acquires with a plain command, so only its release is a script.
        for (subject, scripts) in [(RSLOCK, 1), (LEASEHOLD, 2)] {
            let load = Load {
                subject,
                scripts,
                tasks,
                times,
            };
            let cells = [
                load.under_callgrind()?,
                load.under_strace()?,
                load.natively()?,
            ];
            let row = format!("| {subject} | {tasks} | {} |", cells.join(" | "));
            report.row("counts", HEADER, &row);
        }
    }
    Ok(())
}

/// Each of the `tasks` acquires and releases a name of its own so many `times`.
struct Load {
    subject: &'static str,
    /// The script calls of one cycle, without batching.
    scripts: usize,
    tasks: usize,
    times: usize,
}

impl Load {
    /// The cells for instructions and allocations.
    fn under_callgrind(&self) -> Result<String> {
        let folder = tempfile::tempdir()?;
        let [client_file, server_file] = ["client", "server"].map(|it| folder.path().join(it));
        let server = RedisServer::start_under(&callgrind(&server_file, "echoCommand"), &SETTINGS);
        let launcher = callgrind(&client_file, "getppid");
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]).arg(env::current_exe()?);
        let (_, batch) = self.run(command, &server)?;
        let (client, server) = (Profile::read(&client_file)?, Profile::read(&server_file)?);
        let cells = [
            format!("{:.0}", self.per_cycle(client.instructions)),
            format!("{:.0}", self.per_cycle(server.instructions)),
            rounded(self.per_cycle(client.allocations)),
        ];
        Ok(cells.map(|it| cell(&it, batch)).join(" | "))
    }

    /// The cell for system calls.
    fn under_strace(&self) -> Result<String> {
        let trace = tempfile::NamedTempFile::new()?;
        let mut command = Command::new("strace");
        command.args(["-f", "-o"]).arg(trace.path());
        command.arg(env::current_exe()?);
        let (_, batch) = self.run(command, &RedisServer::start_with(&SETTINGS))?;
        let calls = system_calls(&fs::read_to_string(&trace)?)?;
        Ok(cell(&rounded(self.per_cycle(calls)), batch))
    }

    /// The cell for wake-ups.
    fn natively(&self) -> Result<String> {
        let server = RedisServer::start_with(&SETTINGS);
        let (wake_ups, batch) = self.run(Command::new(env::current_exe()?), &server)?;
        Ok(cell(&rounded(self.per_cycle(wake_ups)), batch))
    }

    /// Returns the client's wake-ups, and the mean number of locks in a script call.
    fn run(&self, mut program: Command, server: &RedisServer) -> Result<(u64, f64)> {
        program.args([WORKER, self.subject, &server.url()]);
        program.args([self.tasks, self.times].map(|it| it.to_string()));
        let printed = numbers_from(&mut program)?;
        let wake_ups = *printed.first().context("the client printed nothing")?;
        let statistics = server.cli(&["INFO", "commandstats"]);
        let (_, calls) = statistics
            .split_once("cmdstat_evalsha:calls=")
            .context("the client called no script")?;
        let calls = calls.split(',').next().unwrap_or_default().parse()?;
        Ok((wake_ups, self.scripts as f64 / self.per_cycle(calls)))
    }

    fn per_cycle(&self, count: u64) -> f64 {
        count as f64 / (self.tasks * self.times) as f64
    }
}

fn cell(count: &str, batch: f64) -> String {
    format!("{count} ({})", rounded(batch))
}

/// Counts the system calls between the two markers in strace's output.
fn system_calls(trace: &str) -> Result<u64> {
    let marked = trace.split(" getppid(").nth(1).context("no marker")?;
    // A call that another thread interrupts has a second line. The first and the last line of the
    // text are parts of the markers' lines.
    let is_call = |line: &&str| line.contains('(') && !line.contains(" resumed>");
    Ok(marked.lines().skip(1).filter(is_call).count() as u64)
}

/// The command that profiles a program. Each call of the function `marker` ends one part of the
/// profile, and part N is written to `file.N`.
fn callgrind(file: &Path, marker: &str) -> Vec<String> {
    let fixed = "valgrind --quiet --tool=callgrind --compress-strings=no";
    let mut words: Vec<String> = fixed.split(' ').map(String::from).collect();
    words.push(format!("--callgrind-out-file={}", file.display()));
    words.push(format!("--dump-before={marker}"));
    words
}

/// What a process did between its two markers, in all its threads.
#[derive(Debug, PartialEq, Eq)]
struct Profile {
    instructions: u64,
    allocations: u64,
}

impl Profile {
    fn read(file: &Path) -> Result<Self> {
        let part = fs::read_to_string(file.with_extension("2"));
        Self::parse(&part.context("callgrind missed a marker; use a program that has its symbols")?)
    }

    /// The format is in the chapter "Callgrind Format Specification" of valgrind's manual.
    fn parse(text: &str) -> Result<Self> {
        let total = text.lines().find_map(|it| it.strip_prefix("totals: "));
        let (mut caller, mut callee, mut allocations) = ("", "", 0);
        for line in text.lines() {
            match line.split_once('=') {
                Some(("fn", name)) => caller = name,
                Some(("cfn", name)) => callee = name,
                Some(("calls", calls))
                    if ALLOCATORS.contains(&callee) && !ALLOCATORS.contains(&caller) =>
                {
                    allocations += calls.split(' ').next().unwrap_or_default().parse::<u64>()?;
                }
                _ => {}
            }
        }
        Ok(Self {
            instructions: total.context("the profile has no total")?.parse()?,
            allocations,
        })
    }
}

/// Runs the cycles of one [`Load`], and prints how often its threads were woken meanwhile.
pub(crate) async fn work(subject: &str, url: &str, tasks: usize, times: usize) -> Result<()> {
    if subject == RSLOCK {
        return between_markers(&LockManager::new(vec![url]), url, tasks, times).await;
    }
    let builder = Client::builder().connect_timeout(PATIENCE);
    let client = builder.call_timeout(PATIENCE).connect(url).await?;
    between_markers(&client, url, tasks, times).await
}

async fn between_markers(
    subject: &impl Subject,
    url: &str,
    tasks: usize,
    times: usize,
) -> Result<()> {
    let config = redis::AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let server = redis::Client::open(url)?;
    let mut server = server
        .get_multiplexed_async_connection_with_config(&config)
        .await?;
    // The warm-up connects, loads the scripts and creates the fencing counters.
    cycles::repeat(subject, tasks, times / 5).await?;
    send(&mut server, "CONFIG", "RESETSTAT").await?;
    send(&mut server, "ECHO", "start").await?;
    let before = wake_ups()?;
    mark();
    cycles::repeat(subject, tasks, times).await?;
    mark();
    println!("{}", wake_ups()? - before);
    send(&mut server, "ECHO", "end").await
}

async fn send(server: &mut MultiplexedConnection, command: &str, word: &str) -> Result<()> {
    Ok(redis::cmd(command).arg(word).exec_async(server).await?)
}

/// Calls `getppid`, which nothing else in the client does.
fn mark() {
    std::hint::black_box(std::os::unix::process::parent_id());
}

/// How often this process's threads have gone to sleep, which is how often they were woken.
fn wake_ups() -> Result<u64> {
    let of_thread = |thread: std::io::Result<fs::DirEntry>| {
        let status = fs::read_to_string(thread?.path().join("status"))?;
        let mut lines = status.lines();
        let count = lines.find_map(|it| it.strip_prefix("voluntary_ctxt_switches:"));
        anyhow::Ok(count.context("no switch count")?.trim().parse::<u64>()?)
    };
    fs::read_dir("/proc/self/task")?.map(of_thread).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_counts_each_allocation_once() {
        let text = "events: Ir\n\
            fn=main\ncfn=malloc\ncalls=3 0\n0 90\ncfn=free\ncalls=5 0\n0 50\n\
            cfn=realloc\ncalls=2 0\n0 80\n\
            fn=realloc\ncfn=malloc\ncalls=1 0\n0 30\n\
            totals: 700\n";
        let expected = Profile {
            instructions: 700,
            allocations: 5,
        };
        assert_eq!(Profile::parse(text).unwrap(), expected);
    }

    #[test]
    fn a_trace_counts_each_call_between_the_markers_once() {
        let trace = "7 close(3) = 0\n7 getppid() = 1\n\
            8 epoll_wait(3,  <unfinished ...>\n7 write(4, \"a\", 1) = 1\n\
            8 <... epoll_wait resumed>[], 9, 0) = -1 EINTR (Interrupted system call)\n\
            7 getppid() = 1\n7 close(4) = 0\n";
        assert_eq!(system_calls(trace).unwrap(), 2);
    }
}
