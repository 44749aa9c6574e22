//! Reads `/proc`. It may be hidden or belong to another PID namespace, so every answer is a hint.

use std::{fmt::Display, fs};

use nix::{
    sys::signal::{SigSet, Signal},
    unistd::{Pid, getpid},
};

/// The signals that `process` ignores.
pub(crate) fn ignored(process: impl Display) -> SigSet {
    let mask = status(process, "SigIgn:").and_then(|it| u64::from_str_radix(&it, 16).ok());
    let is_set = |signal: &Signal| mask.unwrap_or(0) >> (*signal as i32 - 1) & 1 == 1;
    Signal::iterator().filter(is_set).collect()
}

/// Whether a signal has stopped `pid`.
pub(crate) fn is_stopped(pid: Pid) -> bool {
    is_ours() && status(pid, "State:").is_some_and(|state| state.starts_with('T'))
}

/// `root` and its descendants, parents first.
pub(crate) fn tree(root: Pid) -> Vec<Pid> {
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
