//! Verifies the server's certificate at each [`Verify`] level.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::Verify;

/// Handshake signatures are checked at every level, against the bare public key: rustls's parser
/// refuses X.509 v1 certificates, which libpq accepts where it does not verify.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) level: Verify,
    pub(super) aliases: Vec<ServerName<'static>>,
    pub(super) roots: RootCertStore,
    /// The certificates of the CA file.
    pub(super) pinned: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.level == Verify::None {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let (roots, all) = (&self.roots, self.algorithms.all);
        let has_alias = (self.aliases.iter()).any(|it| verify_server_name(&parsed, it).is_ok());
        let host = match self.level {
            Verify::Full if has_alias => Ok(()),
            Verify::Full => verify_server_name(&parsed, name),
            _ => Ok(()),
        };
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
            // `openssl req -x509` marks a self-signed certificate as a CA. Its validity period was
            // checked before that was found.
            Err(error)
                if self.pinned.contains(certificate)
                    && error.to_string().contains("CaUsedAsEndEntity") =>
            {
                host?
            }
            chain => chain.and(host)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.level != Verify::None {
            let algorithms = &self.algorithms;
            return rustls::crypto::verify_tls12_signature(
                message,
                certificate,
                signed,
                algorithms,
            );
        }
        let (kind, key) = public_key(certificate).ok_or(CertificateError::BadEncoding)?;
        let schemes = self.algorithms.mapping.iter();
        let is_valid = schemes
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| *algorithms)
            .filter(|it| it.public_key_alg_id().as_ref() == kind)
            .any(|it| {
                it.verify_signature(key, message, signed.signature())
                    .is_ok()
            });
        let valid = is_valid.then(HandshakeSignatureValid::assertion);
        valid.ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.algorithms;
        if self.level != Verify::None {
            return rustls::crypto::verify_tls13_signature(
                message,
                certificate,
                signed,
                algorithms,
            );
        }
        let key = public_key_info(certificate).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.into(), signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The encoded `SubjectPublicKeyInfo` of a certificate of any version (RFC 5280, section 4.1).
pub(super) fn public_key_info(certificate: &[u8]) -> Option<&[u8]> {
    const VERSION: u8 = 0xa0;
    let mut fields = element(element(certificate)?.0)?.0;
    // Serial number, signature algorithm, issuer, validity and subject come before it.
    for _ in 0..5 + usize::from(*fields.first()? == VERSION) {
        fields = element(fields)?.1;
    }
    Some(&fields[..fields.len() - element(fields)?.1.len()])
}

/// The content of a certificate's `signatureAlgorithm`.
pub(crate) fn signature_algorithm(certificate: &[u8]) -> Option<&[u8]> {
    Some(element(element(element(certificate)?.0)?.1)?.0)
}

/// The algorithm identifier and the key itself.
fn public_key(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let (kind, rest) = element(element(public_key_info(certificate)?)?.0)?;
    Some((kind, element(rest)?.0.strip_prefix(&[0])?))
}

/// The content of the first DER element, and what follows it. Two fields of a certificate are all
/// that is needed, which is not worth the build time of an X.509 parser.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = der.get(1..)?.split_first()?;
    let (length, rest) = match length {
        0..=0x7f => (length.into(), rest),
        0x81..=0x83 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(length - 0x80))?;
            let add = |sum: usize, &byte: &u8| (sum << 8) | usize::from(byte);
            (bytes.iter().fold(0, add), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    #[test]
    fn any_certificate_is_read_or_refused() {
        leasehold_fuzz::check!().for_each(|der: &[u8]| {
            let _ = (super::public_key(der), super::signature_algorithm(der));
        });
    }
}
