//! The permit that a round of first attempts holds until it first pauses.
//!
//! The round's context refers to it, because a register can pause too, within one of its calls.

use tokio::sync::OwnedSemaphorePermit;

use crate::sync::Mutex;

#[derive(Debug)]
pub(crate) struct Permit(Mutex<Option<OwnedSemaphorePermit>>);

impl Permit {
    pub(super) const fn new(permit: Option<OwnedSemaphorePermit>) -> Self {
        Self(Mutex::new(permit))
    }

    /// Lets another name's first attempts go ahead.
    pub(crate) fn give_back(&self) {
        *self.0.lock() = None;
    }
}
