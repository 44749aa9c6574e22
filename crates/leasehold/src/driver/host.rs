//! The runtime of a client's tasks, and its relation to the application's.

use std::sync::{Arc, Weak};

use tokio::{runtime::Handle, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use super::shared::Shared;
use crate::{runtime::OwnThread, task::spawn_on};

/// Where a client's tasks run.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) runtime: Handle,
    /// The runtime that connected, if the client left it by default.
    pub(crate) application: Option<Handle>,
    pub(crate) thread: Option<OwnThread>,
}

/// The runtime that connected. Its shutdown waits for blocking tasks, which may work until their
/// lock is lost, so it orphans the guards that exist then.
#[derive(Debug)]
pub(super) struct Application {
    runtime: Handle,
    watcher: JoinHandle<()>,
}

impl Application {
    pub(super) fn watch(runtime: Handle, shared: &Arc<Shared>, stop: CancellationToken) -> Self {
        let orphan = OrphanOnDrop(Arc::downgrade(shared));
        let watcher = spawn_on(&runtime, async move {
            let _orphan = orphan;
            stop.cancelled().await;
        });
        Self { runtime, watcher }
    }

    /// Cancels `signal` if the runtime is shutting down. That drops the tasks in any order, so a
    /// guard can be gone before the watcher is.
    pub(super) fn cancel_if_ending(&self, signal: CancellationToken) {
        let is_current = Handle::try_current().is_ok_and(|it| it.id() == self.runtime.id());
        if is_current && !self.watcher.is_finished() {
            let unless_polled = signal.drop_guard();
            spawn_on(&self.runtime, async { drop(unless_polled.disarm()) });
        }
    }
}

struct OrphanOnDrop(Weak<Shared>);

impl Drop for OrphanOnDrop {
    fn drop(&mut self) {
        if let Some(shared) = self.0.upgrade().filter(|it| !it.is_forked()) {
            shared.orphan_guards();
        }
    }
}
