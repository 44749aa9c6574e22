//! Locks that have several holders at once.

use anyhow::Result;
use leasehold::{Client, Guard};

use crate::cycles::Subject;

/// One permit of a semaphore of so many.
#[derive(Clone)]
pub(crate) struct Permit(pub(crate) Client, pub(crate) u32);

impl Subject for Permit {
    type Held = Guard;

    async fn acquire(&self, name: &str) -> Result<Guard> {
        Ok(self.0.semaphore(name, self.1).acquire().await?)
    }

    async fn release(&self, _: &str, held: Guard) -> Result<()> {
        Ok(held.release().await?)
    }
}

#[derive(Clone)]
pub(crate) struct Reader(pub(crate) Client);

impl Subject for Reader {
    type Held = Guard;

    async fn acquire(&self, name: &str) -> Result<Guard> {
        Ok(self.0.rw_lock(name).read().await?)
    }

    async fn release(&self, _: &str, held: Guard) -> Result<()> {
        Ok(held.release().await?)
    }
}

/// A semaphore as one builds it from mutexes: each caller always takes the one with its number.
#[derive(Clone)]
pub(crate) struct Slot<S>(S, u32);

impl<S: Subject> Slot<S> {
    /// Spreads the `callers` evenly over so many `slots`.
    pub(crate) fn of(callers: &[S], slots: u32) -> Vec<Self> {
        let numbered = callers.iter().cloned().zip((0..slots).cycle());
        numbered.map(|(caller, slot)| Self(caller, slot)).collect()
    }
}

impl<S: Subject> Subject for Slot<S> {
    type Held = S::Held;

    async fn acquire(&self, name: &str) -> Result<S::Held> {
        self.0.acquire(&format!("{name}/{}", self.1)).await
    }

    async fn release(&self, name: &str, held: S::Held) -> Result<()> {
        self.0.release(&format!("{name}/{}", self.1), held).await
    }
}
