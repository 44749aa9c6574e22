//! Spawns tasks as trait objects.
//!
//! tokio compiles its task machinery once for each type of future. This way it does so once for
//! each type of output.

use std::pin::Pin;

use tokio::{runtime::Handle, task::JoinHandle};

type Erased<T> = Pin<Box<dyn Future<Output = T> + Send>>;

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
    runtime.spawn::<Erased<T>>(Box::pin(task))
}
