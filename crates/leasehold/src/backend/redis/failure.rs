//! What went wrong at the server, in the words of this crate.

use redis::{RedisError, ServerError};

use crate::{
    backend::{
        Cause, Failure, Sent,
        common::{connection::tls, text::one_line},
    },
    error::ErrorKind,
};

/// Error codes that are worth a retry, with their meaning.
const TRANSIENT: [(&str, &str); 9] = [
    ("LOADING", "the server is still loading its data"),
    ("BUSY", "the server is busy with a script"),
    ("MASTERDOWN", "the server is a replica without its primary"),
    ("READONLY", "the server is a read-only replica"),
    (
        "MISCONF",
        "the server cannot save its data and refuses writes",
    ),
    (
        "NOREPLICAS",
        "the server has too few replicas and refuses writes",
    ),
    ("OOM", "the server's memory is full"),
    ("CLUSTERDOWN", "the cluster is down"),
    ("TRYAGAIN", "the slot is being migrated"),
];

/// The failure behind an error of the client library; `sent` says whether the request had gone
/// out when the connection was to blame.
pub(super) fn from_error(error: &RedisError, sent: Sent) -> Failure {
    if let Some(code) = error.code() {
        return from_server(code, error.detail());
    }
    if let Some(refusal) = tls::refusal(error) {
        return refusal;
    }
    if error.kind() == redis::ErrorKind::AuthenticationFailed {
        return denied("authentication failed: invalid user or password");
    }
    if error.kind() == redis::ErrorKind::Parse {
        return Failure::new(ErrorKind::Protocol, sent, no_redis(&error.to_string()));
    }
    if error.kind() == redis::ErrorKind::InvalidClientConfig {
        return Failure::invalid(one_line(&error.to_string()));
    }
    let (message, hint, cause) = if error.is_connection_refusal() {
        (
            "the connection is refused",
            "does a server listen at this address?",
            None,
        )
    } else if error.is_timeout() {
        ("timed out", "check the server and the network", None)
    } else if error.is_connection_dropped() {
        (
            "the connection was closed",
            "check the server's log",
            Some(Cause::ConnectionClosed),
        )
    } else {
        let message = one_line(&error.to_string());
        return Failure::new(ErrorKind::Unavailable, sent, message).with_source(error.clone());
    };
    let failure = Failure::new(ErrorKind::Unavailable, sent, message).with_cause(cause);
    failure.with_hint(hint).with_source(error.clone())
}

/// The same while a connection is being set up.
pub(super) fn from_handshake(error: &RedisError) -> Failure {
    let failure = from_error(error, Sent::No);
    match failure.is_caused_by(Cause::ConnectionClosed) {
        true => failure.with_hint("is it a Redis server, and does it expect TLS (rediss://)?"),
        false => failure,
    }
}

/// The failure behind an error reply.
pub(super) fn from_reply(error: &ServerError) -> Failure {
    from_server(error.code(), error.details())
}

/// A known error reply means that the request was refused as a whole: scripts write nothing before
/// they can be refused so.
fn from_server(code: &str, detail: Option<&str>) -> Failure {
    let detail = detail.unwrap_or_default();
    let text = one_line(format!("{code} {detail}").trim());
    // Inside a script the code that matters is in the text.
    let says = |word: &str| code == word || detail.contains(word);
    let unavailable = |message: &str| Failure::unavailable(format!("{message}: {text}"));
    // Only the name: the server repeats the arguments, which may contain the password.
    if let Some(command) = unknown_command(&text) {
        return unsupported(&command.to_uppercase());
    }
    if code == "NOPROTO" {
        return unsupported("HELLO 3");
    }
    // Before the searches for other words, because Azure quotes the keys.
    if is_cross_slot(&text) {
        return part_of_cluster(&text);
    }
    // The client library passes on a denied SELECT without its code.
    if [
        "NOPERM",
        "ACL failure",
        "can't run this command",
        "has no permissions",
    ]
    .into_iter()
    .any(says)
    {
        return lacks(&text);
    }
    if says("not allowed after non deterministic commands") {
        return Failure::unsupported(format!("the server rejects the lock scripts: {text}"))
            .with_hint("set lua-replicate-commands to yes");
    }
    if says("NOAUTH") {
        return denied("the server requires a password").with_hint(
            "put the credentials in the URL, or use --password-file or --password-command",
        );
    }
    if says("WRONGPASS") || detail.contains("AUTH") || detail.contains("invalid password") {
        return denied("authentication failed: invalid user or password");
    }
    if code == "DENIED" {
        return denied(&format!("the server refuses connections from here: {text}"));
    }
    for (word, message) in TRANSIENT {
        if says(word) {
            return unavailable(message).with_cause((word == "OOM").then_some(Cause::OutOfMemory));
        }
    }
    if matches!(code, "MOVED" | "ASK") {
        return part_of_cluster(&text);
    }
    // The second is Upstash's.
    if says("max number of clients") || says("max concurrent connections exceeded") {
        return unavailable("the server has too many clients")
            .with_hint("raise maxclients, or set idle_timeout in the URL");
    }
    // A proxy's, or from the middle of a script that met what should not be there.
    Failure::new(
        ErrorKind::Protocol,
        Sent::Maybe,
        format!("the server returned an error: {text}"),
    )
}

/// Whether a call was refused because its keys are in different slots.
pub(super) fn spans_slots(failure: &Failure) -> bool {
    is_cross_slot(failure.message())
}

/// The second wording is that of Alibaba Cloud's proxy.
fn is_cross_slot(text: &str) -> bool {
    text.contains("CROSSSLOT") || text.contains("keys must in same slot")
}

