//! Whom to trust over TLS.

use std::path::Path;

use redis::{Client, ConnectionInfo, RedisResult};

use crate::backend::Failure;
#[cfg(feature = "redis-tls")]
use crate::backend::common;

/// A client that trusts the certificates in the file `authorities` in place of the system's.
#[cfg(feature = "redis-tls")]
pub(super) fn client(
    info: ConnectionInfo,
    authorities: &Path,
) -> Result<RedisResult<Client>, Failure> {
    let trusted = redis::TlsCertificates {
        client_tls: None,
        root_cert: Some(common::files::read(authorities)?),
    };
    Ok(Client::build_with_tls(info, trusted))
}

/// Refuses: this program has no TLS.
#[cfg(not(feature = "redis-tls"))]
pub(super) fn client(_: ConnectionInfo, _: &Path) -> Result<RedisResult<Client>, Failure> {
    Err(Failure::invalid(
        "the option ca is for TLS, and this program was built without TLS for Redis",
    )
    .with_hint("build the crate leasehold with the feature \"redis-tls\""))
}
