//! What the client library reports, as a failure.

use zookeeper_client::Error;

use crate::{
    backend::{Failure, Sent},
    error::ErrorKind,
};

/// `error` of a request that was given to the session.
pub(super) fn from_error(error: Error) -> Failure {
    let failure = match &error {
        Error::NoAuth | Error::AuthFailed | Error::InvalidAcl => {
            Failure::new(ErrorKind::Denied, Sent::No, format!("ZooKeeper: {error}"))
                .with_hint("log in with zookeeper://user:password@host, as the nodes' creator did")
        }
        Error::QuotaExceeded => {
            Failure::new(ErrorKind::Denied, Sent::No, "ZooKeeper's quota is exceeded")
                .with_hint("raise it with setquota, or delete nodes")
        }
        Error::Unimplemented => {
            Failure::unsupported("this ZooKeeper is too old: 3.6 or later is required")
        }
        // EphemeralOnLocalSession
        Error::UnexpectedErrorCode(-120) => {
            Failure::unsupported("ZooKeeper allows no ephemeral nodes in a local session")
                .with_hint("set localSessionsUpgradingEnabled=true on the servers")
        }
        Error::Throttled | Error::NotReadOnly | Error::NoHosts | Error::Timeout => {
            Failure::unavailable(format!("ZooKeeper: {error}"))
        }
        Error::BadArguments(_)
        | Error::BadVersion
        | Error::NoNode
        | Error::NodeExists
        | Error::NotEmpty
        | Error::NoChildrenForEphemerals => {
            Failure::new(ErrorKind::Protocol, Sent::No, format!("ZooKeeper: {error}"))
        }
        // The session or the connection ended, or nobody answered: who knows what was done.
        _ => Failure::no_answer(format!("ZooKeeper: {error}")),
    };
    failure.with_source(error)
}

/// Whether an ACL denied the request, which then had no effect.
pub(super) fn is_no_auth(failure: &Failure) -> bool {
    let source = failure.source().filter(|_| failure.sent() == Sent::No);
    source.is_some_and(|it| matches!(it.downcast_ref(), Some(Error::NoAuth)))
}

pub(super) fn protocol(message: impl Into<String>) -> Failure {
    Failure::new(ErrorKind::Protocol, Sent::Maybe, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unanswered_request_may_have_been_carried_out() {
        use Error::{ClientClosed, ConnectionLoss, SessionExpired, SessionMoved};
        for it in [ClientClosed, ConnectionLoss, SessionExpired, SessionMoved].map(from_error) {
            assert_eq!(it.kind(), ErrorKind::Unavailable);
            assert_eq!(it.sent(), Sent::Maybe);
        }
        let refused = from_error(Error::NoAuth);
        assert_eq!(
            (refused.kind(), refused.sent()),
            (ErrorKind::Denied, Sent::No)
        );
    }
}
