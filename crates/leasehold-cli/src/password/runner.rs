//! Runs `--password-command` in a helper process.
//!
//! The wrapper cannot run it itself: it blocks signals, reaps every child, and takes orphans for
//! the job's. The helper starts before any job, so it never counts as a part of one, and it adopts
//! the command's orphans.
//!
//! A request is a line with a number, and the same line again cancels it. A reply is a line of JSON:
//! `[number, succeeded, password or error]`.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io::{self, BufRead, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{net::UnixStream as StdUnixStream, process::CommandExt},
    },
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use nix::{
    poll::poll,
    sys::signal::{SigSet, Signal, killpg},
    unistd::{Pid, getppid, setsid},
};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::{UnixStream, unix::OwnedWriteHalf},
    sync::broadcast,
};

use crate::{
    child::{ProcessTree, pid_of, reaper},
    exit::{Exit, Problem},
    os,
    time::CLOCK,
};

/// The longest password, in bytes.
const LONGEST: u64 = 64 * 1024;

/// The first argument that makes this program the helper.
pub(crate) const ARGUMENT: &str = "__password";

/// How long the helper waits at its exit for killed commands, which would otherwise become zombies.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The wrapper's handle to the helper, which ends with the last clone.
#[derive(Clone, Debug)]
pub(crate) struct Runner(Arc<Channel>);

#[derive(Debug)]
struct Channel {
    requests: OwnedWriteHalf,
    /// Closed when the helper has ended.
    replies: broadcast::Receiver<Reply>,
    last_request: AtomicU64,
}

type Reply = (u64, bool, String);

/// A request. Dropping it kills the command, unless that has ended.
struct CancelOnDrop<'a>(&'a OwnedWriteHalf, String);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let _ = self.0.try_write(self.1.as_bytes());
    }
}

impl Runner {
    /// Starts the helper. Needs a runtime.
    ///
    /// # Errors
    ///
    /// The system refuses another process.
    pub(crate) fn start(command: &OsStr) -> Result<Self, Problem> {
        let start = || {
            let (ours, theirs) = StdUnixStream::pair()?;
            reaper::spawn(
                Command::new(os::program()?)
                    .arg0("leasehold")
                    .args([ARGUMENT.as_ref(), command])
                    .stdin(OwnedFd::from(theirs))
                    .stdout(Stdio::null()),
            )?;
            ours.set_nonblocking(true)?;
            let (replies, requests) = UnixStream::from_std(ours)?.into_split();
            let mut lines = BufReader::new(replies).lines();
            let (sender, replies) = broadcast::channel(16);
            tokio::spawn(async move {
                while let Ok(Some(line)) = lines.next_line().await {
                    let _ = serde_json::from_str(&line).map(|reply| sender.send(reply));
                }
            });
            io::Result::Ok(Self(Arc::new(Channel {
                requests,
                replies,
                last_request: AtomicU64::new(0),
            })))
        };
        start().map_err(|error| Problem::usage(format!("cannot start --password-command: {error}")))
    }

    /// Runs the command once. Runs may overlap, so that one that hangs blocks no other.
    ///
    /// # Errors
    ///
    /// It failed or printed no password. The error never contains its output.
    ///
    /// # Cancel safety
    ///
    /// Safe: the command is killed.
    pub(crate) async fn run(self) -> Result<String, String> {
        const GONE: &str = "the process that runs --password-command has ended";
        let (requests, mut replies) = (&self.0.requests, self.0.replies.resubscribe());
        let own = self.0.last_request.fetch_add(1, Ordering::Relaxed);
        let request = format!("{own}\n");
        requests.writable().await.map_err(|_| GONE)?;
        requests.try_write(request.as_bytes()).map_err(|_| GONE)?;
        let _cancel = CancelOnDrop(requests, request);
        while let Ok((number, succeeded, text)) = replies.recv().await {
            if number == own {
                return if succeeded { Ok(text) } else { Err(text) };
            }
        }
        Err(GONE.into())
    }
}

