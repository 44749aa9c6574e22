//! Revokes abandoned leases on which a delayed request could still create a key.

use std::{collections::VecDeque, sync::Arc};

use leasehold_core::Instant;
use tokio::sync::mpsc;

use super::transport::Transport;
use crate::{
    backend::{CallContext, hedge},
    clock::Clock,
};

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
    // A first try waits too: a runtime that ends drops its holders' leases, and must not revoke them.
    let mut pending = VecDeque::new();
    let mut pause = hedge::CLEANUP;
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
                && let Err(failure) = store.revoke(CallContext::NORMAL, lease.id).await
            {
                pause = hedge::cleanup_pause(&failure);
                pending.push_back(lease);
                break;
            }
            pause = hedge::CLEANUP;
        }
    }
}
