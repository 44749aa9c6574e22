//! Routes the store's events to the owners that they are about.

use std::sync::Arc;

use leasehold_core::lifecycle::{Event::Notified, Notification};
use tokio::sync::Notify;

use super::{renew::flush, shared::Shared};
use crate::backend::{Event, Events};

/// Runs until the backend's events end.
pub(super) async fn run(shared: Arc<Shared>, events: Events) {
    let flushed = Notify::new();
    tokio::select! { biased;
        () = route(&shared, events, &flushed) => {}
        () = flush::run(&shared, &flushed) => {}
    }
}

async fn route(shared: &Arc<Shared>, mut events: Events, flushed: &Notify) {
    let notify = |owner, notification| {
        if let Some(state) = shared.registry.get(&owner) {
            shared.report(&state, Notified(notification));
        }
    };
    let reconnected = |notification| {
        shared.broadcast(Notified(notification));
        shared.retry_budget.refill();
        shared.reconnected.notify_waiters();
    };
    while let Some(event) = events.recv().await {
        match event {
            Event::Granted {
                owner, token, seq, ..
            } => notify(owner, Notification::Granted { token, seq }),
            Event::Again { owner } => notify(owner, Notification::Retry),
            Event::Revoked { owner } => notify(owner, Notification::Revoked),
            Event::Reconnected => reconnected(Notification::Reconnected),
            Event::NodeReconnected => reconnected(Notification::Flushed),
            Event::SessionLost => shared.broadcast(Notified(Notification::SessionLost)),
            Event::Flushed => flushed.notify_one(),
        }
    }
}
