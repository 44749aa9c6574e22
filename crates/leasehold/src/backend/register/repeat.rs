//! Repeats this process's latest [releases](crate::backend::common::releases) after a failover, whose
//! standby may still show their holders and waiters.
//!
//! That begins when the grace period ends, so that it cannot delay a reclaim. Unlike on Redis, no token
//! depends on it, because every new holder gets one above the new base.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use leasehold_core::register::Command;

use super::{
    interface::Register,
    store::{Shared, closed},
    unwind::catch_panic,
};
use crate::{
    backend::{
        CallContext, Failure, Name,
        common::{activity, releases::Repeat},
    },
    task::JoinSet,
};

/// The pauses before the attempts for one name, in seconds.
const PAUSES: [u64; 4] = [0, 1, 2, 4];

impl<R: Register> Shared<R> {
    /// Repeats the releases once for each grace period. Never returns.
    pub(super) async fn repeat_after_failovers(self: &Arc<Self>) {
        let mut finished = None;
        loop {
            self.reconnected.notified().await;
            let period = self.register.grace_period();
            if period == finished {
                continue;
            }
            if let Some(grace) = self.grace(&[]) {
                self.clock.sleep_until(grace.end).await;
            }
            match self.repeat_releases().await {
                Ok(()) => finished = period,
                Err(failure) => tracing::debug!(%failure, "the releases are not repeated yet"),
            }
        }
    }

    /// It includes the leases that have expired since. A process on another machine cannot know that,
    /// and would wait for them once more.
    async fn repeat_releases(self: &Arc<Self>) -> Result<(), Failure> {
        let mut by_name = BTreeMap::<Name, Vec<Repeat>>::new();
        for ring in [&self.releases.shared, &self.releases.others] {
            for it in ring.repeats(self.clock.now()) {
                by_name.entry(it.release.name.clone()).or_default().push(it);
            }
        }
        // A standby lacks the latest commits.
        let mut names = Vec::from_iter(by_name);
        names
            .sort_by_cached_key(|(_, repeats)| Reverse(repeats.iter().map(|it| it.answered).max()));
        for some in names.chunks(self.background_concurrency()) {
            let tasks = (some.iter().cloned())
                .map(|(name, repeats)| Arc::clone(self).repeat_with_retries(name, repeats));
            let results = JoinSet::from_iter(tasks).join_all().await;
            results.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Fails only if the store is unavailable. Any other failure is this name's own.
    async fn repeat_with_retries(
        self: Arc<Self>,
        name: Name,
        repeats: Vec<Repeat>,
    ) -> Result<(), Failure> {
        let mut result = Ok(());
        for pause in PAUSES.map(Duration::from_secs) {
            self.clock.sleep_until(self.clock.now().after(pause)).await;
            let attempt = || self.release_restored(&name, &repeats);
            result = activity::track(self.activity.as_slice(), attempt).await;
            if !result.as_ref().is_err_and(Failure::is_transient) {
                return Ok(());
            }
        }
        result
    }

    /// Sends those `repeats` whose owners hold `name` or wait for it. One read is enough, because an
    /// owner that has no line never gets one again.
    async fn release_restored(
        self: &Arc<Self>,
        name: &Name,
        repeats: &[Repeat],
    ) -> Result<(), Failure> {
        let (known, _) = catch_panic(self.read(CallContext::NORMAL, name, false)).await??;
        let entry = &known.value.entry;
        let holders = entry
            .members
            .iter()
            .filter(|it| !it.kept)
            .map(|it| &it.owner);
        let restored: HashSet<_> = holders
            .chain(entry.queue.iter().map(|it| &it.owner))
            .collect();
        let releases = repeats.iter().map(|it| &it.release);
        let answers = releases
            .filter(|it| restored.contains(&it.owner))
            .map(|it| self.submit(name, Command::Release(it.owner.clone(), it.min_hold)));
        for answer in Vec::from_iter(answers) {
            answer.await.unwrap_or_else(|_| Err(closed()))?;
        }
        Ok(())
    }
}
