//! The JSON lines that `hold` prints for its caller.

use std::time::Duration;

use leasehold::MultiGuard;
use serde_json::{Map, Value, json};

use crate::{exit::Exit, output, time::Wall};

/// The lock is held. Its fencing token is that of the `name` that was given first.
pub(super) fn held(lease: &MultiGuard, name: &str) {
    let guards = lease.guards();
    let first = guards.iter().find(|it| it.name().as_str() == name);
    let tokens = (guards.iter()).map(|it| (it.name().to_string(), it.fencing_token().get().into()));
    let occurrence = first.and_then(|it| it.occurrence());
    print(&json!({
        "event": "held",
        "fencing_token": first.map(|it| it.fencing_token().get()),
        "fencing_tokens": tokens.collect::<Map<_, _>>(),
        "occurrence": occurrence.map(|it| Wall::from(it).to_seconds()),
    }));
}

/// The work must end, and is protected for at least `left` more.
pub(super) fn stop(cause: &str, left: Duration) {
    print(&json!({ "event": "stop", "cause": cause, "remaining_ms": left.as_millis() }));
}

/// Nothing follows this `event`.
pub(crate) fn last(event: &str, exit: Exit, message: Option<&str>) {
    print(&json!({ "event": event, "status": exit.get(), "message": message }));
}

fn print(event: &Value) {
    // A caller that is gone has closed the input too.
    let _ = output::print(&format!("{event}\n"));
}
