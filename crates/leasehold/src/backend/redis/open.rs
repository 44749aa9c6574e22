//! Opens plain connections, without the handshake that locks need.

use redis::{
    AsyncConnectionConfig, Client, ProtocolVersion, RedisError, aio::MultiplexedConnection,
};
use tokio_util::sync::DropGuard;

use super::{config::Config, dial, failure};
use crate::backend::{Failure, Sent};

/// A connection that nothing was asked of yet, and what ends with it.
pub(super) type Line = (MultiplexedConnection, Option<DropGuard>);

/// Connects for a few questions, to a server of any kind.
pub(super) async fn line(config: &Config) -> Result<Line, Failure> {
    let client = client(config, ProtocolVersion::RESP2)?;
    let opened = dial::open(&client, config.dialer.as_ref(), unlimited()).await;
    opened.map_err(|error| failure::from_error(&error, Sent::No))
}

/// Without limits of the client library: this crate has its own.
pub(super) fn unlimited() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
}

pub(super) fn client(config: &Config, protocol: ProtocolVersion) -> Result<Client, Failure> {
    let info = config.connection(protocol)?;
    let client = match &config.authorities {
        #[cfg(feature = "redis-tls")]
        Some(path) => {
            let trusted = redis::TlsCertificates {
                client_tls: None,
                root_cert: Some(crate::backend::common::files::read(path)?),
            };
            Client::build_with_tls(info, trusted)
        }
        _ => Client::open(info),
    };
    client.map_err(|error| failure::from_error(&error, Sent::No))
}

/// Nothing but a greeting was sent.
pub(super) fn first_failure(config: &Config, error: &RedisError) -> Failure {
    let failure = failure::from_error(error, Sent::No);
    if error.is_connection_dropped() && !error.is_connection_refusal() {
        return failure.with_hint(format!(
            "is {config} a Redis server, and does it expect TLS (rediss://)?"
        ));
    }
    failure
}
