//! Makes every backend safe to call from any executor.

use std::sync::Arc;

use crate::{
    backend::{self, Backend, BoxFuture},
    runtime,
};

/// A backend whose calls begin when they are first polled, and always find a tokio runtime.
///
/// The driver relies on the first: it creates a renewal, checks the guard, and only then sends it.
#[derive(Debug)]
pub(super) struct InRuntime(pub(super) Arc<dyn Backend>);

impl Backend for InRuntime {
    backend::forward!(@all [] self (self.0) [in_runtime]);
}

fn in_runtime<'a, T: 'a>(call: impl FnOnce() -> BoxFuture<'a, T> + Send + 'a) -> BoxFuture<'a, T> {
    runtime::boxed(None, || async move { call().await })
}
