//! The permit that a round of first attempts holds until it first pauses.
//!
//! It is task-local, because a register can pause too, within one of its calls.

use std::cell::Cell;

use tokio::sync::OwnedSemaphorePermit;

tokio::task_local! {
    static PERMIT: Cell<Option<OwnedSemaphorePermit>>;
}

/// Keeps `permit` until `round` ends or [gives it back](give_back).
pub(super) fn holding<F: Future>(
    permit: Option<OwnedSemaphorePermit>,
    round: F,
) -> impl Future<Output = F::Output> {
    PERMIT.scope(Cell::new(permit), round)
}

/// Lets another name's first attempts go ahead, if the current round holds a permit.
pub(crate) fn give_back() {
    let _ = PERMIT.try_with(Cell::take);
}
