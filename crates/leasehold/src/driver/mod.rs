//! What happens between a caller and a store: waiting, renewing, releasing, noticing loss.
//!
//! The decisions are made in `leasehold-core`; here they meet a backend, a clock and a runtime.
//! Everything that happens to an owner is an event of its lifecycle, and `state.rs` performs the
//! actions that follow. Three tasks run for each client: the *watchdog* renews, the *reaper* sends
//! the releases that no caller sends, and the *pump* routes the store's events. Acquiring runs in
//! the caller's task.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use leasehold_core::{
    Instant, Name,
    lifecycle::{Event, Notification},
};
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{
    release::reaper::{self, Job},
    renew::watchdog,
    shutdown::{exit, orphan},
};
use crate::{
    backend::{Attachment, Backend, ClientHandle},
    error::{Error, ErrorKind, Result},
    runtime::OwnThread,
    task::spawn_on,
};

pub(crate) mod acquire;
mod admission;
pub(crate) mod adopt;
pub(crate) mod adoption_marker;
pub(crate) mod caller;
pub(crate) mod convert;
mod demand;
mod grace;
mod host;
mod in_runtime;
pub(crate) mod observer;
mod progress;
mod pump;
mod registry;
pub(crate) mod release;
pub(crate) mod renew;
mod shared;
mod shutdown;
pub(crate) mod signals;
mod state;
pub(crate) mod telemetry;

pub(crate) use self::{
    host::Host,
    shared::{Settings, Shared},
    telemetry::millis,
};

#[cfg(test)]
mod tests;

const SHUT_DOWN: &str = "this client was shut down";

/// One client's machinery. Clients and guards share it; when the last is gone, its tasks finish
/// what is queued and end.
#[derive(Debug)]
pub(crate) struct Driver {
    pub(crate) shared: Arc<Shared>,
    runtime: Handle,
    /// Its tasks are on a default thread, which outlives the runtimes of the application.
    is_on_shared_thread: bool,
    /// Keeps the reaper running.
    _reaper: mpsc::UnboundedSender<Job>,
    /// Ends the watchdog and the pump.
    _stop: DropGuard,
    _thread: Option<OwnThread>,
}

impl Driver {
    /// Starts the tasks on `host`, for a `client` that `backend` has given this `attachment`.
    pub(crate) fn start(
        backend: Arc<dyn Backend>,
        client: ClientHandle,
        attachment: Attachment,
        settings: Settings,
        host: Host,
    ) -> Arc<Self> {
        let runtime = &host.runtime;
        if settings.delays_exit {
            exit::install_hook();
        }
        let (reaper, jobs) = mpsc::unbounded_channel();
        let (shared, events) =
            Shared::new(backend, client, attachment, settings, reaper.downgrade());
        let shared = Arc::new(shared);
        shared.client.report_from(Arc::<Shared>::downgrade(&shared));
        let stop = CancellationToken::new();
        let ending = || Ending(Arc::clone(&shared), stop.clone());
        spawn_on(runtime, reaper::run(jobs, Arc::clone(&shared.retry_budget)));
        spawn_on(
            runtime,
            ending().supervise(watchdog::run(Arc::clone(&shared))),
        );
        spawn_on(
            runtime,
            ending().supervise(pump::run(Arc::clone(&shared), events)),
        );
        if let Some(application) = &host.application {
            orphan::watch(application, &shared, stop.clone());
        }
        Arc::new(Self {
            is_on_shared_thread: shared.settings.delays_exit && host.thread.is_none(),
            shared,
            runtime: host.runtime,
            _reaper: reaper,
            _stop: stop.drop_guard(),
            _thread: host.thread,
        })
    }

    /// Refuses what cannot be served: in a forked child, after `shutdown`, without a runtime.
    pub(crate) fn check_usable(&self) -> Result<()> {
        if self.shared.is_forked() {
            let refused = "this client belongs to another process: reconnect after a fork";
            return Err(Error::new(ErrorKind::Unavailable, refused));
        }
        self.check_open()
    }

    /// [`Shared::check_connection`] for an operator's request.
    pub(crate) async fn check_connection(&self, name: &Name) -> Result<()> {
        self.check_usable()?;
        let checked = self.shared.check_connection(name, Instant::MAX).await;
        checked.map_err(|it| self.shared.error(it).with_lock_name(name.as_str()))
    }

    fn check_open(&self) -> Result<()> {
        let shared = &self.shared;
        let refused = if shared.closing.load(Ordering::Acquire) {
            SHUT_DOWN
        } else if shared.has_ended() {
            "this client's runtime has shut down or its background task panicked: reconnect"
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Unavailable, refused))
    }

    /// Stops giving locks, releases what is held, and waits for the queued releases and for those
    /// that were still acquiring. Fails if some are not confirmed, or not within `limit`.
    pub(crate) async fn shut_down(&self, limit: Duration) -> Result<()> {
        let shared = &self.shared;
        if shared.is_forked() {
            self.check_usable()?;
        }
        let begun = shared.clock.now();
        let before = shared.unconfirmed().0;
        shared.closing.store(true, Ordering::Release);
        shared.broadcast(Event::Shutdown);
        let until = begun.after(limit);
        shared.retry_budget.suspend(until);
        shared.clock.within(limit, shared.pending.idle()).await;
        let mut pending = shared.registry.all();
        pending.retain(|it| it.lock().lifecycle.phase().is_pending());
        let (given_up, cause) = shared.unconfirmed().clone();
        let cause = match pending.first() {
            Some(state) => Some(release::last_failure(state)),
            None => (given_up > before).then_some(cause),
        };
        let spent = shared.clock.now() - begun;
        // Job records get the remaining time, and cannot fail the shutdown.
        shared
            .clock
            .within(until - shared.clock.now(), shared.observers.idle())
            .await;
        cause.map_or(Ok(()), |cause| {
            let reason = format!("some releases were not confirmed after {spent:.1?}: {cause}");
            Err(Error::new(ErrorKind::Ambiguous, reason)
                .with_hint("those locks stay held until their TTL expires"))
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
            self.0.broadcast(Event::Notified(Notification::Retry));
            for state in self.0.registry.all() {
                drop(state.orphan());
            }
        }
    }
}
