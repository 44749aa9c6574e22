//! The operations of a client, and what must be true in the store when one reports success.

use std::time::Duration;

use leasehold::{Client, ErrorKind, Guard, Result};
use leasehold_testkit::UnlessBusy;
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

use self::Operation::*;
use super::store::{Site, TTL, unique};

/// How long an operation runs before it is cancelled.
const PATIENCE: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Acquire,
    AcquireHeld,
    /// Of a free lock, retrying after the fault.
    AcquireRetrying,
    /// Joins another reader.
    Read,
    MultiLock,
    /// Waits for a held lock, and is cancelled.
    Wait,
    Renew,
    Extend,
    Downgrade,
    Release,
    /// Drops the future of a release.
    CancelRelease,
    /// Releases while another client waits.
    HandOff,
    /// Releases during the minimum hold.
    ReleaseEarly,
    ForceRelease,
    Inspect,
    List,
}

pub(super) fn supported(site: &Site) -> Vec<Operation> {
    let can = site.witness.capabilities();
    let mut all = vec![MultiLock, Acquire, AcquireHeld, Wait, Renew, Extend];
    all.extend([AcquireRetrying, Release, ForceRelease, Inspect, List]);
    all.extend(can.shared.then_some(Read));
    all.extend(can.downgrade.then_some(Downgrade));
    all.extend(can.fair.then_some(HandOff));
    all.extend(can.min_hold.then_some(ReleaseEarly));
    all
}

/// One operation on names of its own.
pub(super) struct Case {
    pub(super) operation: Operation,
    pub(super) name: String,
    site: Site,
    client: Client,
    begun: Instant,
    /// Held by the client or by the witness.
    guards: Vec<Guard>,
    waiter: Option<JoinHandle<Result<Guard>>>,
}

impl Case {
    /// Takes the locks that the operation needs, before any fault.
    pub(super) async fn new(
        site: &Site,
        client: &Client,
        operation: Operation,
        fault: &str,
    ) -> Self {
        let (name, begun) = (unique(&format!("{operation:?}-{fault}")), Instant::now());
        let (own, other) = (client.lock(&name), site.witness.lock(&name));
        let guard = match operation {
            Acquire | AcquireRetrying | MultiLock => None,
            Read => Some(site.witness.rw_lock(&name).read().await),
            AcquireHeld | Wait | ForceRelease | Inspect | List => Some(other.acquire().await),
            Renew | Extend | Downgrade | Release | CancelRelease | HandOff => {
                Some(own.acquire().await)
            }
            ReleaseEarly => Some(own.with_min_hold(TTL).acquire().await),
        };
        let mut waiter = None;
        if operation == HandOff {
            waiter = Some(tokio::spawn(
                async move { other.with_wait(TTL).acquire().await },
            ));
            site.until(&name, |it| !it.waiters.is_empty()).await;
        }
        let guards = Vec::from_iter(guard.transpose().unwrap());
        let (site, client) = (site.clone(), client.clone());
        Self {
            operation,
            name,
            site,
            client,
            begun,
            guards,
            waiter,
        }
    }

    /// Runs the operation and checks its answer. Returns whether it succeeded.
    pub(super) async fn run(&mut self) -> bool {
        let outcome = self.call().await;
        if let Err(error) = &outcome {
            let is_outage = matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Ambiguous);
            assert!(
                is_outage && error.is_retryable(),
                "{}: {error:?}",
                self.name
            );
        }
        for guard in self
            .guards
            .iter()
            .filter(|_| self.operation != ForceRelease)
        {
            guard.check().expect("a failure is not a loss");
            self.site.assert_backed(guard).await;
        }
        outcome.is_ok()
    }

    async fn call(&mut self) -> Result<()> {
        let Self {
            site,
            client,
            name,
            guards,
            ..
        } = self;
        let (lock, name) = (client.lock(&*name), name.as_str());
        let owner = guards
            .first()
            .map(|it| it.owner().to_string())
            .unwrap_or_default();
        match self.operation {
            Acquire => guards.push(lock.try_acquire().await.unless_busy()?.expect(name)),
            AcquireRetrying => match lock.with_wait(PATIENCE * 3).acquire().await {
                // With a new owner for each attempt, it waits until the last one is withdrawn.
                Err(it) if it.kind() == ErrorKind::Busy && client.capabilities().fresh_owners => {}
                guard => guards.push(guard?),
            },
            AcquireHeld => assert!(lock.try_acquire().await.unless_busy()?.is_none(), "{name}"),
            Read => guards.push(
                client
                    .rw_lock(name)
                    .try_read()
                    .await
                    .unless_busy()?
                    .expect(name),
            ),
            MultiLock => {
                let both = client.lock_all([name, &format!("{name}-second")]);
                for guard in both
                    .try_acquire()
                    .await
                    .unless_busy()?
                    .expect(name)
                    .guards()
                {
                    site.assert_backed(guard).await;
                }
            }
            Wait => {
                let waited = timeout(PATIENCE, lock.acquire()).await;
                waited.expect_err(name);
            }
            Renew => drop(guards[0].extend(TTL).await?),
            Extend => drop(guards[0].extend(TTL * 6 / 5).await?),
            Downgrade => *guards = vec![guards.remove(0).downgrade().await?],
            Release | HandOff | ReleaseEarly => guards.remove(0).release().await?,
            CancelRelease => drop(timeout(PATIENCE, guards.remove(0).release()).await),
            ForceRelease => drop(client.force_release(name, &owner).await?),
            Inspect => assert_eq!(client.inspect(name).await?.holders.len(), 1, "{name}"),
            List => assert_eq!(client.list(name).await?.len(), 1, "{name}"),
        }
        if matches!(self.operation, Release | HandOff | ForceRelease) {
            assert_eq!(site.record(name, &owner).await, None, "{name}: released");
        }
        Ok(())
    }

    /// Drops the guards, which releases them in the background.
    pub(super) fn release_all(&mut self) {
        self.guards.clear();
    }

    /// After recovery nothing is left, except a minimum hold.
    pub(super) async fn assert_clean(self) {
        let (site, name) = (&self.site, &self.name);
        if let Some(waiter) = self.waiter {
            drop(waiter.await.unwrap().unwrap());
        }
        if self.operation == ReleaseEarly {
            let is_kept = !site.status(name).await.is_free();
            return assert!(is_kept || self.begun.elapsed() > TTL, "{name}: freed early");
        }
        site.until_empty(name).await;
        if self.operation == MultiLock {
            site.until_empty(&format!("{name}-second")).await;
        }
    }
}
