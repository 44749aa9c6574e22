//! The TLS handshake, and the alert that may follow it.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::backend::Failure;

/// Starts TLS on `stream`. `host` is a name or an IP address, with or without brackets.
pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin + Send>(
    config: ClientConfig,
    host: &str,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let invalid = |_| io::Error::other(Failure::invalid("the host name is not valid for TLS"));
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name.map_err(invalid)?, stream).await
}

/// A TLS stream whose first write fails with the server's alert instead of a broken pipe.
///
/// In TLS 1.3 the client finishes its handshake before the server has checked the client's
/// certificate. A server that refuses it sends an alert and closes, which can break a write.
#[derive(Debug)]
pub(crate) struct Alerting<S> {
    stream: S,
    /// The server has sent data, so it has accepted the handshake.
    is_accepted: bool,
    write_error: Option<io::Error>,
}

impl<S: AsyncRead + Unpin> Alerting<S> {
    pub(crate) const fn new(stream: S) -> Self {
        Self {
            stream,
            is_accepted: false,
            write_error: None,
        }
    }

    fn poll_output<T>(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
        let error = match self.write_error.take() {
            Some(error) => error,
            None => match ready!(write(Pin::new(&mut self.stream), context)) {
                Err(error) => error,
                written => return Poll::Ready(written),
            },
        };
        let is_closed = matches!(
            error.kind(),
            BrokenPipe | ConnectionAborted | ConnectionReset
        );
        if self.is_accepted || !is_closed {
            return Poll::Ready(Err(error));
        }
        // A closed socket always becomes readable.
        match Pin::new(&mut self.stream).poll_read(context, &mut ReadBuf::new(&mut [0])) {
            Poll::Ready(read) => Poll::Ready(Err(read.err().unwrap_or(error))),
            Poll::Pending => {
                self.write_error = Some(error);
                Poll::Pending
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Alerting<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        self.is_accepted |= read.is_ok();
        Poll::Ready(read)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Alerting<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_output(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(context, S::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
