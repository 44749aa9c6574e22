//! Watches that send hints to an entry's task. They only read, and never delay its requests.

use std::{slice, sync::Arc, time::Duration};

use tokio::task::AbortHandle;

use super::{
    Blocker, Entry, QueueStore,
    registry::Handle,
    task::{Message, Task},
};
use crate::{backend::CallContext, task::spawn_on};

/// How soon a failed read is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(200);

/// How long the store is not asked to watch an entry of this client: most are released by then.
const SETTLED: Duration = Duration::from_millis(250);

/// Ends its watch when it is dropped.
pub(super) struct Watch(AbortHandle);

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<S: QueueStore> Task<S> {
    /// Reports, after `pause` at the earliest, that `blocker` may have changed.
    pub(super) fn watch_blocker(&self, blocker: Blocker, pause: Duration) -> Watch {
        let ordered = Arc::clone(&self.ordered);
        let name = self.name.clone();
        let local = match &blocker.entries[..] {
            [entry] => entry
                .value()
                .and_then(|it| ordered.registry.find(&name, &it.owner)),
            _ => None,
        };
        // A task of this client reports when it gives its entry up, but not when it rewrites it.
        let delay = match local {
            Some(_) if !blocker.writes => SETTLED,
            _ => Duration::ZERO,
        };
        let given_up = local.map(Handle::given_up);
        self.watch(async move {
            ordered
                .clock
                .sleep_until(ordered.clock.now().after(pause))
                .await;
            let changed = async {
                ordered
                    .clock
                    .sleep_until(ordered.clock.now().after(delay))
                    .await;
                ordered.store.watch(&name, &blocker).await;
            };
            match given_up {
                Some(given_up) => tokio::select! { biased;
                    () = given_up => {}
                    () = changed => {}
                },
                None => changed.await,
            }
            Message::Changed(None)
        })
    }

    /// Reports the deletion of a holder's entry. A new version is no loss.
    pub(super) fn watch_own(&self, mut entry: Entry) -> Watch {
        let ordered = Arc::clone(&self.ordered);
        let name = self.name.clone();
        let mut resume = ordered.clock.now().after(SETTLED);
        self.watch(async move {
            loop {
                ordered.clock.sleep_until(resume).await;
                ordered.store.watch(&name, &Blocker::one(&entry)).await;
                let current = match ordered
                    .store
                    .check(CallContext::NORMAL, slice::from_ref(&entry))
                    .await
                {
                    Ok(same) if same == [true] => continue,
                    Ok(_) => ordered.reread(CallContext::NORMAL, &name, &entry).await,
                    Err(failure) => Err(failure),
                };
                match current {
                    Ok(Some(current)) if current.value().is_some() => entry = current,
                    Ok(None) => return Message::Deleted(entry.created),
                    Ok(Some(_)) | Err(_) => resume = ordered.clock.now().after(RETRY),
                }
            }
        })
    }

    fn watch(&self, hint: impl Future<Output = Message<S>> + Send + 'static) -> Watch {
        let handle = Arc::clone(&self.handle);
        let hint = Box::pin(hint);
        let task = spawn_on(
            &self.ordered.runtime,
            async move { handle.send(hint.await) },
        );
        Watch(task.abort_handle())
    }
}