/// The helper: runs `command` for each request, until the wrapper is gone.
pub(crate) fn serve(command: &OsStr) -> Exit {
    answer_requests(command).map_or(Exit::ERROR, |()| Exit::YES)
}

fn answer_requests(command: &OsStr) -> io::Result<()> {
    // Without a terminal a prompt fails instead of hanging, and Ctrl-C is the job's alone.
    setsid()?;
    SigSet::empty().thread_set_mask()?;
    // If it were ignored, as it may have been in the caller, there would be no exit status.
    signal_hook::flag::register(Signal::SIGCHLD as i32, Arc::default())?;
    let mut orphans = ProcessTree::found(getppid())?;
    let wrapper = Arc::new(StdUnixStream::from(
        io::stdin().as_fd().try_clone_to_owned()?,
    ));
    let (mut running, mut killed) = (BTreeMap::new(), Vec::new());
    let is_left = |group: &Pid| killpg(*group, None).is_ok();
    // A wrapper that exits with a reply unread causes an error.
    for line in io::BufReader::new(&*wrapper).lines().map_while(Result::ok) {
        let Ok(number) = line.parse() else { continue };
        if let Some(run) = running.remove(&number) {
            killed.extend(Option::and_then(run, Running::kill));
            continue;
        }
        // This reaps every child, so it would take the exit status of an open run.
        if running.is_empty() {
            orphans.changes();
            killed.retain(is_left);
        }
        let run = Running::start(command, number, Arc::clone(&wrapper));
        running.insert(number, run);
    }
    killed.extend(running.into_values().flatten().filter_map(Running::kill));
    let deadline = CLOCK.now().after(EXIT_TIMEOUT);
    loop {
        orphans.changes();
        if !killed.iter().any(is_left) || CLOCK.now() >= deadline {
            return Ok(());
        }
        // Without descriptors it only passes time.
        let _ = poll(&mut [], 1u8);
    }
}

/// One run of the command.
struct Running {
    group: Pid,
    has_ended: Arc<AtomicBool>,
}

impl Running {
    fn start(command: &OsStr, number: u64, wrapper: Arc<StdUnixStream>) -> Option<Self> {
        let reply = move |outcome: Result<String, String>| {
            let succeeded = outcome.is_ok();
            let text = outcome.unwrap_or_else(|problem| format!("--password-command {problem}"));
            let line = format!("{}\n", json!([number, succeeded, text]));
            let _ = (&*wrapper).write_all(line.as_bytes());
        };
        let child = Command::new("/bin/sh")
            .args(["-c".as_ref(), command])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn();
        let child = child.map_err(|error| reply(Err(format!("cannot start: {error}"))));
        let child = child.ok()?;
        let (group, has_ended) = (pid_of(&child), Arc::new(AtomicBool::new(false)));
        let ended = Arc::clone(&has_ended);
        thread::spawn(move || {
            let outcome = finish(child);
            ended.store(true, Ordering::SeqCst);
            reply(outcome);
        });
        Some(Self { group, has_ended })
    }

    /// Kills it unless it has ended, and then returns its process group.
    fn kill(self) -> Option<Pid> {
        let is_running = !self.has_ended.load(Ordering::SeqCst);
        (is_running && killpg(self.group, Signal::SIGKILL).is_ok()).then_some(self.group)
    }
}

/// The first line of the output. It does not wait for the end of that: an agent may keep it open.
fn finish(mut child: Child) -> Result<String, String> {
    let mut line = String::new();
    let output = child.stdout.as_mut().ok_or("has no output")?;
    let read = io::BufReader::new(output.take(LONGEST)).read_line(&mut line);
    if line.len() as u64 == LONGEST {
        let _ = killpg(pid_of(&child), Signal::SIGKILL);
        return Err("printed a line of over 64 KiB".into());
    }
    let status = child.wait().map_err(|error| format!("failed: {error}"))?;
    match line.trim_end_matches(['\r', '\n']) {
        _ if !status.success() => Err(format!("failed with {status}")),
        _ if read.is_err() => Err("printed something that is not UTF-8".into()),
        "" => Err("printed no password in its first line".into()),
        password => Ok(password.into()),
    }
}
