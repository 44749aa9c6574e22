//! The error of a backend's call.

use std::{error::Error as StdError, fmt, sync::Arc, time::Duration};

use crate::error::ErrorKind;

/// Whether a request that failed can have had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // there is no third answer
pub enum Sent {
    /// It cannot: nothing was sent, or the store refused it as a whole.
    No,
    /// It can: no answer came.
    Maybe,
}

/// A cause that code reacts to, so that no decision depends on the wording of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The other end has closed the connection.
    ConnectionClosed,
    /// Every write has lost to a concurrent one.
    Contention,
    /// The URL has a user, and nothing gives a password.
    MissingPassword,
    /// The user is logged in, and lacks a permission.
    MissingPermission,
    /// The name is held as a semaphore or read lock that this caller cannot join.
    OtherLimit,
    /// The server's memory is full.
    OutOfMemory,
    /// The server is a replica, or read-only.
    ReadOnly,
    /// PostgreSQL has its lock table in the other default schema.
    TableElsewhere,
    /// The file store cannot use its file, and another file may work.
    UnusableFile,
}

/// Why a backend could not answer. That another holds the lock is an answer, never a failure.
#[derive(Clone)]
pub struct Failure(Box<Inner>);

#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    cause: Option<Cause>,
    sent: Sent,
    message: String,
    hint: Option<String>,
    retry_after: Duration,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

impl Failure {
    /// A failure of kind `kind`, `sent` saying whether the request can have had an effect.
    #[must_use]
    pub fn new(kind: ErrorKind, sent: Sent, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            kind,
            cause: None,
            sent,
            message: message.into(),
            hint: None,
            retry_after: Duration::ZERO,
            source: None,
        }))
    }

    /// What was asked for cannot be; nothing was sent.
    #[must_use]
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, Sent::No, message)
    }

    /// The store cannot be reached or cannot serve; nothing was sent.
    #[must_use]
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, Sent::No, message)
    }

    /// The request was sent and no answer came.
    #[must_use]
    pub fn no_answer(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, Sent::Maybe, message)
    }

    /// The writes of a call have lost to concurrent ones for as long as it has waited.
    pub(crate) fn contended() -> Self {
        Self::no_answer("the lock is contended, and every write lost to a concurrent one")
            .with_hint("move this client nearer to the store, or use Redis, etcd or ZooKeeper")
            .with_cause(Cause::Contention)
    }

    /// A call cannot wait for the end of the store's grace period.
    pub(crate) fn in_grace() -> Self {
        let message = "the server is new, has restarted or has failed over, and grants no lock \
                       while the holders restore theirs";
        Self::unavailable(message).with_hint("retry in a few seconds")
    }

    /// This store cannot do that.
    #[must_use]
    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unsupported, Sent::No, message)
    }

    /// This store lacks one of the [`Capabilities`](super::Capabilities). The hint leads to the
    /// generated table, because a list of stores in a message goes stale.
    pub(crate) fn lacks_capability(message: &str) -> Self {
        Self::unsupported(message)
            .with_hint("see the capability table in docs/choosing-a-backend.md")
    }

    /// The same failure with what to do about it.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    pub(crate) fn with_cause(mut self, cause: impl Into<Option<Cause>>) -> Self {
        self.0.cause = cause.into();
        self
    }

    /// The same failure of a store that has asked to be left alone for `pause`.
    #[cfg(feature = "kubernetes")]
    pub(crate) const fn with_retry_after(mut self, pause: Duration) -> Self {
        self.0.retry_after = pause;
        self
    }

    /// For how long the call must not be repeated.
    pub(crate) const fn retry_after(&self) -> Duration {
        self.0.retry_after
    }

    /// The same failure with the error behind it.
    #[must_use]
    pub fn with_source(mut self, source: impl StdError + Send + Sync + 'static) -> Self {
        self.0.source = Some(Arc::new(source));
        self
    }

    /// The same failure of a request that may have had an effect.
    #[must_use]
    pub const fn maybe_sent(mut self) -> Self {
        self.0.sent = Sent::Maybe;
        self
    }

    /// The same failure of a step that precedes the request, which was therefore not sent.
    #[cfg(any(feature = "etcd", feature = "redis"))]
    pub(crate) const fn unsent(mut self) -> Self {
        self.0.sent = Sent::No;
        self
    }

    /// What went wrong.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    pub(crate) const fn known_cause(&self) -> Option<Cause> {
        self.0.cause
    }

    #[allow(dead_code)] // not every store needs it
    pub(crate) fn is_caused_by(&self, cause: Cause) -> bool {
        self.0.cause == Some(cause)
    }

    /// Whether the request can have had an effect.
    #[must_use]
    pub const fn sent(&self) -> Sent {
        self.0.sent
    }

    /// What went wrong, in one line without the lock's name.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        self.0.hint.as_deref()
    }

    /// Whether the driver should try again: the store was unavailable, not the request wrong.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self.0.kind, ErrorKind::Unavailable | ErrorKind::Ambiguous)
    }

    /// A background task is gone. Not transient, so that callers fail instead of retrying forever.
    #[cfg(any(all(feature = "file", unix), feature = "redis"))]
    pub(crate) fn panicked() -> Self {
        Self::new(
            ErrorKind::Protocol,
            Sent::No,
            "a background task of the store panicked",
        )
        .with_hint("reconnect, and report the panic as a bug")
    }

    pub(crate) fn source(&self) -> Option<Arc<dyn StdError + Send + Sync>> {
        self.0.source.clone()
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner {
            kind,
            sent,
            message,
            hint,
            ..
        } = &*self.0;
        write!(f, "{kind:?} (sent: {sent:?}): {message}")?;
        hint.iter().try_for_each(|hint| write!(f, "; hint: {hint}"))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl StdError for Failure {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.source.as_deref().map(|source| source as _)
    }
}
