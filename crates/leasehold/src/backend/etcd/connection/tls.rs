//! A channel over TLS, whose certificate files are read for each connection.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::{Channel, Endpoint};

use super::Refusal;
use crate::backend::common::connection::tls::{self, Alerting, Tls};

/// Sets `refusal` if the server sends an alert after the handshake.
pub(super) fn channel(endpoint: &Endpoint, tls: &Tls, refusal: &Refusal) -> Channel {
    let (tls, refusal) = (tls.clone(), refusal.clone());
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: http::Uri| {
        let (tls, refusal) = (tls.clone(), refusal.clone());
        async move {
            let mut config = tls.client_config().await.map_err(io::Error::other)?;
            config.alpn_protocols = vec![b"h2".into()];
            let stream = super::dial(&uri).await?;
            let stream = tls::handshake(config, uri.host().unwrap_or(""), stream).await?;
            let stream = Alerting::new(stream);
            // The channel reconnects by itself, and this connection has not been refused.
            *refusal.lock() = None;
            Ok::<_, io::Error>(TokioIo::new(Recording { stream, refusal }))
        }
    }))
}

/// A stream that records a refusal among its errors.
struct Recording<S> {
    stream: S,
    refusal: Refusal,
}

impl<S: Unpin> Recording<S> {
    fn poll<T>(
        &mut self,
        operation: impl FnOnce(Pin<&mut S>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let polled = operation(Pin::new(&mut self.stream));
        if let Poll::Ready(Err(error)) = &polled
            && let Some(refusal) = tls::refusal(error)
        {
            *self.refusal.lock() = Some(refusal);
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Recording<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_read(context, buffer))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Recording<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(|stream| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_shutdown(context))
    }
}
