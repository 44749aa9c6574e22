//! Repeats a client's latest releases, which a rollback may have undone.
//!
//! A restored mutex would block its name until it expires. A new reader or permit would join a restored
//! one, and get its old token.

use std::{
    collections::{BTreeSet, VecDeque},
    future::pending,
};

use leasehold_core::{Instant, Mode};
use redis::Pipeline;

use crate::{
    backend::redis::{
        connection::{Connection, Fault, Timeouts},
        release::Release,
        reply::data,
    },
    sync::Mutex,
};

/// How many releases of each kind a client can repeat.
const REMEMBERED: usize = 1024;
/// How many are dealt with at once. They are few, so that a fleet's delay no other request.
const IN_FLIGHT: usize = 16;

/// Mutexes have a ring of their own, because there are many more of them.
#[derive(Debug, Default)]
pub(in crate::backend::redis) struct Releases {
    exclusive: Ring,
    shared: Ring,
    /// The slots of the epoch keys whose servers have had only some of the repeats.
    unfinished: Mutex<BTreeSet<u16>>,
}

/// Releases, each with the time at which its lease would have expired. The oldest is first.
#[derive(Debug, Default)]
struct Ring(Mutex<VecDeque<(Release, Instant)>>);

impl Releases {
    /// Whether an earlier connection has ended while it repeated the releases.
    pub(super) fn is_unfinished(&self, slot: u16) -> bool {
        self.unfinished.lock().contains(&slot)
    }

    pub(in crate::backend::redis) fn note(&self, release: Release, mode: Mode, expiry: Instant) {
        let ring = match mode {
            Mode::Exclusive => &self.exclusive,
            _ => &self.shared,
        };
        let mut ring = ring.0.lock();
        if ring.len() == REMEMBERED {
            ring.pop_front();
        }
        ring.push_back((release, expiry));
    }
}

impl Ring {
    /// Those whose leases a server could still have, the latest first.
    fn unexpired(&self, now: Instant) -> Vec<Release> {
        let ring = self.0.lock();
        let unexpired = ring.iter().rev().filter(|(_, expiry)| now < *expiry);
        unexpired.map(|(release, _)| release.clone()).collect()
    }
}

impl Connection {
    /// Repeats the releases after each rollback. Never returns.
    pub(in crate::backend::redis) async fn repeat_releases(&self) {
        let Some(recovery) = self.grace.recovery() else {
            return pending().await;
        };
        let mut is_rolled_back = self.grace.is_rolled_back.subscribe();
        loop {
            drop(is_rolled_back.wait_for(|it| *it).await);
            self.grace.is_rolled_back.send_replace(false);
            let releases = &recovery.releases;
            let slot = self.grace.config.shard.slot();
            releases.unfinished.lock().insert(slot);
            if self.repeat(releases).await.is_ok() {
                releases.unfinished.lock().remove(&slot);
            }
        }
    }

    async fn repeat(&self, releases: &Releases) -> Result<(), Fault> {
        let config = &self.grace.config;
        let clock = &config.clock;
        let shared = releases.shared.unexpired(clock.now());
        let exclusive = releases.exclusive.unexpired(clock.now());
        // A client that only reads must not begin the period.
        if shared.is_empty() && exclusive.is_empty() {
            return Ok(());
        }
        let period = self.grace_period().await?;
        // If that has found a period, it is the rollback that is being dealt with.
        self.grace.is_rolled_back.send_replace(false);
        // These must be gone before anything is granted.
        for releases in shared.chunks(IN_FLIGHT) {
            self.send_again(releases.iter()).await;
        }
        // These only delay a waiter, so they must not compete with the reclaims.
        if let Some(period) = period {
            clock.sleep_until(period.end).await;
        }
        for releases in exclusive.chunks(IN_FLIGHT) {
            // Few have been restored, and reading a key costs the server far less than a script.
            let mut reads = Pipeline::new();
            for release in releases {
                reads.cmd("GET").arg(config.prefix().lock(&release.name));
            }
            let values = self.ask_all(&reads).await?;
            let restored = releases.iter().zip(&values).filter(|(release, value)| {
                data(value).is_some_and(|it| it.starts_with(release.owner.as_str().as_bytes()))
            });
            self.send_again(restored.map(|(release, _)| release)).await;
        }
        Ok(())
    }

    async fn send_again(&self, releases: impl Iterator<Item = &Release> + Send) {
        let calls = Vec::from_iter(releases.map(|it| it.call(&self.grace.config)));
        if !calls.is_empty() {
            // Errors are expected, because in a cluster another primary may have the name.
            self.run_all(&calls, Timeouts::CALL).await;
        }
    }
}
