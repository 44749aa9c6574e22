//! Signal handlers without `SA_RESTART`, as Python installs them, interrupt `flock`.

#![allow(clippy::unwrap_used)]
#![allow(unsafe_code)] // sigaction

use std::{fs, time::Duration};

use leasehold::{Client, FencingToken, fence};
use leasehold_tests::holder::file_url;
use nix::{
    libc,
    sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, kill, sigaction},
    unistd::Pid,
};

const THREAD: &str = "leasehold-file";

extern "C" fn ignore(_: libc::c_int) {}

/// Interrupts the threads of this process that are named [`THREAD`].
fn interrupt() {
    for task in fs::read_dir("/proc/self/task").unwrap().flatten() {
        if fs::read_to_string(task.path().join("comm")).is_ok_and(|name| name.trim() == THREAD) {
            let thread: libc::pid_t = task.file_name().to_str().unwrap().parse().unwrap();
            // Linux offers the signal to the thread with this id first.
            let _ = kill(Pid::from_raw(thread), Signal::SIGURG);
        }
    }
}

#[tokio::test]
async fn a_signal_does_not_end_the_wait_for_a_file_lock() {
    leasehold_testkit::platform::require_linux();
    let action = SigAction::new(
        SigHandler::Handler(ignore),
        SaFlags::empty(),
        SigSet::empty(),
    );
    // SAFETY: the handler does nothing.
    unsafe { sigaction(Signal::SIGURG, &action) }.unwrap();
    let home = tempfile::tempdir().unwrap();
    let (url, data) = (file_url(home.path()), home.path().join("data"));
    let locks = ["locks.db.gate", ".data.fence"].map(|name| {
        let file = fs::File::create(home.path().join(name)).unwrap();
        file.lock().unwrap();
        file
    });
    let claim = move || fence::file::claim(data, FencingToken::MAX);
    let claiming = std::thread::Builder::new().name(THREAD.into()).spawn(claim);
    let (connected, ()) = tokio::join!(Client::connect(&url), async {
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            interrupt();
        }
        locks.iter().for_each(|file| file.unlock().unwrap());
    });
    let outcomes = (connected, claiming.unwrap().join().unwrap());
    std::assert_matches!(outcomes, (Ok(_), Ok(_)));
}
