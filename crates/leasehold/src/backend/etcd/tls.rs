//! Whom to trust over TLS.

use std::path::Path;

use tonic::transport::Endpoint;

use crate::backend::Failure;

/// `endpoint` over TLS, trusting the certificates in the file `authorities` or the system's.
#[cfg(feature = "etcd-tls")]
pub(super) fn secured(endpoint: Endpoint, authorities: Option<&Path>) -> Result<Endpoint, Failure> {
    use crate::backend::common::files;
    use tonic::transport::{Certificate, ClientTlsConfig};
    let trusted = match authorities {
        None => ClientTlsConfig::new().with_native_roots(),
        Some(path) => {
            let trusted = Certificate::from_pem(files::read(path)?);
            ClientTlsConfig::new().ca_certificate(trusted)
        }
    };
    endpoint
        .tls_config(trusted)
        .map_err(|error| Failure::invalid("TLS cannot be set up").with_source(error))
}

/// Refuses: this program has no TLS.
#[cfg(not(feature = "etcd-tls"))]
pub(super) fn secured(_: Endpoint, _: Option<&Path>) -> Result<Endpoint, Failure> {
    Err(
        Failure::invalid("this program was built without TLS for etcd (etcds://)")
            .with_hint("build the crate leasehold with the feature \"etcd-tls\""),
    )
}
