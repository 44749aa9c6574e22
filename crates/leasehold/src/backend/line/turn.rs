//! Decides whether an entry holds the lock, and records that it does.

use std::time::Duration;

use leasehold_core::{FencingToken, Mode, Ttl, acquisition::handed_over, store::line::Turn};

use super::{
    Bond, Line, ROUNDS, Steps,
    claims::{Slot, Stage},
    queue::{Behind, Queue, Who},
};
use crate::backend::Failure;

/// Where an entry stands.
pub(super) enum Look {
    /// It holds, under this fencing token.
    Holds(FencingToken),
    Waits(Behind),
    /// It is not there any more.
    Gone,
}

/// Looks where the owner's entry stands in this queue. If it comes to hold beside others, it takes
/// over their fencing token and writes that down.
pub(super) async fn look<S: Steps>(
    line: &Line<S>,
    slot: &Slot<S::Bond>,
    mut queue: Queue,
) -> Result<Look, Failure> {
    for _ in 0..ROUNDS {
        let (entry, bond) = {
            let state = slot.state();
            (state.entry.clone(), state.bond.clone())
        };
        let at = entry.as_ref().and_then(|entry| queue.place(entry));
        let (Some(entry), Some(bond), Some(at)) = (entry, bond, at) else {
            return Ok(Look::Gone);
        };
        let mode = queue.entries[at].mode;
        if queue.turn(at) != Turn::Now {
            return Ok(Look::Waits(queue.behind(at, mode)));
        }
        let phase = queue.phase(at);
        // Those behind a permit learn from this that it came in.
        let waited = slot.state().told.is_some();
        let own = match queue.entries[at].who {
            Who::Unread => entry,
            _ => queue.entries[at].clone(),
        };
        let Some(mut form) = own.form().cloned() else {
            return Ok(Look::Gone);
        };
        let is_news = waited && matches!(mode, Mode::Permit { .. }) && form.phase.is_none();
        if phase.source.is_none() && !is_news {
            slot.state().entry = Some(own);
            return Ok(Look::Holds(phase.token));
        }
        form.phase = Some(phase.token);
        form.since = form.since.or(Some(line.clock.wall_micros()));
        let source = phase.source.map(|at| &queue.entries[at]);
        let written = line.steps.write(&own, &form, &bond, source);
        if let Some(entry) = written.await? {
            slot.state().entry = Some(entry);
            return Ok(Look::Holds(phase.token));
        }
        // The one it had the fencing token from has left since, or says something else.
        queue = line.queue(&slot.name).await?;
    }
    Err(super::changes_too_fast())
}

/// How long one that asked for `ttl` has what hangs on `bond` until it is renewed.
pub(super) fn first(bond: &impl Bond, ttl: Ttl, min_hold: Option<Duration>) -> Ttl {
    let whole = Some(ttl).filter(|ttl| bond.serves(*ttl));
    let first = whole.unwrap_or_else(|| handed_over(ttl));
    let covering = Some(first.covering(min_hold)).filter(|ttl| bond.serves(*ttl));
    bond.in_effect(covering.unwrap_or(first))
}

/// Notes that the owner holds, with `ttl` from now on.
pub(super) fn hold<S: Steps>(line: &Line<S>, slot: &Slot<S::Bond>, token: FencingToken, ttl: Ttl) {
    let now = line.clock.now();
    let until = now.after(ttl.get());
    let mut state = slot.state();
    state.until = match state.stage {
        Stage::Held { .. } => state.until.max(until),
        _ => until,
    };
    let since = match state.stage {
        Stage::Held { since, .. } => since,
        _ => now,
    };
    state.stage = Stage::Held { since, token };
    state.told = None;
}
