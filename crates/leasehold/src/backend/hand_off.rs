//! How a store tells a waiter that its hand-off needs no renewal.

use leasehold_core::{FencingToken, Grant, Instant};
use tokio::sync::oneshot;

/// A waiter's side of [`Backend::expect_hand_off`](super::Backend::expect_hand_off). Dropping it
/// tells the store that nobody waits any more.
#[derive(Debug)]
pub struct HandOff {
    receiver: oneshot::Receiver<(Grant, Instant)>,
    /// What the waiter's fencing tokens are above the store's.
    pub(super) token_base: u64,
}

impl HandOff {
    pub(super) fn channel() -> (oneshot::Sender<(Grant, Instant)>, Self) {
        let (sender, receiver) = oneshot::channel();
        let token_base = 0;
        (
            sender,
            Self {
                receiver,
                token_base,
            },
        )
    }

    /// From when the full TTL of the grant with this `token` counts, if it has one.
    pub(crate) fn valid_from(mut self, token: FencingToken) -> Option<Instant> {
        let (grant, began) = self.receiver.try_recv().ok()?;
        (grant.token.get().checked_add(self.token_base)? == token.get()).then_some(began)
    }
}
