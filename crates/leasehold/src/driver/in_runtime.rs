//! Makes every backend safe to call from any executor.

use std::sync::Arc;

use crate::{
    backend::{self, Backend, BoxFuture},
    runtime,
};

/// A backend whose calls always find a tokio runtime.
///
/// A backend may begin its work before its future is polled. So the driver makes a call only once it
/// has decided to send the request.
#[derive(Debug)]
pub(super) struct InRuntime(pub(super) Arc<dyn Backend>);

impl Backend for InRuntime {
    backend::forward!(@all [] self (self.0) [in_runtime]);
}

fn in_runtime<'a, T: 'a>(call: impl FnOnce() -> BoxFuture<'a, T>) -> BoxFuture<'a, T> {
    match runtime::fallback() {
        None => call(),
        Some(runtime) => {
            let _context = runtime.enter();
            runtime::boxed(Some(runtime), call())
        }
    }
}
