//! Closes a connection as its protocol asks, so that the server logs no error.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    process,
    task::{Context, Poll, Waker, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::coop::unconstrained,
};

/// A stream that sends a quit message and TLS's `close_notify` when it is dropped, if the socket
/// takes them at once. It never waits, and works while its runtime shuts down.
#[derive(Debug)]
pub(crate) struct Graceful<S: AsyncWrite + Unpin> {
    stream: S,
    quit_message: &'static [u8],
    /// Until a flush, the server could read the quit message as the rest of a request.
    is_flushed: bool,
    /// A forked child must not end its parent's session.
    pid: u32,
}

impl<S: AsyncWrite + Unpin> Graceful<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self {
            stream,
            quit_message: &[],
            is_flushed: true,
            pid: process::id(),
        }
    }

    pub(crate) const fn set_quit_message(&mut self, message: &'static [u8]) {
        self.quit_message = message;
    }
}

impl<S: AsyncWrite + Unpin> Drop for Graceful<S> {
    fn drop(&mut self) {
        if !self.is_flushed || self.pid != process::id() {
            return;
        }
        // A task that has used up its budget could not write otherwise.
        let close = unconstrained(poll_fn(|context| {
            let mut stream = Pin::new(&mut self.stream);
            if !self.quit_message.is_empty() {
                ready!(stream.as_mut().poll_write(context, self.quit_message))?;
            }
            stream.poll_shutdown(context)
        }));
        let _ = pin!(close).poll(&mut Context::from_waker(Waker::noop()));
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Graceful<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Graceful<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_flushed = false;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        self.is_flushed = flushed.is_ok();
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    /// What a server that buffers 8 bytes, and reads only after the drop, receives.
    #[allow(clippy::future_not_send)]
    async fn received(before_drop: impl AsyncFnOnce(&mut Graceful<DuplexStream>)) -> String {
        let ((client, mut server), mut text) = (duplex(8), String::new());
        let mut client = Graceful::new(client);
        client.set_quit_message(b"quit");
        before_drop(&mut client).await;
        drop(client);
        server.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn the_quit_message_follows_only_whole_requests_and_never_waits() {
        for (request, expected) in [("get ", "get quit"), ("too full", "too full")] {
            let flushed = received(async |it| {
                it.write_all(request.as_bytes()).await.unwrap();
                it.flush().await.unwrap();
            });
            assert_eq!(flushed.await, expected);
        }
        let partial = received(async |it| it.write_all(b"ge").await.unwrap());
        assert_eq!(partial.await, "ge");
        assert_eq!(received(async |it| it.pid += 1).await, "", "forked");
    }
}
