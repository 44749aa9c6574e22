use std::time::Duration;

use leasehold_core::Instant;

use crate::{
    any_lock::take_any,
    client::Client,
    driver::acquire::{all::try_all, spec::LockSpec},
    error::{Error, ErrorKind, Result},
    expiry::take_for_scheduler,
    guard::Guard,
    multi_guard::MultiGuard,
    request::{self, LockRequest},
    terms::{Terms, take, terms},
    wait::{Wait, budget::WaitBudget},
};

/// Several locks at once: all or none, under one guard.
///
/// Where the store can, they are taken in one atomic step. When one of them is held, a call with a
/// wait takes them in sorted order, waiting in turn for each, so that callers who name the same
/// locks in another order never wait for each other in a circle, and single lockers cannot starve
/// them. A name given twice counts once.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// let accounts = client.lock_all(["accounts/7", "accounts/9"]);
/// let moved = accounts.acquire().await?.run(async |guard| guard.guards().len()).await?;
/// assert_eq!(moved, 2);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a lock does nothing until it is acquired"]
pub struct MultiLock {
    pub(crate) terms: Terms,
}

impl Client {
    /// Acquires what `request` describes: any lock type, on one name or several.
    ///
    /// # Errors
    ///
    /// As [`LockRequest::validate`] and [`Lock::acquire`](crate::Lock::acquire). After an error
    /// nothing is held.
    ///
    /// # Cancel safety
    ///
    /// Safe: what was acquired is released in the background.
    pub async fn acquire(&self, request: &LockRequest) -> Result<MultiGuard> {
        self.acquire_after(request, Duration::ZERO).await
    }

    /// [`acquire`](Self::acquire) for a call that has `spent` some of its wait on connecting.
    pub(crate) async fn acquire_after(
        &self,
        request: &LockRequest,
        spent: Duration,
    ) -> Result<MultiGuard> {
        let asks = request.asks(Some(self.defaults()))?;
        if request.leader_value.is_some() && !self.capabilities().notes {
            let store = self.capabilities().name;
            let reason = format!("the {store} store does not support leader election");
            return Err(Error::new(ErrorKind::Unsupported, reason)
                .with_hint("see the capability table in docs/choosing-a-backend.md"));
        }
        let wait = Wait::of(request, request.mode, self);
        let (began, left) = (self.clock().now(), wait.limit.saturating_sub(spent));
        let explain = |error| wait.explain(error, spent + (self.clock().now() - began));
        let guard = match &asks[..] {
            [ask] if request.confirm_expiry => {
                let taken = take_for_scheduler(self, ask, request.crash_hold);
                Guard::new(Box::pin(taken).await?).into()
            }
            [ask] => take(self, ask, left).await.map_err(explain)?.into(),
            _ if request.is_any => {
                let taken = Box::pin(take_any(self, &asks, left)).await;
                taken.map_err(explain)?.into()
            }
            asks => Box::pin(take_all(self, asks, left))
                .await
                .map_err(explain)?,
        };
        if let Some(value) = &request.leader_value {
            let published = guard.proclaim(value).await;
            // A shutdown is not a loss to a caller that never had the guard.
            self.driver().check_usable().and(published)?;
        }
        Ok(guard)
    }

    /// All of these locks or none, under one guard.
    pub fn lock_all<I, S>(&self, names: I) -> MultiLock
    where
        I: IntoIterator<Item = S>,
        S: Into<String>,
    {
        MultiLock {
            terms: Terms::new(self, names),
        }
    }
}

impl MultiLock {
    /// The most names one multi-lock may have.
    pub const MAX_NAMES: usize = request::MAX_NAMES;

    /// Acquires all locks, waiting in turn as long as [`with_wait`](Self::with_wait) says.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire), naming the lock; `Invalid` for no name or more
    /// than [`MAX_NAMES`](Self::MAX_NAMES). After an error none is held.
    ///
    /// # Cancel safety
    ///
    /// Safe: what was taken is released in the background.
    pub async fn acquire(&self) -> Result<MultiGuard> {
        self.terms.client.acquire(&self.terms.request).await
    }

