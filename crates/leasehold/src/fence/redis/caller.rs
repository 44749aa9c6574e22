//! Numbers the script's calls, so that it recognises one that the client has resent.

use std::sync::MutexGuard;

use crate::{process, random::Random, sync::Mutex};

/// Redis keeps the last reply of each caller, so they are reused.
static IDLE: Mutex<Vec<Caller>> = Mutex::new(Vec::new());

#[derive(Clone, Copy)]
struct Caller {
    id: u128,
    calls: u64,
    /// A forked child must not use its parent's callers.
    process: u32,
}

/// A call of a caller that has no other. Dropping it frees the caller.
pub(super) struct Call(Caller);

impl Call {
    pub(super) fn next() -> Self {
        let process = process::id();
        let reused = idle().pop().filter(|it| it.process == process);
        let mut caller = reused.unwrap_or_else(|| Caller {
            id: Random::system().wide(),
            calls: 0,
            process,
        });
        caller.calls += 1;
        Self(caller)
    }

    /// The script's arguments after the token.
    pub(super) fn words(&self) -> (&'static str, String, u64) {
        ("ONCE", format!("{:032x}", self.0.id), self.0.calls)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        idle().push(self.0);
    }
}

fn idle() -> MutexGuard<'static, Vec<Caller>> {
    IDLE.lock()
}
