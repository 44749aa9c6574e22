//! Stops processes, and reads their state.

use std::fs::{self, File};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::ready::wait_until;
use crate::platform::without_proc;

/// Stops the child process `pid`, a client of the store at `url`, until it gets SIGCONT.
///
/// On the file store it is stopped between two writes: inside one, it would block all other clients.
///
/// # Panics
///
/// If the process does not stop, or the file store does not exist.
pub fn pause_client(pid: i32, url: &str) {
    let gate = url.strip_prefix("file:").map(|database| {
        let gate = File::open(format!("{database}.gate")).expect("the store exists");
        gate.lock().expect("the gate can be locked");
        gate
    });
    pause(Pid::from_raw(pid));
    // Closing is not enough: another test's child may have the file open between fork and exec.
    gate.inspect(|it| it.unlock().expect("the gate can be unlocked"));
}

/// Returns once every thread has stopped or ended, which is some time after the signal.
pub(super) fn pause(pid: Pid) {
    kill(pid, Signal::SIGSTOP).expect("the process exists");
    let stopped = wait_until(|| thread_states(pid).iter().all(|it| it == "T" || it == "Z"));
    assert!(stopped, "the process does not stop");
}

/// The state of each thread, as the letter that `ps` shows.
pub(super) fn thread_states(pid: Pid) -> Vec<String> {
    if let Some(states) = without_proc("ps", &["-o", "stat=", "-p", &pid.to_string()]) {
        return states.iter().map(|state| state[..1].into()).collect();
    }
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    let stats = threads.into_iter().flatten().flatten();
    let stats = stats.filter_map(|it| fs::read_to_string(it.path().join("stat")).ok());
    let state = |stat: String| Some(stat.rsplit_once(") ")?.1.split(' ').next()?.to_owned());
    stats.filter_map(state).collect()
}
