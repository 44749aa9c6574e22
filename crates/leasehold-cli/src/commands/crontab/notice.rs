//! Tells the runner a job's result while its call is still retrying the record or the release.
//!
//! A call starts with a socket as its stdin, which carries the job's input in one direction and the
//! notice in the other. The call replaces it with a pipe, so the command never has the socket.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::Shutdown,
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::UnixStream,
    },
    process::Command,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, dup2_stdin},
};
use serde_json::json;

use crate::{commands::show::millis, exit::Exit, time::CLOCK};

/// Lets the call's warning about the store reach the hook's input.
const MARGIN: Duration = Duration::from_millis(250);

/// How a job's command has ended.
#[derive(Clone, Copy)]
pub(crate) struct Notice {
    pub(crate) exit: Exit,
    pub(crate) took: Duration,
}

/// The call's end of the socket.
#[derive(Debug)]
pub(crate) struct Notifier(File);

/// The runner's end of the socket.
pub(super) struct Listener(UnixStream);

impl Notifier {
    /// Takes the socket from stdin, and leaves a pipe with the job's input there.
    pub(super) fn from_stdin() -> io::Result<Self> {
        let mut socket = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut input = Vec::new();
        socket.read_to_end(&mut input)?;
        let (reader, mut writer) = io::pipe()?;
        writer.write_all(&input)?;
        dup2_stdin(reader)?;
        Ok(Self(socket))
    }

    /// Sends `notice` after the first attempt at the release and the record, which takes at most
    /// 1.5 call timeouts. An earlier hook would find the lock held on a healthy store.
    pub(crate) async fn send_if_overdue(&self, notice: Notice, call_timeout: Duration) -> ! {
        let first_attempt = call_timeout.saturating_add(call_timeout / 2);
        CLOCK
            .sleep_until(CLOCK.now().after(first_attempt).after(MARGIN))
            .await;
        let message = json!([notice.exit.get(), millis(notice.took)]).to_string();
        // The write fails if the runner is gone.
        if (&self.0).write_all(message.as_bytes()).is_ok() {
            // It makes the runner check its children.
            let _ = kill(Pid::parent(), Signal::SIGCHLD);
        }
        std::future::pending().await
    }
}

impl Listener {
    /// Takes over the stdin of `call`, and sends it the job's `input`.
    pub(super) fn attach(call: &mut Command, input: &[u8]) -> io::Result<Self> {
        let (mut ours, theirs) = UnixStream::pair()?;
        ours.write_all(input)?;
        ours.shutdown(Shutdown::Write)?;
        ours.set_nonblocking(true)?;
        call.stdin(OwnedFd::from(theirs));
        Ok(Self(ours))
    }

    /// Returns the notice once, if it has arrived. So short a message arrives whole.
    pub(super) fn receive(&self) -> Option<Notice> {
        let mut buffer = [0; 32];
        let count = (&self.0).read(&mut buffer).ok()?;
        let (status, took) = serde_json::from_slice(&buffer[..count]).ok()?;
        Some(Notice {
            exit: Exit::Code(status),
            took: Duration::from_millis(took),
        })
    }
}
