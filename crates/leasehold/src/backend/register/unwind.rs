//! Turns a panic in a background task into an error for the callers that wait for it.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    task::Poll,
};

use crate::{
    backend::{Failure, Sent},
    error::ErrorKind,
};

/// The output of `work`, or a permanent failure with an unknown outcome if it panics.
pub(crate) fn catch_panic<T>(
    work: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Failure>> {
    let mut work = Box::pin(work);
    poll_fn(move |context| {
        catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context).map(Ok))).unwrap_or_else(
            |_| {
                let failure = Failure::new(
                    ErrorKind::Protocol,
                    Sent::Maybe,
                    "a background task panicked",
                );
                Poll::Ready(Err(failure.with_hint(
                    "this is a bug; please report it with the panic message",
                )))
            },
        )
    })
}
