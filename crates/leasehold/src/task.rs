//! Spawns the library's tasks.
//!
//! A task logs to the `tracing` subscriber of the code that spawned it, which may be the default of
//! one thread only. Tasks are trait objects, so that tokio compiles its machinery once for each type
//! of output instead of each type of future.

use std::{
    io::Write,
    ops::{Deref, DerefMut},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    runtime::Handle,
    task::{AbortHandle, JoinHandle},
};
use tracing::{
    Dispatch,
    dispatcher::{self, DefaultGuard, WeakDispatch},
};

/// Spawns `task` on the current runtime.
pub(crate) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    spawn_on(&Handle::current(), task)
}

/// Spawns `task` on `runtime`.
pub(crate) fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn(Task::new(Box::pin(task)))
}

/// Awaits `task` while `runtime` polls it; `None` if that shuts down first. Dropping the future
/// aborts the task, and the task's panic is resumed.
pub(crate) async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn_on(Task::new(Box::pin(task)), runtime);
    match tasks.join_next().await? {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        outcome => outcome.ok(),
    }
}

/// tokio's `JoinSet`, with tasks as [`spawn`] makes them.
#[derive(Debug)]
pub(crate) struct JoinSet<T>(tokio::task::JoinSet<T>);

impl<T: Send + 'static> JoinSet<T> {
    pub(crate) fn new() -> Self {
        Self(tokio::task::JoinSet::new())
    }

    pub(crate) fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.0.spawn(Task::new(Box::pin(task)))
    }

    pub(crate) async fn join_all(self) -> Vec<T> {
        self.0.join_all().await
    }
}

impl<F: Future<Output: Send> + Send + 'static> FromIterator<F> for JoinSet<F::Output> {
    fn from_iter<I: IntoIterator<Item = F>>(tasks: I) -> Self {
        Self(
            tasks
                .into_iter()
                .map(|it| Task::new(Box::pin(it)))
                .collect(),
        )
    }
}

impl<T> Deref for JoinSet<T> {
    type Target = tokio::task::JoinSet<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for JoinSet<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Whether `subscriber` may be the default of only some threads. Setting the global one again would
/// slow down the logging of all threads, and only its `Debug` output tells which it is.
pub(crate) fn is_scoped(subscriber: &Dispatch) -> bool {
    const GLOBAL: &[u8] = b"Dispatch::Global";
    let mut start = [0; GLOBAL.len()];
    let _ = write!(&mut start[..], "{subscriber:?}");
    start != GLOBAL
}

struct Task<T> {
    future: Pin<Box<dyn Future<Output = T> + Send>>,
    /// Weak, so that a subscriber for the program's start gives way to the global one.
    subscriber: Option<WeakDispatch>,
}

impl<T> Task<T> {
    fn new(future: Pin<Box<dyn Future<Output = T> + Send>>) -> Self {
        let subscriber = dispatcher::get_default(|it| is_scoped(it).then(|| it.downgrade()));
        Self { future, subscriber }
    }

    fn enter_subscriber(&self) -> Option<DefaultGuard> {
        Some(dispatcher::set_default(
            &self.subscriber.as_ref()?.upgrade()?,
        ))
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let _subscriber = self.enter_subscriber();
        self.future.as_mut().poll(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_static_subscriber_is_told_from_a_scoped_one() {
        assert!(!is_scoped(&Dispatch::none()));
        assert!(is_scoped(&Dispatch::new(
            tracing::subscriber::NoSubscriber::new()
        )));
    }
}
