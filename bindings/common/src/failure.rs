//! Errors in the form from which the packages build their exceptions.

use std::fmt;

use leasehold::{Error, ErrorKind, Holder, Loss};
use serde_json::{Value, json};

/// The result of an operation.
pub type Result<T> = std::result::Result<T, Failure>;

/// An error, displayed as a JSON object. The code `type` stands for the host's `TypeError`.
#[derive(Debug)]
pub struct Failure(Value);

impl Failure {
    pub(crate) fn new(code: &str, message: impl Into<String>) -> Self {
        Self(json!({ "code": code, "message": message.into() }))
    }

    pub(crate) fn closed() -> Self {
        Self::new("closed", "this client is closed")
    }

    pub(crate) fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0[field] = value.into();
        self
    }

    pub(crate) fn get(&self, field: &str) -> Option<&str> {
        self.0[field].as_str()
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match error.kind() {
            ErrorKind::Ambiguous => "ambiguous",
            ErrorKind::Busy => "busy",
            ErrorKind::Conflict => "conflict",
            ErrorKind::Contended => "contended",
            ErrorKind::Denied => "denied",
            ErrorKind::Invalid => "invalid",
            ErrorKind::Lost => "lost",
            ErrorKind::Unavailable => "unavailable",
            ErrorKind::Unsupported => "unsupported",
            _ => "protocol",
        };
        let reason = match error.loss() {
            Some(Loss::Missing) => "missing",
            Some(Loss::Revoked) => "revoked",
            Some(Loss::SessionEnded) => "session_ended",
            Some(Loss::Taken) => "taken",
            Some(_) => "expired",
            None => "released",
        };
        Self::new(code, error.to_string())
            .with("hint", error.hint())
            .with("lock", error.lock_name())
            .with("retryable", error.is_retryable())
            .with("holder", error.holder().map(ToString::to_string))
            .with("label", error.holder().and_then(Holder::label))
            .with("host", error.holder().and_then(Holder::host))
            .with("pid", error.holder().and_then(Holder::pid))
            .with("reason", (code == "lost").then_some(reason))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