fn part_of_cluster(text: &str) -> Failure {
    Failure::unsupported(format!("the server is part of a cluster: {text}"))
}

/// The server answered a request with what no Redis answers.
pub(super) fn garbage(what: &str) -> Failure {
    Failure::new(ErrorKind::Protocol, Sent::Maybe, no_redis(what))
}

fn no_redis(what: &str) -> String {
    format!("unexpected reply for a Redis server: {}", one_line(what))
}

/// Whether the connection is to be given up: it is broken, or leads to the wrong server.
pub(super) fn ends_connection(error: &RedisError) -> bool {
    let is_read_only = |text: &str| text.contains("READONLY") && !is_cross_slot(text);
    let wrong_server = matches!(error.code(), Some("READONLY" | "MASTERDOWN" | "NOAUTH"))
        || error.code() != Some("CROSSSLOT") && error.detail().is_some_and(is_read_only);
    let io = error.is_io_error() || error.kind() == redis::ErrorKind::Parse;
    wrong_server || io || error.is_unrecoverable_error()
}

/// The command that a server or a proxy says it does not have.
fn unknown_command(text: &str) -> Option<&str> {
    let phrases = [
        "unknown command",
        "unknown subcommand",
        "unsupported command",
        "Command is not available",
    ];
    let forbidden = text
        .split_once("command '")
        .filter(|it| it.1.contains("' is not allowed"));
    let (_, rest) = (phrases.iter().find_map(|it| text.split_once(it))).or(forbidden)?;
    let mut words = rest.split(|c: char| !c.is_ascii_alphanumeric());
    Some(words.find(|word| !word.is_empty()).unwrap_or_default())
}

/// Whether `EVAL` itself is missing or denied, as opposed to a command in the script.
pub(super) fn rejects_eval(error: &RedisError) -> bool {
    let detail = error.detail().unwrap_or_default().to_lowercase();
    let is_denied = error.code() == Some("NOPERM") && detail.contains("'eval'");
    is_denied || unknown_command(&detail) == Some("eval")
}

/// Whether an error reply to an optional command only means that the server does not offer it.
/// Managed services each have their own words for that.
pub(super) fn is_declined(failure: &Failure) -> bool {
    match failure.kind() {
        ErrorKind::Denied => failure.is_caused_by(Cause::MissingPermission),
        _ => !failure.is_transient(),
    }
}

/// The server has no such `commands`.
pub(super) fn unsupported(commands: &str) -> Failure {
    Failure::unsupported(format!("the server does not support {commands}"))
        .with_hint("check rename-command and any proxy; the Redis store's page lists the commands")
}

/// The user's ACL does not allow `what`.
pub(super) fn lacks(what: &str) -> Failure {
    denied(&format!("missing permission: {what}"))
        .with_cause(Cause::MissingPermission)
        .with_hint("grant the permissions under \"Permissions (ACL)\" on the Redis store's page")
}

fn denied(message: &str) -> Failure {
    Failure::new(ErrorKind::Denied, Sent::No, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_have_the_right_kind_and_were_not_carried_out() {
        let cases = [
            ("NOAUTH", "Authentication required.", ErrorKind::Denied),
            (
                "WRONGPASS",
                "invalid username-password pair",
                ErrorKind::Denied,
            ),
            (
                "NOPERM",
                "this user has no permissions to run the 'evalsha' command",
                ErrorKind::Denied,
            ),
            (
                "LOADING",
                "Redis is loading the dataset in memory",
                ErrorKind::Unavailable,
            ),
            (
                "READONLY",
                "You can't write against a read only replica.",
                ErrorKind::Unavailable,
            ),
            (
                "OOM",
                "command not allowed when used memory > 'maxmemory'.",
                ErrorKind::Unavailable,
            ),
            (
                "ERR",
                "user_script:1: OOM command not allowed",
                ErrorKind::Unavailable,
            ),
            (
                "NOREPLICAS",
                "Not enough good replicas to write.",
                ErrorKind::Unavailable,
            ),
            (
                "ERR",
                "max number of clients reached",
                ErrorKind::Unavailable,
            ),
            ("ERR", "unknown command 'EVALSHA'", ErrorKind::Unsupported),
            (
                "ERR",
                "Write commands not allowed after non deterministic commands",
                ErrorKind::Unsupported,
            ),
            ("MOVED", "1 127.0.0.1:1", ErrorKind::Unsupported),
        ];
        for (code, detail, kind) in cases {
            let failure = from_server(code, Some(detail));
            assert_eq!(
                (failure.kind(), failure.sent()),
                (kind, Sent::No),
                "{code} {detail}"
            );
        }
    }

    #[test]
    fn an_unknown_command_is_named_without_its_arguments() {
        for (code, detail) in [
            (
                "ERR",
                "unknown command 'HELLO', with args beginning with: '3' 'AUTH' 'u' 'S3cr3t'",
            ),
            (
                "ERR",
                "unknown command `hello`, with args beginning with: `3`, `AUTH`, `S3cr3t`",
            ),
            ("unsupported", "command 'hello'"),
        ] {
            let failure = from_server(code, Some(detail));
            assert_eq!(failure.message(), "the server does not support HELLO");
        }
    }

    #[test]
    fn an_unknown_error_may_have_come_after_the_request_was_carried_out() {
        for (code, detail) in [("ERR", "upstream timeout"), ("WRONGTYPE", "Operation")] {
            let failure = from_server(code, Some(detail));
            assert_eq!(
                (failure.kind(), failure.sent()),
                (ErrorKind::Protocol, Sent::Maybe)
            );
        }
    }
}
