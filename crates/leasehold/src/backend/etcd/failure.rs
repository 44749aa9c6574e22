//! What went wrong at the store, in the words of this crate.

use tonic::{Code, ConnectError, Status};

use crate::{
    backend::{
        Failure, Sent,
        common::{connection::tls, text::one_line},
    },
    error::ErrorKind,
};

/// What a failed call calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Another member may answer.
    AnotherMember,
    /// The login is over.
    LogIn,
    /// Nothing.
    None,
}

/// The failure behind an answer that is none, and what to do about it.
///
/// etcd's own errors are told by their text: the gRPC proxy passes them on without their code.
pub(super) fn from_status(status: &Status) -> (Failure, Remedy) {
    if let Some(refusal) = tls::refusal(status) {
        return (refusal, Remedy::AnotherMember);
    }
    let text = one_line(status.message());
    match status.code() {
        _ if is_over(&text) => (refused("not authenticated", &text), Remedy::LogIn),
        _ if is_forbidden(&text) => (refused("access denied", &text), Remedy::None),
        _ if text.contains(": authentication failed") => (
            refused("wrong user or password", &text).with_hint("check the user and the password"),
            Remedy::None,
        ),
        // This member lags behind the leader.
        _ if text.contains("etcdserver: too many requests") => (
            Failure::unavailable(format!("the member is overloaded: {text}")),
            Remedy::AnotherMember,
        ),
        _ if text.contains("space exceeded") => (
            Failure::no_answer(format!("the database is full: {text}")).with_hint(
                "compact and defragment it, run etcdctl alarm disarm, and enable auto-compaction",
            ),
            Remedy::None,
        ),
        Code::Unavailable
        | Code::DeadlineExceeded
        | Code::Cancelled
        | Code::Unknown
        | Code::Internal
        | Code::Aborted => (away(status, &text), Remedy::AnotherMember),
        Code::ResourceExhausted => (
            Failure::unavailable(format!("the server is overloaded: {text}")),
            Remedy::None,
        ),
        Code::Unauthenticated | Code::PermissionDenied => {
            (refused("access denied", &text), Remedy::None)
        }
        Code::Unimplemented => (
            Failure::unsupported(text).with_hint(
                "connect to etcd's client port, and allow this RPC in any proxy in front of it",
            ),
            Remedy::None,
        ),
        _ => (
            Failure::new(
                ErrorKind::Protocol,
                Sent::No,
                format!("the server rejected the request: {text}"),
            ),
            Remedy::None,
        ),
    }
}

/// `status`, as `Unimplemented` with the RPC's name if the server or a proxy does not offer it.
pub(super) fn naming(status: Status, path: &str) -> Status {
    let text = status.message();
    // tonic fails to decode an HTML error page, and only then mentions the HTTP status.
    let page = text.split_once("response with status: ").map(|it| it.1);
    let text = match status.code() {
        Code::Unimplemented => text,
        Code::PermissionDenied if !is_forbidden(text) => text,
        _ => match page.filter(|it| it.starts_with("403") || it.starts_with("404")) {
            Some(page) => page,
            None => return status,
        },
    };
    let name = path.trim_start_matches('/');
    Status::unimplemented(format!("the RPC {name} is not available ({text})"))
}

/// Whether a request was refused because its lease is gone: then nothing of it was executed.
pub(super) fn is_lease_gone(status: &Status) -> bool {
    status.message().contains("requested lease not found")
}

/// Whether a fixed revision can no longer be read.
pub(super) fn is_compacted(status: &Status) -> bool {
    status.message().contains("mvcc: required revision")
}

/// Whether etcd denied this user a permission.
pub(super) fn is_forbidden(text: &str) -> bool {
    text.ends_with("etcdserver: permission denied") || text.ends_with("auth: permission denied")
}

/// The store answered something that makes no sense here.
pub(super) fn garbage(what: &str) -> Failure {
    Failure::new(
        ErrorKind::Protocol,
        Sent::Maybe,
        format!("unexpected response from etcd: {what}"),
    )
}

/// No answer in time.
pub(super) fn no_answer() -> Failure {
    Failure::no_answer("the request timed out")
}

fn is_over(text: &str) -> bool {
    text.contains("invalid auth token")
        || text.contains("revision of auth store is old")
        || text.contains("revision in header is old")
        || text.contains("user name is empty")
}

fn away(status: &Status, text: &str) -> Failure {
    if is_unconnected(status) {
        return Failure::unavailable(format!("the server cannot be reached: {text}"))
            .with_source(status.clone());
    }
    Failure::no_answer(format!(
        "the server is unavailable or has no leader: {text}"
    ))
    .with_source(status.clone())
}

/// Whether no connection came about, so that nothing was sent.
fn is_unconnected(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

fn refused(message: &str, text: &str) -> Failure {
    Failure::new(ErrorKind::Denied, Sent::No, format!("{message}: {text}"))
        .with_hint("log in as a user whose role has readwrite permission on the prefix")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_can_have_been_executed_is_said_so() {
        use Code::{Aborted, Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
        let timeouts = [Cancelled, DeadlineExceeded, Unavailable];
        for code in [timeouts, [Aborted, Internal, Unknown]].concat() {
            let (it, remedy) = from_status(&Status::new(code, ""));
            assert_eq!((it.sent(), remedy), (Sent::Maybe, Remedy::AnotherMember));
        }
        let refused = Status::unauthenticated("etcdserver: invalid auth token");
        assert_eq!(from_status(&refused).1, Remedy::LogIn);
        let nobody = Status::invalid_argument("etcdserver: user name is empty");
        let (failure, remedy) = from_status(&nobody);
        assert_eq!((failure.kind(), remedy), (ErrorKind::Denied, Remedy::LogIn));
        let gone = Status::not_found("etcdserver: requested lease not found");
        assert!(is_lease_gone(&gone));
        // The transaction that crosses the quota is applied and still returns the error.
        let full = Status::resource_exhausted("etcdserver: mvcc: database space exceeded");
        assert_eq!(from_status(&full).0.sent(), Sent::Maybe);
    }

    #[test]
    fn a_lagging_member_is_left_for_another() {
        let (failure, remedy) =
            from_status(&Status::resource_exhausted("etcdserver: too many requests"));
        assert_eq!((failure.sent(), remedy), (Sent::No, Remedy::AnotherMember));
    }

    #[test]
    fn an_oversized_response_is_not_a_compaction() {
        let is = |text| is_compacted(&Status::out_of_range(text));
        assert!(is("etcdserver: mvcc: required revision has been compacted"));
        assert!(!is("Error, decoded message length too large"));
    }
}
