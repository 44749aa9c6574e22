//! Repeats a client's latest [releases](Releases), which a rollback may have undone.

use std::future::pending;

use leasehold_core::Instant;
use redis::{Pipeline, Value};

use crate::backend::{
    common::clients::releases::{Release, Releases, Ring},
    redis::{
        connection::{Connection, Fault, Timeouts},
        keys::Keys,
        reply::data,
    },
};

/// How many are dealt with at once. They are few, so that a fleet's delay no other request.
const IN_FLIGHT: usize = 16;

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
            let slot = self.grace.config.shard.slot();
            recovery.unfinished.lock().insert(slot);
            if self.repeat(&recovery.releases).await.is_ok() {
                recovery.unfinished.lock().remove(&slot);
            }
        }
    }

    async fn repeat(&self, releases: &Releases) -> Result<(), Fault> {
        let config = &self.grace.config;
        let clock = &config.clock;
        let shared = unexpired(&releases.shared, clock.now());
        let exclusive = unexpired(&releases.exclusive, clock.now());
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
            // Few have been restored, and reading two keys costs the server far less than a script.
            let mut reads = Pipeline::new();
            for release in releases {
                let keys = Keys::new(config.prefix(), &release.name);
                // In this order, a waiter that is served between the two is found.
                reads
                    .cmd("ZSCORE")
                    .arg(keys.queue())
                    .arg(release.owner.as_str());
                reads.cmd("GET").arg(keys.lock());
            }
            let values = self.ask_all(&reads).await?;
            let restored =
                (releases.iter().zip(values.as_chunks().0)).filter(|(release, [ticket, lock])| {
                    let owner = release.owner.as_str().as_bytes();
                    let waits = !matches!(ticket, Value::Nil | Value::ServerError(_));
                    waits || data(lock).is_some_and(|it| it.starts_with(owner))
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

/// Those whose leases a server could still have, the latest first.
fn unexpired(ring: &Ring, now: Instant) -> Vec<Release> {
    let repeats = ring.repeats(now).into_iter();
    let unexpired = repeats.filter(|it| now < it.expiry);
    unexpired.map(|it| it.release).collect()
}
