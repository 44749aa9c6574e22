//! Revokes abandoned leases on which a delayed request could still create a key.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use leasehold_core::Instant;
use tokio::sync::mpsc;

use super::transport::Transport;
use crate::clock::Clock;

/// The pause after a failure, and before a first try: a runtime that ends drops its holders' leases
/// too, and must not revoke them.
const PAUSE: Duration = Duration::from_millis(500);

/// The pause after a denial. Each try may ask the source of the password.
const PAUSE_IF_DENIED: Duration = Duration::from_secs(2);

/// A lease that nothing in this client refers to any more.
#[derive(Debug)]
pub(super) struct Abandoned {
    pub(super) id: i64,
    /// When it has expired by itself.
    pub(super) expiry: Instant,
}

/// Revokes one lease at a time, and retries each until it has expired.
pub(super) async fn run(
    store: Arc<impl Transport>,
    clock: Clock,
    mut incoming: mpsc::UnboundedReceiver<Abandoned>,
) {
    let (mut pending, mut pause) = (VecDeque::new(), PAUSE);
    loop {
        if pending.is_empty() {
            let Some(lease) = incoming.recv().await else {
                return;
            };
            pending.push_back(lease);
        }
        clock.sleep_until(clock.now().after(pause)).await;
        pending.extend(std::iter::from_fn(|| incoming.try_recv().ok()));
        while let Some(lease) = pending.pop_front() {
            if clock.now() < lease.expiry
                && let Err(failure) = store.revoke(lease.id).await
            {
                pause = if failure.is_passing() {
                    PAUSE
                } else {
                    PAUSE_IF_DENIED
                };
                pending.push_back(lease);
                break;
            }
            pause = PAUSE;
        }
    }
}
