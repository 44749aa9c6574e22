//! The runtime of a client's tasks, and its relation to the application's.

use std::sync::{Arc, Weak};

use tokio::runtime::Handle;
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

impl Host {
    /// Orphans the guards that exist when the application's runtime shuts down. That shutdown waits
    /// for blocking tasks, which may work until their lock is lost.
    pub(super) fn watch_application(&self, shared: &Arc<Shared>, stop: &CancellationToken) {
        if let Some(application) = &self.application {
            let orphan = OrphanOnDrop(Arc::downgrade(shared));
            let stop = stop.clone();
            spawn_on(application, async move {
                let _orphan = orphan;
                stop.cancelled().await;
            });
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
