//! What the shutdown of an application's runtime does to guards that a background thread renews.
//!
//! tokio drops its tasks, and then waits for its blocking work. That work must be told to stop, and
//! keeps its lock meanwhile. So its guard is *orphaned*: it fires its signals, and is not renewed.

use std::{
    future::pending,
    mem,
    sync::{Arc, Weak},
    thread::{self, ThreadId},
};

use leasehold_core::lifecycle::Phase;
use tokio::runtime::{self, Handle};
use tokio_util::sync::CancellationToken;

use super::{
    deferred::Deferred,
    exit::{self, ExitDelay},
};
use crate::{
    driver::{caller::Caller, shared::Shared, signals::Due, state::LockState},
    runtime::is_background,
    task::spawn_on,
};

/// Where the application acquired a guard.
#[derive(Clone, Debug)]
pub(in crate::driver) struct Origin {
    runtime: Handle,
    thread: ThreadId,
}

impl Origin {
    /// `None` outside tokio, and in the blocking API.
    fn current() -> Option<Self> {
        let runtime = Handle::try_current().ok().filter(|it| !is_background(it))?;
        Some(Self {
            runtime,
            thread: thread::current().id(),
        })
    }

    /// Whether the current task belongs to a runtime or a `LocalSet` that is shutting down.
    fn is_task_shutting_down(&self) -> bool {
        if tokio::task::try_id().is_none() {
            return false;
        }
        let Ok(runtime) = Handle::try_current() else {
            // A `LocalSet`, such as an actix worker's, drops its tasks outside of the runtime. On
            // another thread, this is a `JoinHandle` that drops its task's result.
            return thread::current().id() == self.thread;
        };
        // tokio has no query for this, but cancels a new task at once during a shutdown.
        let probe = spawn_on(&runtime, pending::<()>());
        let is_cancelled = probe.is_finished();
        probe.abort();
        is_cancelled
    }
}

impl Caller {
    /// Notes where this guard is being acquired, if a shutdown can orphan it.
    pub(in crate::driver) fn record_origin(&self) {
        if self.driver.is_on_shared_thread {
            self.lock().origin = Origin::current();
        }
    }

    /// If a shutdown is dropping this guard, leaves its release to a task, and returns `true`.
    pub(in crate::driver) fn defer_release(&self) -> bool {
        if !self.driver.is_on_shared_thread || self.driver.shared.is_forked() {
            return false;
        }
        let origin = {
            let inner = self.lock();
            let is_delivered = matches!(inner.lifecycle.phase(), Phase::Held | Phase::Lost);
            inner.origin.as_ref().filter(|_| is_delivered).cloned()
        };
        if !origin.is_some_and(|it| it.is_task_shutting_down()) {
            return false;
        }
        let orphaned = self.orphan();
        let guard = Self::new(&self.driver, Arc::clone(self.state()));
        let deferred = Deferred::new(&self.owner);
        let release = release_later(guard, deferred, ExitDelay::new());
        spawn_on(&self.driver.runtime, release);
        orphaned.iter().for_each(Orphaned::log);
        true
    }
}

/// Releases `guard` when the process exits, or else at its deadline: a lock that belongs to a
/// session would never expire.
async fn release_later(guard: Caller, _deferred: Deferred, _exit: Option<ExitDelay>) {
    let state = Arc::clone(guard.state());
    let expired = async {
        let clock = &guard.driver.shared.clock;
        // A short lease is still extended.
        while clock.now() < guard.deadline() {
            clock.sleep_until(guard.deadline()).await;
        }
    };
    tokio::select! { biased;
        () = exit::begun() => {}
        () = expired => {}
        () = state.wait_for(|it| (!it.lifecycle.phase().has_guard()).then_some(())) => {}
    }
    drop(guard);
    state
        .wait_for(|it| (!it.lifecycle.phase().is_pending()).then_some(()))
        .await;
    state.observers_finished().await;
}

/// A guard that has just been orphaned. Dropping this fires its signals.
pub(in crate::driver) struct Orphaned<'a> {
    state: &'a LockState,
    was_renewed: bool,
    _signals: Option<Due<'a>>,
}

impl Orphaned<'_> {
    fn log(&self) {
        if self.was_renewed {
            self.state.telemetry.orphaned();
        }
    }
}

impl LockState {
    /// Stops the renewal of this owner's guard; `None` if it has none. A second call fires the
    /// signals again, because the thread that made the first may not have yet.
    pub(in crate::driver) fn orphan(&self) -> Option<Orphaned<'_>> {
        let mut inner = self.lock();
        if !inner.lifecycle.phase().has_guard() {
            return None;
        }
        let was_orphaned = mem::replace(&mut inner.is_orphaned, true);
        Some(Orphaned {
            state: self,
            was_renewed: inner.lifecycle.is_held() && !was_orphaned,
            _signals: inner.signals.due(self, true),
        })
    }
}

/// When the `runtime` that connected shuts down, orphans all guards. Those of another runtime
/// are spared until that has shut down too.
pub(in crate::driver) fn watch(runtime: &Handle, shared: &Arc<Shared>, stop: CancellationToken) {
    let orphan = OrphanOnDrop {
        shared: Arc::downgrade(shared),
        runtime: runtime.id(),
    };
    spawn_on(runtime, async move {
        let _orphan = orphan;
        stop.cancelled().await;
    });
}

struct OrphanOnDrop {
    shared: Weak<Shared>,
    runtime: runtime::Id,
}

impl Drop for OrphanOnDrop {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade().filter(|it| !it.is_forked()) else {
            return;
        };
        let mut states = shared.registry.all();
        states.retain(|state| {
            let origin = state.lock().origin.clone();
            let Some(other) = origin.filter(|it| it.runtime.id() != self.runtime) else {
                return true;
            };
            let spared = Spared(Arc::clone(state));
            spawn_on(&other.runtime, spared.until_given_up());
            false
        });
        // Collected first, so that a logger's panic skips none.
        let orphaned = Vec::from_iter(states.iter().filter_map(|it| it.orphan()));
        orphaned.iter().for_each(Orphaned::log);
    }
}

/// Orphans a guard when the runtime that acquired it drops this.
struct Spared(Arc<LockState>);

impl Spared {
    async fn until_given_up(self) {
        let is_given_up = |phase| matches!(phase, Phase::Releasing(_) | Phase::Done);
        self.0
            .wait_for(|it| is_given_up(it.lifecycle.phase()).then_some(()))
            .await;
    }
}

impl Drop for Spared {
    fn drop(&mut self) {
        self.0.orphan().iter().for_each(Orphaned::log);
    }
}
