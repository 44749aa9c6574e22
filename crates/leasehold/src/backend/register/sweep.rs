//! Clears away what holders and waiters have left under names that nobody uses any more.

use std::{sync::Arc, time::Duration};

use leasehold_core::register::Command;

use super::{
    interface::{Register, SweepRange},
    store::Shared,
    unwind::catch_panic,
};
use crate::backend::{CallContext, Failure, Name};

/// From the end of one pass to the start of the next.
const INTERVAL: Duration = Duration::from_secs(600);

/// The pause between two steps doubles within these bounds while they find little, so that a fleet
/// of clients does not keep scanning a large table.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// A step that finds this many names is followed by the shortest pause.
const MANY: usize = 16;

impl<R: Register> Shared<R> {
    /// Sweeps now and then, and never returns. The first time comes at random, so that of many
    /// short-lived processes some do it too.
    pub(super) async fn sweep(self: &Arc<Self>) {
        let first = INTERVAL.mul_f64(self.random.bits() as f64 / u64::MAX as f64);
        // A walk can take hours, so the purge has its own timer.
        tokio::select! { biased;
            () = self.periodically(first, || self.purge()) => {}
            () = self.periodically(first, || self.walk()) => {}
        }
    }

    /// Removes what can be found without a walk.
    pub(super) async fn purge(self: &Arc<Self>) -> Result<(), Failure> {
        self.history.prune(self.now());
        self.clear(&self.names.expired(self.now())).await;
        catch_panic(self.register.purge(CallContext::NORMAL)).await?
    }

    /// Walks all keys once, from both ends. From one end alone, it would never catch up with names
    /// that rise faster than it advances.
    pub(super) async fn walk(self: &Arc<Self>) -> Result<(), Failure> {
        let mut range = SweepRange::default();
        let mut pause = PAUSE.0;
        loop {
            let (keys, last) =
                catch_panic(self.register.stale_keys(CallContext::NORMAL, &range)).await??;
            let own = keys.iter().filter_map(|it| it.strip_prefix(&*self.prefix));
            let names = Vec::from_iter(own.filter_map(|it| Name::new(it).ok()));
            self.clear(&names).await;
            match last {
                None => return Ok(()),
                Some(_) if range.is_descending => range.before = last,
                Some(last) => range.after = last,
            }
            if names.len() < MANY {
                range.is_descending = !range.is_descending;
                pause = PAUSE.1.min(pause * 2);
            } else {
                pause = PAUSE.0;
            }
            self.rest(pause).await;
        }
    }

    /// Runs `pass` after `pause`, and then at every [`INTERVAL`].
    async fn periodically<F>(&self, mut pause: Duration, pass: impl Fn() -> F + Send)
    where
        F: Future<Output = Result<(), Failure>> + Send,
    {
        loop {
            self.rest(pause).await;
            if let Err(failure) = pass().await {
                tracing::debug!(%failure, "cleanup of expired locks failed");
            }
            pause = INTERVAL;
        }
    }

    async fn clear(self: &Arc<Self>, names: &[Name]) {
        for some in names.chunks(self.background_concurrency()) {
            let clear = |name| self.submit(name, Command::EXPIRE);
            for answer in Vec::from_iter(some.iter().map(clear)) {
                let _ = answer.await;
            }
            self.rest(Duration::ZERO).await;
        }
    }

    /// Waits for `pause`, and for as long as the clients are idle.
    async fn rest(&self, pause: Duration) {
        self.clock.sleep_until(self.clock.now().after(pause)).await;
        if let Some(activity) = &self.activity {
            activity.until_active().await;
        }
    }
}
