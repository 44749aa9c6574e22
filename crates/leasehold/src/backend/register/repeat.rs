//! Repeats this process's latest [releases](crate::backend::common::clients::releases) after a failover, whose
//! standby may still show their holders and waiters.
//!
//! That begins when the grace period ends, so that it cannot delay a reclaim. Unlike on Redis, no token
//! depends on it, because every new holder gets one above the new base.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
    future::pending,
    mem,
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
        common::clients::{activity, releases::Repeat},
    },
    task::JoinSet,
};

/// The pause before the names that have failed are tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// After this time, the rest waits for the next reconnect, so that an idle client comes to rest.
const TIME_LIMIT: Duration = Duration::from_secs(60);

impl<R: Register> Shared<R> {
    /// Repeats the releases once for each new grace period. Never returns.
    pub(super) async fn repeat_after_failovers(self: &Arc<Self>) {
        let mut finished = self.register.grace_period();
        loop {
            let period = self.register.grace_period();
            let repeat = async {
                if period != finished {
                    if let Some(grace) = self.grace(&[]) {
                        self.clock.sleep_until(grace.end).await;
                    }
                    if (self.clock.within(TIME_LIMIT, self.repeat_releases()).await).is_some() {
                        finished = period;
                    }
                }
                pending().await
            };
            tokio::select! { biased; () = self.reconnected.notified() => {} () = repeat => {} }
        }
    }

    /// It includes the leases that have expired since. A process on another machine cannot know that,
    /// and would wait for them once more.
    async fn repeat_releases(self: &Arc<Self>) {
        let mut by_name = BTreeMap::<Name, Vec<Repeat>>::new();
        for ring in [&self.releases.shared, &self.releases.exclusive] {
            for it in ring.repeats(self.clock.now()) {
                by_name.entry(it.release.name.clone()).or_default().push(it);
            }
        }
        // A standby lacks the latest commits.
        let mut names = Vec::from_iter(by_name);
        names
            .sort_by_cached_key(|(_, repeats)| Reverse(repeats.iter().map(|it| it.answered).max()));
        let attempt = |(name, repeats): (Name, Vec<Repeat>)| {
            let shared = Arc::clone(self);
            async move {
                let send = || shared.release_restored(&name, &repeats);
                let failure = activity::track(shared.activity.as_slice(), send)
                    .await
                    .err()?;
                tracing::debug!(%name, %failure, "the releases could not be repeated");
                failure.is_transient().then_some((name, repeats))
            }
        };
        while !names.is_empty() {
            for some in mem::take(&mut names).chunks(self.background_concurrency()) {
                let attempts = JoinSet::from_iter(some.iter().cloned().map(attempt));
                names.extend(attempts.join_all().await.into_iter().flatten());
            }
            if !names.is_empty() {
                self.clock.sleep_until(self.clock.now().after(PAUSE)).await;
            }
        }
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
