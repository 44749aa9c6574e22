//! What went wrong at the provider, in the words of this crate.

use std::{error::Error as StdError, fmt::Display, iter::successors};

use object_store::{
    Error,
    client::{HttpError, HttpErrorKind},
};

use crate::{
    backend::{
        Failure, Sent,
        common::{connection::tls, settings::address::is_in, text::one_line},
    },
    error::ErrorKind,
};

/// The addresses at which the providers' own machines ask for credentials.
const LOGINS: [&str; 4] = [
    "/latest/api/token",
    "//169.254.170.",
    "/computeMetadata/",
    "/metadata/identity",
];

/// The error codes that AWS's SDKs retry whatever the HTTP status is, which is often 400.
const THROTTLING: &str = "BandwidthLimitExceeded LimitExceededException RequestLimitExceeded \
    RequestThrottled RequestThrottledException SlowDown ThrottledException Throttling \
    ThrottlingException TooManyRequestsException";
const TRANSIENT: &str =
    "IDPCommunicationError PriorRequestNotComplete RequestTimeout RequestTimeoutException";

/// The error codes that refuse the credentials themselves, and not one permission.
const BAD_CREDENTIALS: &str = "AuthenticationFailed ExpiredToken InvalidAccessKeyId \
    InvalidIdentityToken InvalidToken SignatureDoesNotMatch TokenRefreshRequired";

/// Hints by what the provider's response contains. The first match applies.
const HINTS: [(&[&str], &str); 5] = [
    (
        &["RequestTimeTooSkewed", "Request date header too old"],
        "synchronise this machine's clock",
    ),
    (
        &["ExpiredToken", "TokenRefreshRequired"],
        "the credentials have expired: renew them",
    ),
    (
        &[
            "InvalidAccessKeyId",
            "SignatureDoesNotMatch",
            "AuthenticationFailed",
        ],
        "check the access key and its secret in the environment",
    ),
    (
        &[
            "AuthorizationHeaderMalformed",
            "incorrectly configured region",
        ],
        "set the bucket's region with ?region= or AWS_REGION",
    ),
    (
        &["Content-MD5"],
        "Object Lock requires checksums: add ?checksum_algorithm=sha256 to the URL",
    ),
];

/// The failure behind an error of a request that was `sent` or not.
pub(super) fn from(error: Error, sent: Sent) -> Failure {
    let chain: Vec<_> = causes(&error).collect();
    let own = chain.iter().find_map(|it| it.downcast_ref::<Failure>());
    if let Some(failure) = own.cloned().or_else(|| tls::refusal(&error)) {
        return failure;
    }
    let texts: Vec<String> = chain.iter().map(ToString::to_string).collect();
    let said = texts.last().map_or("", String::as_str);
    let status = texts.iter().find_map(|text| status(text));
    let never_left = chain.iter().any(|it| {
        let error = it.downcast_ref::<HttpError>();
        error.is_some_and(|it| it.kind() == HttpErrorKind::Connect)
    });
    let is_final = matches!(status, Some(300..=407 | 410..=428));
    // Machines that have a role are given credentials there.
    let lacks_login = texts
        .iter()
        .any(|text| LOGINS.iter().any(|path| text.contains(path)));
    let refused = |kind, message: &str| Failure::new(kind, Sent::No, message);
    let failure = match &error {
        _ if has_code(&error, THROTTLING) => throttled(sent, &message(said)),
        _ if has_code(&error, TRANSIENT) => {
            Failure::new(ErrorKind::Unavailable, sent, message(said))
        }
        _ if said.contains("proxy authorization required") => {
            refused(ErrorKind::Denied, "the HTTP proxy refused the login")
                .with_hint("check the user and the password in proxy_url or HTTPS_PROXY")
        }
        _ if lacks_login && (never_left || is_final) => {
            refused(ErrorKind::Denied, "no credentials were found")
                .with_hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or their equivalents")
        }
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            refused(ErrorKind::Denied, &message(said)).with_hint(
                "grant s3:GetObject, s3:PutObject and s3:ListBucket, or their equivalents",
            )
        }
        _ if status == Some(403) && texts.iter().any(|it| it.contains("list request")) => {
            refused(ErrorKind::Denied, &message(said))
                .with_hint("grant s3:ListBucket on the bucket itself, or its equivalent")
        }
        // A credential service answered.
        _ if matches!(status, Some(401 | 403)) || said.contains("InvalidIdentityToken") => {
            refused(ErrorKind::Denied, &message(said))
                .with_hint("check the role or identity in the environment, and its token file")
        }
        _ if matches!(status, Some(429 | 503)) && !lacks_login => throttled(sent, &message(said)),
        _ if said.contains("ExpiredToken") || has_code(&error, BAD_CREDENTIALS) => {
            refused(ErrorKind::Denied, &message(said))
        }
        Error::NotFound { .. } => refused(ErrorKind::Invalid, &message(said))
            .with_hint("create the bucket, or correct its name in the URL"),
        Error::Generic { .. } if !is_final => {
            let sent = if never_left { Sent::No } else { sent };
            Failure::new(ErrorKind::Unavailable, sent, message(said))
        }
        _ => refused(ErrorKind::Invalid, &message(said)),
    };
    match hint(&error, said) {
        Some(hint) => failure.with_hint(hint).with_source(error),
        None => failure.with_source(error),
    }
}

