//! Finds or starts the task of an owner.

use std::{
    collections::HashMap,
    sync::{Arc, MutexGuard},
};

use leasehold_core::{FencingToken, Instant, Name, Owner};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    Entry, OrderedQueue, QueueStore,
    task::{Message, Reply, Stage, Task},
};
use crate::{backend::Failure, sync::Mutex};

/// The running tasks.
#[derive(Debug)]
pub(super) struct Registry<S: QueueStore>(Mutex<Handles<S>>);

type Handles<S> = HashMap<(Name, Owner), Arc<Handle<S>>>;

/// A task as others see it.
#[derive(Debug)]
pub(super) struct Handle<S: QueueStore> {
    mailbox: mpsc::UnboundedSender<Box<Message<S>>>,
    shared: Mutex<Shared<S::Session>>,
}

/// What a task publishes. Others change only the deadline, by a batched renewal.
#[derive(Debug)]
pub(super) struct Shared<L> {
    /// When the task removes its entry. The session may last longer, and covers only a crash.
    pub(super) deadline: Instant,
    /// The session of the entry that the deadline applies to.
    pub(super) session: Option<i64>,
    /// Set while a keepalive and a version check renew the entry.
    pub(super) renewable: Option<(FencingToken, Entry, L)>,
    /// Cancelled and replaced when the task gives its entry up.
    pub(super) gone: CancellationToken,
}

impl<S: QueueStore> Default for Registry<S> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<S: QueueStore> Registry<S> {
    pub(super) fn find(&self, name: &Name, owner: &Owner) -> Option<Arc<Handle<S>>> {
        self.0.lock().get(&(name.clone(), owner.clone())).cloned()
    }

    /// Unregisters `task` if `is_done`, which no new request can race with.
    pub(super) fn remove_if(&self, task: &Task<S>, is_done: impl FnOnce() -> bool) -> bool {
        let (mut handles, key) = (self.0.lock(), (task.name.clone(), task.owner.clone()));
        let is_done = is_done();
        if is_done
            && handles
                .get(&key)
                .is_some_and(|it| Arc::ptr_eq(it, &task.handle))
        {
            handles.remove(&key);
        }
        is_done
    }
}

impl<S: QueueStore> Handle<S> {
    pub(super) fn shared(&self) -> MutexGuard<'_, Shared<S::Session>> {
        self.shared.lock()
    }

    /// Completes when the task next gives its entry up, or ends without having owned one.
    pub(super) fn given_up(self: Arc<Self>) -> impl Future<Output = ()> {
        let gone = self.shared().gone.clone();
        async move {
            gone.run_until_cancelled(self.mailbox.closed()).await;
        }
    }

    /// Sends a message, which is lost if the task has ended.
    pub(super) fn send(&self, message: Message<S>) {
        let _ = self.mailbox.send(Box::new(message));
    }
}

impl<S: QueueStore> OrderedQueue<S> {
    /// Queues a request for the owner's task at once, and returns its future reply.
    pub(super) fn call<T: Send, F: FnOnce(Reply<T>) -> Message<S>>(
        self: &Arc<Self>,
        name: &Name,
        owner: &Owner,
        request: F,
    ) -> impl Future<Output = Result<T, Failure>> + Send + use<S, T, F> {
        let (reply, answer) = oneshot::channel();
        let mut started = None;
        let start = || {
            let (sender, mailbox) = mpsc::unbounded_channel();
            let handle = Arc::new(Handle {
                mailbox: sender,
                shared: Mutex::new(Shared {
                    deadline: Instant::ORIGIN,
                    session: None,
                    renewable: None,
                    gone: CancellationToken::new(),
                }),
            });
            started = Some(Task {
                ordered: Arc::clone(self),
                name: name.clone(),
                owner: owner.clone(),
                stage: Stage::Absent,
                handle: Arc::clone(&handle),
                mailbox,
                caller: None,
            });
            handle
        };
        let mut handles = self.registry.0.lock();
        let handle = handles.entry((name.clone(), owner.clone()));
        handle.or_insert_with(start).send(request(reply));
        drop(handles);
        if let Some(task) = started {
            task.spawn();
        }
        async { answer.await.unwrap_or_else(|_| Err(super::runtime_ended())) }
    }
}
