//! A cluster's `tls-server-name`: the name in the certificate, if it differs from the host.
//!
//! The HTTP client uses a URL's host for DNS, SNI, verification and a proxy's `CONNECT` alike. So
//! the name replaces the host only where a resolver can undo that. Otherwise it is only verified.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
};

use super::credentials::Access;
use crate::backend::{Failure, common::tls::Verify};

/// Expects `name` in the certificate of `host`. An HTTPS proxy keeps its own name.
#[derive(Debug)]
struct Renamed {
    host: ServerName<'static>,
    name: ServerName<'static>,
    inner: Arc<WebPkiServerVerifier>,
}

/// The URL to send requests to, so that `tls` verifies the right name. It may block.
pub(super) fn apply(
    access: &Access,
    is_proxied: bool,
    tls: &mut ClientConfig,
) -> Result<reqwest::Url, Failure> {
    let mut url = access.server.clone();
    let Some(text) = access
        .server_name
        .as_deref()
        .filter(|it| *it != access.host())
    else {
        return Ok(url);
    };
    let invalid = |problem: &str| {
        Failure::invalid(format!(
            "the tls-server-name of {} {problem}",
            access.origin
        ))
        .with_hint("correct the cluster's settings in the kubeconfig")
    };
    let malformed = || invalid("is neither a DNS name nor an IP address");
    let parse = |it: &str| ServerName::try_from(it.to_owned()).map_err(|_| malformed());
    let name = parse(text)?;
    if !is_proxied && matches!(name, ServerName::DnsName(_)) {
        if url.set_host(Some(text)).is_err() || url.domain().is_none() {
            return Err(malformed());
        }
    } else if access.verify != Verify::None {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &access.pem.ca {
            Some(ca) => CertificateDer::pem_slice_iter(ca).flatten().collect(),
            None => rustls_native_certs::load_native_certs().certs,
        });
        let provider = Arc::clone(tls.crypto_provider());
        let inner = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build();
        let inner = inner.map_err(|_| invalid("needs a certificate-authority"))?;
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