fn hint(error: &Error, response: &str) -> Option<&'static str> {
    if matches!(error, Error::PermissionDenied { path, .. } if path.ends_with('.'))
        && response.contains("AuthenticationFailed")
    {
        return Some("Azure may reject a name that ends with a dot: rename the lock");
    }
    let matches = |codes: &[&str]| codes.iter().any(|code| response.contains(code));
    HINTS.iter().find(|it| matches(it.0)).map(|it| it.1)
}

/// The failure of a write that is rejected as a conflict, although nobody else writes.
pub(super) fn unwritable(error: Error) -> Failure {
    let response = causes(&error).last().map(ToString::to_string);
    let reason = message(&response.unwrap_or_default());
    Failure::unavailable(format!(
        "writes conflict although the object is unchanged: {reason}"
    ))
    .with_hint("check for a folder of the same name, a lease on the blob, or a caching proxy")
    .with_source(error)
}

/// Adds the bucket to an `Invalid` failure to connect. The client does so for all other kinds.
pub(super) fn naming(failure: Failure, bucket: &impl Display) -> Failure {
    if failure.kind() != ErrorKind::Invalid {
        return failure;
    }
    let hint = failure
        .hint()
        .unwrap_or("check the URL and the bucket's settings");
    let named = Failure::invalid(format!("{bucket}: {failure}")).with_hint(hint);
    match failure.source() {
        Some(source) => named.with_source(source),
        None => named,
    }
}

/// The failure of a request that the provider has throttled.
pub(super) fn throttled(sent: Sent, response: &str) -> Failure {
    let message = format!("the bucket is throttled or overloaded: {response}");
    Failure::new(ErrorKind::Unavailable, sent, message)
        .with_hint("use fewer clients for each lock, or longer TTLs and a longer look_every")
}

/// Whether the provider asks to slow down.
pub(super) fn is_throttled(failure: &Failure) -> bool {
    has_code(failure, THROTTLING)
        || causes(failure).any(|it| matches!(status(&it.to_string()), Some(429 | 503)))
}

/// Whether every request with these credentials would be refused.
pub(super) fn refuses_credentials(error: &Error) -> bool {
    matches!(error, Error::Unauthenticated { .. }) || has_code(error, BAD_CREDENTIALS)
}

/// Whether the provider's XML has one of these error `codes`.
fn has_code(error: &(dyn StdError + 'static), codes: &str) -> bool {
    causes(error).any(|it| element(&it.to_string(), "Code").is_some_and(|it| is_in(codes, it)))
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}

fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    successors(Some(error), |&it| it.source())
}

/// The failure of a request that has taken longer than it may.
pub(super) fn too_slow(sent: Sent) -> Failure {
    Failure::new(ErrorKind::Unavailable, sent, "the request timed out")
}

/// The number in "non-2xx status code: 503 Service Unavailable: …".
fn status(text: &str) -> Option<u16> {
    let (_, rest) = text.split_once("status code: ")?;
    rest.get(..3)?.parse().ok()
}

/// What a provider's XML says in it, or all of a text that is none.
fn message(text: &str) -> String {
    one_line(element(text, "Message").unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_code_counts_before_the_status() {
        use ErrorKind::{Denied, Invalid, Unavailable};
        for (code, kind, sent) in [
            ("RequestTimeout", Unavailable, Sent::Maybe),
            ("Throttling", Unavailable, Sent::Maybe),
            ("IDPCommunicationError", Unavailable, Sent::Maybe),
            ("InvalidToken", Denied, Sent::No),
            ("InvalidArgument", Invalid, Sent::No),
        ] {
            let xml =
                format!("<Error><Code>{code}</Code><Message>RequestTimeout</Message></Error>");
            let source = format!("non-2xx status code: 400 Bad Request: {xml}").into();
            let failure = from(
                Error::Generic {
                    store: "S3",
                    source,
                },
                Sent::Maybe,
            );
            assert_eq!((failure.kind(), failure.sent()), (kind, sent), "{code}");
        }
    }
}
