//! A cluster's `tls-server-name`: the name in the certificate, if it differs from the host.
//!
//! The HTTP client uses a URL's host for DNS, SNI, verification and a proxy's `CONNECT` alike. So
//! the name replaces the host only where a resolver can undo that. Otherwise it is only verified.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};

use super::credentials::Access;
use crate::backend::{Failure, common::connection::tls::Verify};

/// Expects `name` in the certificate of `host`. An HTTPS proxy keeps its own name.
#[derive(Debug)]
struct Renamed {
    host: ServerName<'static>,
    name: ServerName<'static>,
    inner: Arc<dyn ServerCertVerifier>,
}

/// The URL to send requests to, so that `tls` verifies the right name with `inner`, its verifier.
pub(super) fn apply(
    access: &Access,
    is_proxied: bool,
    tls: &mut ClientConfig,
    inner: Arc<dyn ServerCertVerifier>,
) -> Result<reqwest::Url, Failure> {
    let mut url = access.server.clone();
    let Some(text) = access
        .server_name
        .as_deref()
        .filter(|it| *it != access.host())
    else {
        return Ok(url);
    };
    let malformed = || {
        let origin = &access.origin;
        Failure::invalid(format!(
            "the tls-server-name of {origin} is neither a DNS name nor an IP address"
        ))
        .with_hint("correct the cluster's settings in the kubeconfig")
    };
    let parse = |it: &str| ServerName::try_from(it.to_owned()).map_err(|_| malformed());
    let name = parse(text)?;
    if !is_proxied && matches!(name, ServerName::DnsName(_)) {
        if url.set_host(Some(text)).is_err() || url.domain().is_none() {
            return Err(malformed());
        }
    } else if access.verify != Verify::None {
        let host = parse(access.host())?;
        tls.dangerous()
            .set_certificate_verifier(Arc::new(Renamed { host, name, inner }));
    }
    Ok(url)
}

impl ServerCertVerifier for Renamed {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name = if *host == self.host { &self.name } else { host };
        self.inner
            .verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
