//! The connection to one member, with or without TLS.

use std::{
    io,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use super::config::Config;
use crate::{
    backend::{Failure, common::connection::net},
    sync::Mutex,
};

#[cfg(feature = "etcd-tls")]
mod tls;

/// A channel that connects on first use, and again when its connection has ended.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    pub(super) channel: Channel,
    refusal: Refusal,
}

/// A TLS alert after the handshake, which HTTP/2 may report as a mere closed connection.
#[derive(Clone, Debug, Default)]
struct Refusal(Arc<Mutex<Option<Failure>>>);

impl Refusal {
    fn lock(&self) -> MutexGuard<'_, Option<Failure>> {
        self.0.lock()
    }
}

impl Connection {
    pub(super) fn new(endpoint: &Endpoint, config: &Config) -> Self {
        let refusal = Refusal::default();
        let channel = match config.tls {
            #[cfg(feature = "etcd-tls")]
            true => tls::channel(endpoint, &config.certificates, &refusal),
            _ => endpoint.connect_with_connector_lazy(tower::service_fn(|uri| async move {
                dial(&uri).await.map(TokioIo::new)
            })),
        };
        Self { channel, refusal }
    }

    /// `status`, or the TLS alert that caused it.
    pub(super) fn explain(&self, status: Status) -> Status {
        match &*self.refusal.lock() {
            Some(refusal) => Status::from_error(io::Error::other(refusal.clone()).into()),
            None => status,
        }
    }
}

/// The endpoint of `member`. Its URI is always `http`, or tonic would add TLS of its own.
pub(super) fn endpoint(member: &str, config: &Config) -> Result<Endpoint, Failure> {
    let invalid = || Failure::invalid("the URL has an invalid host");
    let origin = config.origin(member).parse().map_err(|_| invalid())?;
    Ok(Endpoint::from_shared(format!("http://{member}"))
        .map_err(|_| invalid())?
        .origin(origin)
        .connect_timeout(config.connect_timeout)
        // Servers close connections that ping more often.
        .http2_keep_alive_interval(Duration::from_secs(10))
        // gRPC's default. It is for idle watches, and an overloaded member still answers pings.
        .keep_alive_timeout(config.call_timeout.max(Duration::from_secs(20))))
}

async fn dial(uri: &http::Uri) -> io::Result<TcpStream> {
    let (host, port) = (uri.host().unwrap_or(""), uri.port_u16().unwrap_or(2379));
    let stream = net::race(host, port, TcpStream::connect).await?;
    net::keep_open(&stream)?;
    stream.set_nodelay(true).map(|()| stream)
}
