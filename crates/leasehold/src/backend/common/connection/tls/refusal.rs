//! Tells a refused certificate from an outage.
//!
//! It goes by the text of rustls's errors, because client libraries pass on nothing else.

use std::{error::Error, io};

use crate::{
    backend::{Failure, Sent, common::text::one_line},
    error::ErrorKind,
};

/// Words in the error, the cause, and the next step. The first match counts.
type Causes = [(&'static str, &'static str, &'static str)];

const NAME_CERTIFICATE: &str = "name a client certificate that the server's CA has signed: ?cert=PATH&key=PATH, or sslcert \
     and sslkey for SQL";

/// Alerts that a server sends only about a handshake.
const ALERTS: &Causes = &[
    (
        "CertificateRequired",
        "the server requires a client certificate",
        NAME_CERTIFICATE,
    ),
    (
        "CertificateExpired CertificateRevoked",
        "the client certificate has expired or was revoked",
        "renew the client certificate, and check the clocks",
    ),
    (
        "UnknownCA",
        "the server does not trust the CA of the client certificate",
        "use a certificate of a CA that the server trusts, followed by its intermediates",
    ),
    (
        "BadCertificate CertificateUnknown UnsupportedCertificate DecryptError AccessDenied",
        "the client certificate is missing or was rejected",
        NAME_CERTIFICATE,
    ),
    (
        "HandshakeFailure",
        "the server requires a client certificate, or other cipher suites",
        NAME_CERTIFICATE,
    ),
    (
        "ProtocolVersion InsufficientSecurity",
        "the server and this client have no TLS version or cipher suite in common",
        "enable TLS 1.2 or 1.3 on the server",
    ),
];

const CERTIFICATES: &Causes = &[
    (
        "CaUsedAsEndEntity",
        "the CA file does not vouch for the server, whose certificate is self-signed or a CA's own",
        "name that certificate itself as the CA file: ?ca= (Redis, etcd, ZooKeeper) or \
         ?sslrootcert= (SQL); or have your CA issue one with CA:FALSE",
    ),
    (
        "UnsupportedCertVersion",
        "the server's certificate is X.509 v1, which cannot be verified",
        "issue it again with a subjectAltName extension",
    ),
    (
        "UnknownIssuer BadSignature",
        "the server's certificate is not signed by a trusted CA",
        "name the server's CA file: ?ca= (Redis, etcd, ZooKeeper), ?sslrootcert= (SQL) or \
         SSL_CERT_FILE",
    ),
    (
        "name NotValidForName",
        "the server's certificate is for another host",
        "connect by a name in the certificate's subjectAltName, or issue it again with \
         -addext subjectAltName=DNS:HOST",
    ),
    (
        "expired Expired yet NotValidYet",
        "the server's certificate has expired or is not valid yet",
        "renew the server's certificate, and check this machine's clock",
    ),
    (
        "certificate",
        "the server's certificate was rejected",
        "check it with openssl s_client",
    ),
];

/// The refusal behind `error`: a rejected certificate, or a [`Failure`] inside an I/O error.
pub(crate) fn refusal(error: &(dyn Error + 'static)) -> Option<Failure> {
    std::iter::successors(Some(error), |&it| it.source()).find_map(|error| {
        let inner = error.downcast_ref().and_then(io::Error::get_ref);
        let wrapped = inner.and_then(|it| it.downcast_ref::<Failure>());
        wrapped.cloned().or_else(|| refusal_in(&error.to_string()))
    })
}

/// The same for the text of an error.
pub(crate) fn refusal_in(text: &str) -> Option<Failure> {
    let found = |marker, causes: &'static Causes| {
        // tonic appends the `Debug` form of the error's sources.
        let text = text[text.find(marker)?..].split("\", source: ").next()?;
        // Host names, which are quoted or follow a semicolon, could contain any word.
        let head = text.split(['"', ';']).next().unwrap_or(text);
        let has = |word| {
            head.split(|c: char| !c.is_alphabetic())
                .any(|it| it == word)
        };
        let (_, cause, hint) = causes.iter().find(|it| it.0.split(' ').any(has))?;
        let message = format!("{cause} ({})", one_line(text));
        Some(Failure::new(ErrorKind::Denied, Sent::No, message).with_hint(*hint))
    };
    found("received fatal alert: ", ALERTS)
        .or_else(|| found("invalid peer certificate: ", CERTIFICATES))
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use rustls::{AlertDescription as Alert, CertificateError as Certificate};

    use super::*;

    fn cause(error: rustls::Error) -> Option<String> {
        let failure = refusal(&io::Error::new(io::ErrorKind::InvalidData, error))?;
        assert_eq!(failure.kind(), ErrorKind::Denied);
        Some(failure.message().into())
    }

    #[test]
    fn the_errors_of_rustls_are_recognised_by_their_text() {
        let alert = rustls::Error::AlertReceived;
        let other_host = Certificate::NotValidForNameContext {
            expected: "UnknownIssuer.example".try_into().unwrap(),
            presented: Vec::new(),
        };
        for (error, words) in [
            (alert(Alert::CertificateRequired), "requires a client cert"),
            (alert(Alert::UnknownCA), "does not trust"),
            (alert(Alert::BadCertificate), "missing or was rejected"),
            (
                alert(Alert::CertificateExpired),
                "client certificate has exp",
            ),
            (Certificate::UnknownIssuer.into(), "trusted CA"),
            (Certificate::Expired.into(), "has expired"),
            (other_host.into(), "another host"),
            (Certificate::BadEncoding.into(), "was rejected"),
        ] {
            let cause = cause(error).expect(words);
            assert!(cause.contains(words), "{cause}");
        }
        // These can follow a request that was executed.
        assert_eq!(cause(alert(Alert::InternalError)), None);
        assert_eq!(cause(alert(Alert::BadRecordMac)), None);
        assert_eq!(cause(rustls::Error::DecryptError), None);
    }
}
