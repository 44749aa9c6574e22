//! The result of a call, and whether to retry it.

use std::{ops::ControlFlow, time::Duration};

use tonic::Status;

use super::{
    config::Config,
    failure::{self, Remedy},
    late::LateReply,
    members::Route,
};
use crate::backend::{CallContext, Failure, Sent, common::connection::tls};

/// How often one call may log in again. Each change to a user or role invalidates all JWTs.
const LOGINS: u32 = 16;

/// An answer, and whether an earlier try of the same call may have been executed too.
#[derive(Debug)]
pub struct Reply<T> {
    pub value: T,
    pub repeated: bool,
    /// That try's own reply, if it was the only one and its connection is still open.
    pub first: Option<LateReply<T>>,
}

/// Why a call has no answer.
#[derive(Debug)]
pub enum CallError {
    /// The lease named in it does not exist; nothing was executed.
    LeaseGone,
    /// The revision named in it can no longer be read.
    Compacted,
    /// All else.
    Failed(Failure),
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<CallError> for Failure {
    fn from(call_error: CallError) -> Self {
        match call_error {
            CallError::Failed(failure) => failure,
            CallError::LeaseGone => Self::unavailable("the lease has expired"),
            CallError::Compacted => Self::unavailable("the revision was compacted"),
        }
    }
}

/// What came of one try.
pub(super) type Outcome<A> = Result<Result<(A, Route), Status>, Failure>;

/// The tries of one call.
pub(super) struct Tries {
    left: u32,
    logins: u32,
    /// When the next try counts as lost, if its member answers other requests at once.
    pub(super) limit: Duration,
    repeated: bool,
}

impl Tries {
    pub(super) fn new(cx: &CallContext, config: &Config) -> Self {
        let members = u32::try_from(config.members.len()).unwrap_or(1);
        let has_login = config.username.is_some();
        Self {
            // The original of a repeat moves on by itself.
            left: if cx.is_repeat() { 1 } else { members.max(2) },
            logins: if has_login { LOGINS } else { 0 },
            // A single member has the whole limit, for there is nobody else to ask.
            limit: config.call_timeout / members.clamp(1, 3),
            repeated: false,
        }
    }

    pub(super) fn take_in<A>(
        &mut self,
        outcome: Outcome<A>,
    ) -> ControlFlow<Result<(Reply<A>, Route), CallError>> {
        let repeated = self.repeated;
        let (failure, again) = match outcome {
            Ok(Ok((value, route))) => {
                return ControlFlow::Break(Ok((
                    Reply {
                        value,
                        repeated,
                        first: None,
                    },
                    route,
                )));
            }
            Ok(Err(status)) if failure::is_lease_gone(&status) => {
                // An earlier try may have been executed before the lease ended.
                let call_error = if repeated {
                    failure::no_answer().into()
                } else {
                    CallError::LeaseGone
                };
                return ControlFlow::Break(Err(call_error));
            }
            Ok(Err(status)) if failure::is_compacted(&status) => {
                return ControlFlow::Break(Err(CallError::Compacted));
            }
            Ok(Err(status)) => {
                let (failure, remedy) = failure::from_status(&status);
                if remedy == Remedy::LogIn && self.logins > 0 {
                    self.logins -= 1;
                    return ControlFlow::Continue(());
                }
                (failure, remedy == Remedy::AnotherMember)
            }
            Err(failure) => {
                let again = failure.is_transient() || tls::refusal_in(failure.message()).is_some();
                (failure, again)
            }
        };
        self.repeated |= failure.sent() == Sent::Maybe;
        self.left -= 1;
        if failure.sent() == Sent::Maybe {
            // Perhaps only this kind of request is slow.
            self.limit = self.limit.saturating_mul(2);
        }
        if again && self.left > 0 {
            return ControlFlow::Continue(());
        }
        // An earlier try may have been executed although the last one was not.
        let failure = if self.repeated {
            failure.maybe_sent()
        } else {
            failure
        };
        ControlFlow::Break(Err(failure.into()))
    }
}
