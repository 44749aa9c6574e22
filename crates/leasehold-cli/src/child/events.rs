//! The JSON lines that `hold` prints for its caller.

use std::time::Duration;

use leasehold::MultiGuard;
use serde_json::{Map, Value, json};

use crate::{
    exit::{Exit, Problem},
    output,
    time::Wall,
};

/// Why the caller must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Signal,
    Expiring,
    MaxHold,
    ForceReleased,
    Lost,
    Unresponsive,
    Killed,
}

impl Cause {
    /// Its name in the protocol, and its message.
    pub(super) const fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Signal => ("signal", "leasehold hold got a signal to terminate"),
            Self::Expiring => (
                "expiring",
                "the lease is not renewed and is about to expire",
            ),
            Self::MaxHold => ("max_hold", "--max-hold has expired"),
            Self::ForceReleased => ("force_released", "the lock was force-released"),
            Self::Lost => ("lost", "the store no longer has the lock"),
            Self::Unresponsive => ("unresponsive", "leasehold hold is unresponsive"),
            Self::Killed => ("killed", "leasehold hold was killed"),
        }
    }
}

/// The lock is held in `store`. `name` is the first of those held, in the order given.
pub(super) fn held(lease: &MultiGuard, name: &str, store: &str) {
    let guards = lease.guards();
    let first = guards.iter().find(|it| it.name().as_str() == name);
    let tokens = (guards.iter()).map(|it| (it.name().to_string(), it.fencing_token().get().into()));
    let occurrence = first.and_then(|it| it.occurrence());
    print(&json!({
        "event": "held",
        "name": name,
        "fencing_token": first.map(|it| it.fencing_token().get()),
        "fencing_tokens": tokens.collect::<Map<_, _>>(),
        "occurrence": occurrence.map(|it| Wall::from(it).to_seconds()),
        "store": store,
    }));
}

/// The work must end, and is protected for at least `left` more.
pub(super) fn stop(cause: Cause, left: Duration) {
    let (cause, message) = cause.texts();
    print(&json!({
        "event": "stop",
        "cause": cause,
        "message": message,
        "remaining_ms": left.as_millis(),
    }));
}

/// Nothing follows this `event`. `cause` is that of the first `stop`, if there was one.
pub(crate) fn last(event: &str, exit: Exit, cause: Option<Cause>, problem: Option<&Problem>) {
    let holder = problem.and_then(|it| it.holder.as_ref());
    print(&json!({
        "event": event,
        "holder": holder.map(|it| json!({ "label": it.label(), "host": it.host(), "pid": it.pid() })),
        "status": exit.get(),
        "cause": cause.map(|it| it.texts().0),
        "message": problem.map(|it| &it.message),
        "hint": problem.and_then(|it| it.hint.as_ref()),
    }));
}

fn print(event: &Value) {
    // A caller that is gone has closed the input too.
    let _ = output::print(&format!("{event}\n"));
}
