use leasehold_core::Mode;

use crate::{
    client::Client,
    error::Result,
    guard::Guard,
    terms::{Terms, terms},
};

/// A readers-writer lock by name: many readers at once, or one writer.
///
/// A writer holds the same lock as [`Client::lock`] of that name, so readers keep plain lockers out
/// and the other way round.
///
/// Readers and writers share one FIFO queue. Adjacent readers are granted together, and a waiting
/// writer blocks later readers, so neither side starves. A crashed waiter blocks those behind it
/// for three heartbeats, at most 9 s.
///
/// A reader that asks for the write lock waits for itself: release the read guard first. Readers of
/// one phase share a fencing token; every new phase and every writer has a greater one.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// let catalogue = client.rw_lock("catalogue");
/// let (one, another) = (catalogue.read().await?, catalogue.read().await?);
/// assert!(catalogue.try_write().await.is_err());
/// one.release().await?;
/// another.release().await?;
/// catalogue.write().await?.run(async |guard| println!("term {}", guard.fencing_token())).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a lock does nothing until it is acquired"]
pub struct RwLock {
    terms: Terms,
}

impl Client {
    /// The readers-writer lock on `name`: many readers or one writer. A writer holds the same lock
    /// as [`lock`](Self::lock) of that name.
    pub fn rw_lock(&self, name: impl Into<String>) -> RwLock {
        RwLock {
            terms: Terms::new(self, [name]),
        }
    }
}

impl RwLock {
    /// Acquires the lock to read, waiting its turn as long as [`with_wait`](Self::with_wait) says.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn read(&self) -> Result<Guard> {
        self.terms.take(Mode::Read).await
    }

    /// Acquires the lock to read if no writer holds it or waits for it.
    ///
    /// # Errors
    ///
    /// As [`Lock::try_acquire`](crate::Lock::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn try_read(&self) -> Result<Guard> {
        self.terms.try_to_take(Mode::Read).await
    }

    /// Acquires the lock to write, waiting its turn as long as [`with_wait`](Self::with_wait) says.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn write(&self) -> Result<Guard> {
        self.terms.take(Mode::Exclusive).await
    }

    /// Acquires the lock to write if nobody holds it or waits for it.
    ///
    /// # Errors
    ///
    /// As [`Lock::try_acquire`](crate::Lock::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn try_write(&self) -> Result<Guard> {
        self.terms.try_to_take(Mode::Exclusive).await
    }
}

terms!(RwLock);
