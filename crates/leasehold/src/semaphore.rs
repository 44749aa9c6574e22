use std::time::Duration;

use leasehold_core::Mode;

use crate::{
    client::Client,
    error::Result,
    guard::Guard,
    terms::{Terms, terms},
};

/// A semaphore by name: at most so many permits are out at once.
///
/// Every permit has an owner and a lease, so a crashed holder's permits return after one TTL. A
/// late or repeated release adds no permits.
///
/// All users of a name must give the same limit. With a different one, a non-blocking attempt fails
/// with `Conflict`, and a waiter waits until the current holders have released. Holders that
/// overlap share a fencing token, so it does not tell a late holder from its successor: a semaphore
/// bounds load, it does not guard data.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// # async fn transcode() {}
/// let encoders = client.semaphore("encoders", 2);
/// let (one, another) = (encoders.acquire().await?, encoders.acquire().await?);
/// assert!(encoders.try_acquire().await.is_err());
/// one.run(async |_| transcode().await).await?; // and gives the permit back
/// another.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a semaphore does nothing until a permit is acquired"]
pub struct Semaphore {
    terms: Terms,
    permits: u32,
}

impl Client {
    /// The semaphore `name` of `permits` permits: 1 to 1 000 000, the same for all who use it.
    pub fn semaphore(&self, name: impl Into<String>, permits: u32) -> Semaphore {
        Semaphore {
            terms: Terms::new(self, [name]),
            permits,
        }
    }
}

impl Semaphore {
    /// How many permits there are in all.
    #[must_use]
    pub const fn permits(&self) -> u32 {
        self.permits
    }

    /// Keeps each permit taken for at least this long after its grant, also after a release. That
    /// makes a rate limit: no window of this length has more grants than there are permits.
    ///
    /// A permit also counts while its work runs. A caller without this setting is not limited.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let minute = std::time::Duration::from_secs(60);
    /// let mails = client.semaphore("mails", 2).with_min_hold(minute);
    /// mails.acquire().await?.release().await?;
    /// mails.acquire().await?.release().await?;
    /// assert!(mails.try_acquire().await.is_err());
    /// # Ok(())
    /// # }
    /// ```
    pub const fn with_min_hold(mut self, span: Duration) -> Self {
        self.terms.request.min_hold = Some(span);
        self
    }

    /// Acquires one permit, waiting its turn as long as [`with_wait`](Self::with_wait) says.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire); `Invalid` for a number of permits outside 1 to
    /// 1 000 000.
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn acquire(&self) -> Result<Guard> {
        self.acquire_many(1).await
    }

    /// Acquires one permit if one is free and nobody waits.
    ///
    /// # Errors
    ///
    /// As [`Lock::try_acquire`](crate::Lock::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn try_acquire(&self) -> Result<Guard> {
        self.try_acquire_many(1).await
    }

    /// Acquires `count` permits at once under one guard, waiting its turn as long as
    /// [`with_wait`](Self::with_wait) says.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let gigabytes = client.semaphore("memory of host 7", 64);
    /// let large = gigabytes.acquire_many(48).await?;
    /// assert!(gigabytes.try_acquire_many(20).await.is_err());
    /// # large.release().await
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`acquire`](Self::acquire); `Invalid` if `count` is zero or exceeds the limit.
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn acquire_many(&self, count: u32) -> Result<Guard> {
        self.terms.take(self.mode(count)?).await
    }

    /// Acquires `count` permits at once if they are free and nobody waits.
    ///
    /// # Errors
    ///
    /// As [`try_acquire`](Self::try_acquire) and [`acquire_many`](Self::acquire_many).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn try_acquire_many(&self, count: u32) -> Result<Guard> {
        self.terms.try_to_take(self.mode(count)?).await
    }

    fn mode(&self, count: u32) -> Result<Mode> {
        Ok(Mode::permits(self.permits, count)?)
    }
}

terms!(Semaphore);
