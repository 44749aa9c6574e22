//! Hands the store's events to those they are about.

use std::sync::Arc;

use leasehold_core::lease::Loss;

use super::{
    registry::{Found, Push},
    shared::Shared,
};
use crate::backend::{Event, Events};

/// Runs until the backend's events end.
pub(super) async fn run(shared: Arc<Shared>, mut events: Events) {
    while let Some(event) = events.recv().await {
        match event {
            Event::Granted {
                owner, token, seq, ..
            } => match shared.registry.find(&owner) {
                Found::Waiter(mailbox) => mailbox.put(Push::Granted { token, seq }),
                // A newer grant says that this lease was lost in between.
                Found::Holder(held) if token > held.token => held.lose(Loss::Taken),
                // Never a release: another process may have adopted the lease by now. An unclaimed
                // hand-off expires within seconds.
                Found::Holder(_) | Found::Nobody => {}
            },
            Event::Again { owner } => {
                if let Found::Waiter(mailbox) = shared.registry.find(&owner) {
                    mailbox.put(Push::Again);
                }
            }
            Event::Revoked { owner } => match shared.registry.find(&owner) {
                Found::Holder(held) => held.lose(Loss::Revoked),
                Found::Waiter(mailbox) => mailbox.put(Push::Again),
                Found::Nobody => {}
            },
            Event::Reconnected => shared.verify_all(),
            Event::SessionLost => {
                for held in shared.registry.held() {
                    held.lose(Loss::SessionEnded);
                }
                shared.registry.wake_all();
            }
        }
    }
}
