//! Both directions of a gRPC stream.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::sync::mpsc;
use tonic::{Status, Streaming};

/// When the client ends its side of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HalfClose {
    AfterRequests,
    AfterResponses,
}

/// Reads `count` messages, and the final status of a stream that was half-closed.
pub(super) async fn read<A>(
    mut answers: Streaming<A>,
    count: usize,
    half_close: HalfClose,
) -> Result<Vec<A>, Status> {
    let mut all = Vec::with_capacity(count);
    while all.len() < count {
        let answer = answers.message().await?;
        all.push(answer.ok_or_else(|| Status::unavailable("the stream ended"))?);
    }
    if half_close == HalfClose::AfterRequests {
        answers.message().await?;
    }
    Ok(all)
}

/// The requests of a stream, which is half-closed when their sender is dropped.
pub(super) struct Outgoing<T>(mpsc::UnboundedReceiver<T>);

impl<T> Outgoing<T> {
    pub(super) fn new() -> (mpsc::UnboundedSender<T>, Self) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (sender, Self(receiver))
    }
}

impl<T> futures_core::Stream for Outgoing<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_recv(context)
    }
}