    /// Acquires all locks if they are free and nobody waits for them.
    ///
    /// # Errors
    ///
    /// As [`Lock::try_acquire`](crate::Lock::try_acquire) and [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<MultiGuard> {
        let Terms { client, request } = &self.terms;
        let asks = request.asks(Some(client.defaults()))?;
        let shared = &client.driver().shared;
        let was_releasing = shared.is_releasing(&asks);
        let mut taken = take_at_once(client, &asks).await;
        if matches!(taken, Ok(Err(_))) && was_releasing {
            Box::pin(shared.expedite(&asks)).await;
            taken = take_at_once(client, &asks).await;
        }
        match taken {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                take_in_turn(&WaitBudget::new(client, &asks, Duration::ZERO), &asks).await
            }
            taken => taken?.map_err(|busy| {
                Error::busy(Duration::ZERO, None)
                    .with_lock_name(asks[busy].name.as_str())
                    .with_store(shared.settings.store.as_ref())
            }),
        }
    }
}

terms!(settings MultiLock);

/// Acquires all locks atomically if they are free, and otherwise queues for each.
async fn take_all(client: &Client, asks: &[LockSpec], wait: Duration) -> Result<MultiGuard> {
    let budget = WaitBudget::new(client, asks, wait);
    match budget.bound(take_at_once(client, asks)).await {
        Ok(Ok(guard)) => return Ok(guard),
        Ok(Err(busy)) if wait.is_zero() => return Box::pin(try_again(client, asks, busy)).await,
        Ok(Err(_)) => {}
        Err(error) if error.kind() == ErrorKind::Unsupported => {}
        Err(error) if error.is_retryable() && !budget.left().is_zero() => {}
        Err(error) => return Err(error),
    }
    take_in_turn(&budget, asks).await
}

/// Tries the `busy` lock alone, for an error that names its holder. The other locks stay untouched,
/// unless it has become free.
async fn try_again(client: &Client, asks: &[LockSpec], busy: usize) -> Result<MultiGuard> {
    let mut others = asks.to_vec();
    let freed = take(client, &others.remove(busy), Duration::ZERO).await?;
    let mut taken = MultiGuard::from(freed);
    if others.is_empty() {
        return Ok(taken);
    }
    let outcome = take_all(client, &others, Duration::ZERO).await;
    let Err(error) = outcome.and_then(|rest| {
        taken.guards.extend(rest.guards);
        taken.guards[..=busy].rotate_left(1);
        taken.check()
    }) else {
        return Ok(taken);
    };
    let _ = taken.release().await;
    client.driver().check_usable()?;
    Err(error)
}

/// The inner error is the index of a busy lock. `Unsupported` if the store cannot acquire so many
/// atomically.
async fn take_at_once(client: &Client, asks: &[LockSpec]) -> Result<Result<MultiGuard, usize>> {
    if !client.capabilities().multi_lock {
        return Err(Error::new(ErrorKind::Unsupported, "no atomic multi-lock"));
    }
    let held = try_all(client.driver(), asks).await?;
    Ok(held.map(|held| MultiGuard::new(held.into_iter().map(Guard::new).collect())))
}

/// Takes one after another, within one wait for all of them.
async fn take_in_turn(budget: &WaitBudget<'_>, asks: &[LockSpec]) -> Result<MultiGuard> {
    let client = budget.client;
    loop {
        let mut taken = MultiGuard::new(Vec::new());
        for ask in asks {
            // A step that fails shares its time with the rollback.
            let deadline = budget.step_deadline();
            let left = budget.left();
            let step = take(client, ask, left);
            // A call with a wait ends on time by itself, but a try does not.
            let step_deadline = if left.is_zero() {
                deadline
            } else {
                Instant::MAX
            };
            match budget.bound_by(step_deadline, step).await {
                Ok(guard) => taken.guards.push(guard),
                Err(error) => {
                    let _ = budget.bound_by(deadline, taken.release()).await;
                    return Err(error);
                }
            }
        }
        // One taken early can be lost while another was waited for: then none is held.
        let Err(error) = taken.check() else {
            return Ok(taken);
        };
        let _ = budget.bound(taken.release()).await;
        client.driver().check_usable()?;
        if budget.left().is_zero() {
            return Err(error);
        }
    }
}
