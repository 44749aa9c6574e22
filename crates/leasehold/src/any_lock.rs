use std::{future::poll_fn, pin::Pin, sync::Arc, task::Poll, time::Duration};

use leasehold_core::backoff::jittered;

use crate::{
    client::Client,
    driver::acquire::spec::LockSpec,
    error::{ErrorKind, Result},
    guard::Guard,
    request::LockRequest,
    terms::{Terms, UnlessBusy, take, terms},
    wait::budget::WaitBudget,
};

/// In so many queues a caller waits at once. If it dies, it delays each of them.
const QUEUES: usize = 8;

/// How often a waiter tries the other names at most.
const POLL: Duration = Duration::from_secs(1);

/// Any one of several locks, as for devices, test accounts or worker ids.
///
/// A call tries the names in a random order. If all are busy, it waits in the queues of up
/// to eight, and tries the others again every few seconds. Its guard is that of an ordinary
/// [`Lock`](crate::Lock), and has the name that it got.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// let gpus = client.lock_any(["gpu/0", "gpu/1"]);
/// let (one, another) = (gpus.acquire().await?, gpus.acquire().await?);
/// assert_ne!(one.name(), another.name());
/// one.run(async |guard| println!("training on {}", guard.name())).await?;
/// another.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a lock does nothing until it is acquired"]
pub struct AnyLock {
    terms: Terms,
}

impl Client {
    /// Any one of these locks. They are 1 to 256 different names.
    pub fn lock_any(&self, names: impl IntoIterator<Item = impl Into<String>>) -> AnyLock {
        let (client, request) = (self.clone(), LockRequest::any(names));
        AnyLock {
            terms: Terms { client, request },
        }
    }
}

impl AnyLock {
    /// As [`Lock::with_min_hold`](crate::Lock::with_min_hold), for the name that a call gets.
    pub const fn with_min_hold(mut self, span: Duration) -> Self {
        self.terms.request.min_hold = Some(span);
        self
    }

    /// Acquires one of the locks, waiting as long as [`with_wait`](Self::with_wait) says.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire), naming one of the locks; `Invalid` for no name,
    /// too many, or a repeated one.
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn acquire(&self) -> Result<Guard> {
        let Terms { client, request } = &self.terms;
        Ok(client.acquire(request).await?.guards.remove(0))
    }

    /// Acquires one of the locks that is free and has no waiter.
    ///
    /// # Errors
    ///
    /// As [`Lock::try_acquire`](crate::Lock::try_acquire) and [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire).
    pub async fn try_acquire(&self) -> Result<Guard> {
        self.clone().with_wait(Duration::ZERO).acquire().await
    }
}

terms!(settings AnyLock);

/// Acquires one of `asks`, waiting up to `wait`.
pub(crate) async fn take_any(client: &Client, asks: &[LockSpec], wait: Duration) -> Result<Guard> {
    let mut asks = shuffled(client, asks);
    let turn = asks[0].min_hold.map(|_| Arc::default());
    asks.iter_mut().for_each(|it| it.hold_turn = turn.clone());
    let budget = WaitBudget::new(client, &asks, wait);
    let taken = match try_each(&budget, &asks).await {
        Err(error) if error.is_retryable() && !budget.left().is_zero() => {
            let (queued, others) = asks.split_at(QUEUES.min(asks.len()));
            let waits = queued
                .iter()
                .map(|it| Box::pin(take(client, it, budget.left())));
            tokio::select! { biased;
                taken = budget.bound(first_granted(waits.collect())) => taken,
                taken = keep_trying(client, others), if !others.is_empty() => taken,
            }
        }
        taken => taken,
    };
    taken.map_err(|error| match error.kind() {
        ErrorKind::Busy => error.with_remark(", and no other name was free"),
        _ => error,
    })
}

/// In a fixed order, all callers would wait in the same queues.
fn shuffled(client: &Client, asks: &[LockSpec]) -> Vec<LockSpec> {
    let mut asks = asks.to_vec();
    asks.sort_by_cached_key(|_| client.driver().shared.random.dice());
    asks
}

/// Tries each lock once. A failure ends the pass, or an outage would cost a timeout for each name.
async fn try_each(budget: &WaitBudget<'_>, asks: &[LockSpec]) -> Result<Guard> {
    let attempt = |ask| budget.bound(take(budget.client, ask, Duration::ZERO));
    for ask in &asks[1..] {
        if let Some(guard) = attempt(ask).await.unless_busy()? {
            return Ok(guard);
        }
    }
    attempt(&asks[0]).await
}

/// Tries these locks again and again, for about a fifth of the time. The pause is capped, because a
/// pass can last as long as an outage.
async fn keep_trying(client: &Client, asks: &[LockSpec]) -> Result<Guard> {
    let shared = &client.driver().shared;
    let (clock, mut pause) = (&shared.clock, POLL);
    loop {
        let began = clock.now().after(jittered(pause, shared.random.dice()));
        clock.sleep_until(began).await;
        for ask in asks {
            match take(client, ask, Duration::ZERO).await {
                Err(error) if error.is_retryable() => {}
                taken => return taken,
            }
        }
        pause = ((clock.now() - began) * 4).clamp(POLL, 10 * POLL);
    }
}

/// The first grant, or the first error that waiting does not fix, or else the last. Dropping the other
/// `waits` leaves their queues, and gives back what they have been granted.
async fn first_granted(
    mut waits: Vec<Pin<Box<impl Future<Output = Result<Guard>> + Send>>>,
) -> Result<Guard> {
    poll_fn(|context| {
        for at in (0..waits.len()).rev() {
            match waits[at].as_mut().poll(context) {
                Poll::Pending => {}
                Poll::Ready(Err(error)) if error.is_retryable() && waits.len() > 1 => {
                    drop(waits.remove(at));
                }
                ended @ Poll::Ready(_) => return ended,
            }
        }
        Poll::Pending
    })
    .await
}
