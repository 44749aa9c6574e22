//! Giving up a lock or a place in the queue.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Name, Owner, Released, Ttl};

use super::{
    Bond as _, Line, Steps, attend,
    claims::{Slot, Stage},
    queue::Entry,
    to_the_end,
};
use crate::{backend::Failure, error::ErrorKind};

/// How soon a removal that failed is tried again.
const AGAIN: Duration = Duration::from_millis(500);

/// The same if it was denied. Each try may ask the source of the password.
const AGAIN_IF_DENIED: Duration = Duration::from_secs(2);

/// Gives up whatever `owner` has of `name`.
pub async fn release<S: Steps>(
    line: &Arc<Line<S>>,
    name: &Name,
    owner: &Owner,
    min_hold: Option<Duration>,
) -> Result<Released, Failure> {
    let min_hold = min_hold.filter(|_| S::MOVES);
    let access = line.claims.access(name, owner).await;
    let line = Arc::clone(line);
    to_the_end(async move {
        let slot = &access.slot;
        let answer = give_up(&line, slot, min_hold).await;
        let mut state = slot.state();
        let must_stay = match state.stage {
            Stage::Held { since, .. } => min_hold.is_some_and(|it| line.clock.now() - since < it),
            stage => stage == Stage::Kept,
        };
        if answer.is_err() && must_stay {
            // Removing it would cut the minimum hold short. The driver retries, or it expires.
            return answer;
        }
        let is_left = state.entry.is_some() || state.bond.is_some();
        if answer.as_ref().err().and_then(retry_after).is_some() && is_left {
            // What it hangs on may live on for as long as this process.
            if !std::mem::replace(&mut state.is_ending, true) {
                let (line, slot) = (Arc::clone(&line), Arc::clone(slot));
                let stop = line.stop.clone();
                tokio::spawn(async move {
                    tokio::select! { biased;
                        () = stop.cancelled() => {}
                        () = see_to_it(&line, &slot) => {}
                    }
                });
            }
            // The background retry may come first. The caller's own then finds no entry, which it
            // must not take for a loss.
            return answer.map_err(Failure::maybe_sent);
        }
        let is_kept = state.stage == Stage::Kept;
        drop(state);
        if !is_kept {
            line.claims.close(slot);
        }
        answer
    })
    .await
}

/// Removes what the owner has, again and again until it is gone, with what it hangs on if need be.
pub(super) async fn see_to_it<S: Steps>(line: &Arc<Line<S>>, slot: &Arc<Slot<S::Bond>>) {
    while let Some(access) = line.claims.access_of(Arc::clone(slot)).await {
        let failure = give_up(line, slot, None).await.err();
        let is_over = slot.state().bond.as_ref().is_some_and(|it| it.is_over());
        let Some(pause) = failure.as_ref().and_then(retry_after).filter(|_| !is_over) else {
            line.claims.close(slot);
            return;
        };
        drop(access);
        let until = line.clock.now().after(pause);
        line.clock.sleep_until(until).await;
    }
}

/// When to repeat a removal. A denial ends with the rotation of a password or certificate, and a
/// session would keep the entry beyond that.
fn retry_after(failure: &Failure) -> Option<Duration> {
    match failure.kind() {
        ErrorKind::Denied => Some(AGAIN_IF_DENIED),
        _ => failure.is_passing().then_some(AGAIN),
    }
}

async fn give_up<S: Steps>(
    line: &Arc<Line<S>>,
    slot: &Arc<Slot<S::Bond>>,
    min_hold: Option<Duration>,
) -> Result<Released, Failure> {
    let state = slot.state().clone();
    if state.stage == Stage::Kept && !state.is_ending {
        let queue = line.queue(&slot.name).await?;
        if !queue.entries.iter().any(|entry| entry.is_of(&slot.owner)) {
            // Over, or freed by force.
            slot.reset();
        }
        return Ok(Released::NotOurs);
    }
    let Some(entry) = state.entry else {
        return give_up_unknown(line, slot, min_hold).await;
    };
    let held = match state.stage {
        Stage::Held { since, .. } => Some(line.clock.now() - since),
        _ => None,
    };
    if let Some(left) = held.and_then(|held| left(min_hold?, held)) {
        return keep(line, slot, &entry, left).await;
    }
    let removed = line.steps.remove(&entry).await?;
    if let Some(queue) = removed.then {
        attend::pass_on(line, &slot.name, queue);
    }
    slot.state().entry = None;
    let_go(line, slot).await?;
    Ok(match (held, removed.was_there) {
        (Some(_), true) => Released::Released,
        _ => Released::NotOurs,
    })
}

/// Removes the entries of an owner of which little is known here.
async fn give_up_unknown<S: Steps>(
    line: &Arc<Line<S>>,
    slot: &Arc<Slot<S::Bond>>,
    min_hold: Option<Duration>,
) -> Result<Released, Failure> {
    let queue = line.queue(&slot.name).await?;
    let holders = queue.holders();
    let mut released = Released::NotOurs;
    for (at, entry) in queue.entries.iter().enumerate() {
        let form = entry.form();
        if !entry.is_of(&slot.owner) || form.is_some_and(|form| form.kept) {
            continue;
        }
        let holds = at < holders;
        if let (true, Some(hold), Some(form)) = (holds, min_hold, form) {
            let now = line.clock.wall_micros();
            let held = Duration::from_micros(now.saturating_sub(form.since.unwrap_or(now)));
            if let Some(left) = left(hold, held) {
                return keep(line, slot, entry, left).await;
            }
        }
        if line.steps.remove(entry).await?.was_there && holds {
            released = Released::Released;
        }
    }
    let_go(line, slot).await?;
    Ok(released)
}

async fn let_go<S: Steps>(line: &Line<S>, slot: &Slot<S::Bond>) -> Result<(), Failure> {
    let bond = slot.state().bond.clone();
    if let Some(bond) = bond {
        line.steps.let_go(bond).await?;
        slot.state().bond = None;
    }
    Ok(())
}

/// What is left of a minimum hold.
fn left(hold: Duration, held: Duration) -> Option<Duration> {
    let hold = hold.min(Ttl::MAX_HOLD);
    hold.checked_sub(held).filter(|left| !left.is_zero())
}

/// Leaves the name taken for `left` more, whatever becomes of this process.
async fn keep<S: Steps>(
    line: &Arc<Line<S>>,
    slot: &Arc<Slot<S::Bond>>,
    entry: &Entry,
    left: Duration,
) -> Result<Released, Failure> {
    let Some(mut form) = entry.form().cloned() else {
        return Ok(Released::NotOurs);
    };
    let now = line.clock.now();
    let bond = line.steps.bond(Ttl::MIN.covering(Some(left)), None).await?;
    if !line.keeps(&bond, now).await? {
        return Err(Failure::unavailable(
            "the lease for the minimum hold has expired",
        ));
    }
    (form.kept, form.note, form.ttl) = (true, None, Ttl::clamped(left));
    let Some(entry) = line.steps.write(entry, &form, &bond, None).await? else {
        return Ok(Released::NotOurs);
    };
    let old = {
        let mut state = slot.state();
        state.stage = Stage::Kept;
        state.until = now.after(left);
        state.entry = Some(entry);
        state.bond.replace(bond)
    };
    attend::attend(line, slot);
    if let Some(old) = old {
        line.steps.let_go(old).await.map_err(Failure::maybe_sent)?;
    }
    Ok(Released::Kept)
}
