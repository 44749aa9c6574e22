//! Renews the held leases early after the store has reported a flush or an eviction.
//!
//! The report is only a hint, because it does not name the database. Waiters are not woken: they
//! would start before the holder has stopped.

use std::{sync::Arc, time::Duration};

use leasehold_core::lifecycle::{Event::Notified, Notification};
use tokio::sync::Notify;

use crate::driver::{shared::Shared, state::LockState};

/// The pause after a check doubles while the flushes go on, between these bounds.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Checks the leases whenever the store was `flushed`. Never returns.
pub(in crate::driver) async fn run(shared: &Arc<Shared>, flushed: &Notify) {
    let (clock, mut pause) = (&shared.clock, SHORTEST_PAUSE);
    loop {
        let quiet_at = clock.now().after(LONGEST_PAUSE);
        flushed.notified().await;
        if clock.now() > quiet_at {
            pause = SHORTEST_PAUSE;
        }
        let mut unchecked = shared.registry.all();
        unchecked.retain(|it| !check(shared, it));
        clock.sleep_until(clock.now().after(pause)).await;
        // A grant or a renewal that was in flight may be older than the flush. One that is still in
        // flight now leaves the loss to the next regular renewal.
        for state in &unchecked {
            check(shared, state);
        }
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Makes a renewal due if the lease is held, is renewed, and has none in flight. Returns whether
/// one is due.
fn check(shared: &Arc<Shared>, state: &Arc<LockState>) -> bool {
    if !state.lock().lifecycle.is_held() {
        return false;
    }
    shared.report(state, Notified(Notification::Flushed));
    let due = state.lock().lifecycle.wake_at();
    due.is_some_and(|it| it <= shared.clock.now())
}
