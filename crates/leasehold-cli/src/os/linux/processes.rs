//! Reads `/proc`. It may be hidden or belong to another PID namespace, so every answer is a hint.

use std::{fmt::Display, fs};

use nix::{
    sys::signal::{SigSet, Signal},
    unistd::{Pid, getpid, getsid},
};

/// The signals that `process` ignores.
pub(super) fn ignored(process: impl Display) -> SigSet {
    let mask = status(process, "SigIgn:").and_then(|it| u64::from_str_radix(&it, 16).ok());
    let is_set = |signal: &Signal| mask.unwrap_or(0) >> (*signal as i32 - 1) & 1 == 1;
    Signal::iterator().filter(is_set).collect()
}

/// Whether `root` and all its descendants ignore `signal`.
pub(crate) fn tree_ignores(root: Pid, signal: Signal) -> bool {
    tree(root).iter().all(|pid| ignored(pid).contains(signal))
}

/// The name of the program that `pid` runs.
pub(crate) fn name(pid: Pid) -> Option<String> {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    Some(name.trim_end().into())
}

/// Whether a signal has stopped `pid`.
pub(crate) fn is_stopped(pid: Pid) -> bool {
    is_ours() && status(pid, "State:").is_some_and(|state| state.starts_with('T'))
}

/// Whether `pid` exists although `/proc` does not show it, as with `hidepid` and a setuid program.
pub(super) fn is_hidden(pid: Pid) -> bool {
    fs::read_dir(format!("/proc/{pid}/task")).is_err() && getsid(Some(pid)).is_ok()
}

/// `root` and its descendants, parents first.
pub(super) fn tree(root: Pid) -> Vec<Pid> {
    let mut found = vec![root];
    if !is_ours() {
        return found;
    }
    let mut visited = 0;
    while let Some(pid) = found.get(visited) {
        let threads = fs::read_dir(format!("/proc/{pid}/task"));
        for thread in threads.into_iter().flatten().flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            let children = children.split_whitespace().filter_map(|it| it.parse().ok());
            found.extend(children.map(Pid::from_raw));
        }
        visited += 1;
    }
    found
}

/// The ancestors of this process, nearest first, each with its command line.
pub(crate) fn ancestors() -> Vec<(u32, Vec<String>)> {
    let parent = |pid: &u32| status(pid, "PPid:")?.parse().ok().filter(|&it| it != 0);
    let arguments = |pid| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        (pid, line.split('\0').map(Into::into).collect())
    };
    let chain = std::iter::successors(is_ours().then(std::process::id), parent);
    chain.skip(1).map(arguments).collect()
}

/// The parent of `pid`, if `pid` is a copy of it that runs no program of its own.
pub(crate) fn forked_from(pid: u32) -> Option<u32> {
    /// `PF_FORKNOEXEC` of Linux.
    const FORKED: u64 = 0x40;
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name may have spaces and parentheses in it.
    let (_, fields) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = fields.split(' ').collect();
    let parent: u32 = fields.get(1)?.parse().ok()?;
    let flags: u64 = fields.get(6)?.parse().ok()?;
    let command = |pid: u32| fs::read(format!("/proc/{pid}/cmdline")).ok();
    // An orphan's parent is another program.
    let is_copy = flags & FORKED != 0 && command(pid)? == command(parent)?;
    is_copy.then_some(parent)
}

/// Whether its process ids are those of this PID namespace.
fn is_ours() -> bool {
    fs::read_link("/proc/self").is_ok_and(|it| it.as_os_str() == getpid().to_string().as_str())
}

fn status(process: impl Display, field: &str) -> Option<String> {
    let status = fs::read(format!("/proc/{process}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let value = status.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.trim().into())
}
