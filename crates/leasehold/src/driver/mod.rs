//! What happens between a caller and a store: waiting, renewing, releasing, noticing loss.
//!
//! The algorithms are in `leasehold-core`; here they meet a backend, a clock and a runtime. Three
//! tasks run for each client: the *watchdog* renews, the *reaper* finishes releases nobody waits
//! for, and the *pump* hands the store's events to those they are about. Acquiring itself runs in
//! the caller's task.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use leasehold_core::{Name, Owner};
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{progress::Job, shared::Shared};
use crate::{
    backend::{ErasedBackend, Events},
    error::{Error, ErrorKind, Result},
    runtime::OwnThread,
};

pub(crate) mod acquire;
pub(crate) mod acquire_all;
mod admission;
pub(crate) mod adopt;
pub(crate) mod ask;
mod backlog;
pub(crate) mod extend;
pub(crate) mod held;
mod keys;
mod latency;
pub(crate) mod meter;
mod progress;
mod pump;
mod reaper;
mod registry;
pub(crate) mod release;
mod schedule;
mod shared;
mod story;
mod watchdog;

pub(crate) use self::{shared::Settings, story::millis};

#[cfg(test)]
mod tests;

/// One client's machinery. Clients and guards share it; when the last is gone, its tasks finish
/// what is queued and end.
#[derive(Debug)]
pub(crate) struct Driver {
    pub(crate) shared: Arc<Shared>,
    reaper: mpsc::UnboundedSender<Job>,
    /// Ends the watchdog and the pump.
    _stop: DropGuard,
    _thread: Option<OwnThread>,
}

impl Driver {
    /// Starts the tasks on `runtime`.
    pub(crate) fn start(
        backend: Arc<dyn ErasedBackend>,
        settings: Settings,
        runtime: &Handle,
        thread: Option<OwnThread>,
    ) -> Arc<Self> {
        let shared = Arc::new(Shared::new(backend, settings));
        let events = shared.backend.attach(&shared.client);
        let (reaper, stop) = Self::spawn_tasks(&shared, events, runtime);
        Arc::new(Self {
            shared,
            reaper,
            _stop: stop.drop_guard(),
            _thread: thread,
        })
    }

    fn spawn_tasks(
        shared: &Arc<Shared>,
        events: Events,
        runtime: &Handle,
    ) -> (mpsc::UnboundedSender<Job>, CancellationToken) {
        let stop = CancellationToken::new();
        let (sender, jobs) = mpsc::unbounded_channel();
        let reaper = reaper::run(Arc::clone(shared), jobs);
        let watchdog = watchdog::run(Arc::clone(shared), sender.downgrade());
        let pump = pump::run(Arc::clone(shared), events);
        let ending = || Ending(Arc::clone(shared), stop.clone());
        runtime.spawn(reaper);
        runtime.spawn(ending().supervise(watchdog));
        runtime.spawn(ending().supervise(pump));
        (sender, stop)
    }

    /// Refuses what cannot be served: in a forked child, after `shutdown`, without a runtime.
    pub(crate) fn check_usable(&self) -> Result<()> {
        if self.shared.is_forked() {
            let refused = "this client belongs to another process: reconnect after a fork";
            return Err(Error::new(ErrorKind::Unavailable, refused));
        }
        self.check_open()
    }

    fn check_open(&self) -> Result<()> {
        let shared = &self.shared;
        let refused = if shared.closing.load(Ordering::Acquire) {
            "this client was shut down"
        } else if shared.has_ended() {
            "this client's runtime has shut down or its background task panicked: reconnect"
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Unavailable, refused))
    }

    /// Releases `owner`'s lock, or withdraws it from the queue, without anyone waiting for it.
    fn reap(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
        ttl: Duration,
        releasing: Option<registry::Releasing>,
    ) {
        if self.shared.is_forked() {
            // Dropping it takes a mutex that a thread of the parent may have held.
            return std::mem::forget(releasing);
        }
        let mut job = self.shared.job(name.clone(), owner.clone(), min_hold, ttl);
        job.releasing = releasing;
        if self.reaper.send(job).is_err() {
            tracing::warn!(
                target: "leasehold", %name,
                "not released: the runtime has shut down; the lock expires with its TTL"
            );
        }
    }

    /// Stops giving locks, releases what is held, and waits for the queued releases and for those
    /// that were still acquiring. `false` when some are not confirmed, or not within `limit`.
    pub(crate) async fn shut_down(&self, limit: Duration) -> Result<bool> {
        let shared = &self.shared;
        if shared.is_forked() {
            self.check_usable()?;
        }
        let before = shared.reaping.unconfirmed();
        shared.closing.store(true, Ordering::Release);
        shared.registry.wake_all();
        for lease in shared.registry.held() {
            if lease.release(shared.clock.now()).is_held() {
                lease.give_signal();
                let (min_hold, releasing) = (lease.min_hold(), shared.forget(&lease));
                self.reap(
                    &lease.name,
                    &lease.owner,
                    min_hold,
                    lease.longest(),
                    releasing,
                );
            }
        }
        let until = shared.clock.now().after(limit);
        Ok(tokio::select! { biased;
            () = shared.reaping.idle() => shared.reaping.unconfirmed() == before,
            () = shared.clock.sleep_until(until) => false,
        })
    }
}

/// Fails the client's callers when a task panics or its runtime is dropped.
struct Ending(Arc<Shared>, CancellationToken);

impl Ending {
    async fn supervise(self, task: impl Future<Output = ()>) {
        tokio::select! { biased; () = self.1.cancelled() => {} () = task => {} }
        // The pump may finish early: a store need not send events.
        self.1.cancelled().await;
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        if !self.1.is_cancelled() {
            self.0.ended.store(true, Ordering::Release);
            self.0.registry.wake_all();
            let held = self.0.registry.held();
            held.iter().for_each(|held| held.give_signal());
        }
    }
}
