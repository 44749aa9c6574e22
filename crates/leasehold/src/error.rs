use std::{error::Error as StdError, fmt, sync::Arc, time::Duration};

use leasehold_core::{Holder, HolderKind, LabelError, ModeError, NameError, TtlError, lease::Loss};

use crate::backend::{Cause, Failure, Sent};

/// What this crate's calls return.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What went wrong.
///
/// "Held by another" and "the store is down" are never the same answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request may or may not have taken effect: no answer came, or replicas or other nodes
    /// have not confirmed it. An acquire is undone in the background; at worst the name stays
    /// taken for one TTL.
    Ambiguous,
    /// Another owner held the lock for the whole wait.
    Busy,
    /// The name is held by a semaphore with a different limit.
    Conflict,
    /// The store works, but the lock is in such demand that this acquire lost every write to a
    /// concurrent one. Handle it like [`Busy`](Self::Busy), although no holder is known.
    Contended,
    /// The store refuses this user: password, permission.
    Denied,
    /// A name, TTL, URL or other setting that is not allowed. Nothing was sent.
    Invalid,
    /// The lease is over: it ran out, was taken, or was revoked.
    Lost,
    /// The store sent a response that the client cannot interpret.
    Protocol,
    /// The store cannot be reached, or cannot serve at the moment.
    Unavailable,
    /// This store, server or platform cannot do that.
    Unsupported,
}

impl ErrorKind {
    /// Whether other callers have kept this one from the lock: `Busy` or `Contended`.
    #[must_use]
    pub const fn is_busy(self) -> bool {
        matches!(self, Self::Busy | Self::Contended)
    }
}

/// The one error type of this crate.
#[derive(Clone)]
pub struct Error(Box<Inner>);

#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    cause: Option<Cause>,
    message: String,
    hint: Option<String>,
    lock_name: Option<String>,
    store: Option<Arc<str>>,
    holder: Option<Holder>,
    loss: Option<Loss>,
    work_finished: bool,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            kind,
            cause: None,
            message: message.into(),
            hint: None,
            lock_name: None,
            store: None,
            holder: None,
            loss: None,
            work_finished: false,
            source: None,
        }))
    }

    /// `holder` had the lock for all the time that was to be waited.
    pub(crate) fn busy(waited: Duration, holder: Option<Holder>) -> Self {
        let after = match waited.as_millis() {
            0..100 => String::new(),
            millis => format!(
                " after {:?}",
                Duration::from_millis(millis as u64 / 100 * 100)
            ),
        };
        let message = match &holder {
            Some(holder) if holder.kind == HolderKind::WrongType => {
                format!("the name is taken by {holder}{after}")
            }
            Some(holder) => format!("held by {holder}{after}"),
            None => format!("held by another owner{after}"),
        };
        let mut error = Self::new(ErrorKind::Busy, message)
            .with_hint("wait longer, or list the holders and waiters: leasehold status NAME");
        error.0.holder = holder;
        error
    }

    /// The same error of an acquire. Only there does contention have a kind of its own, which says
    /// that the work has not started. A contended release or renewal is just not confirmed.
    pub(crate) fn of_acquire(mut self) -> Self {
        if self.is_caused_by(Cause::Contention) {
            self.0.kind = ErrorKind::Contended;
        }
        self
    }

    pub(crate) fn with_lock_name(mut self, name: &str) -> Self {
        self.0.lock_name = Some(name.into());
        self
    }

    /// `store` is where the store is, without passwords.
    pub(crate) fn with_store(mut self, store: Option<&Arc<str>>) -> Self {
        self.0.store = store.map(Arc::clone);
        self
    }

    /// The same `Busy` error, with more known about its holder.
    pub(crate) fn with_holder(mut self, message: String, holder: Holder) -> Self {
        (self.0.message, self.0.holder) = (message, Some(holder));
        self
    }

    pub(crate) fn with_loss(mut self, loss: Loss) -> Self {
        self.0.loss = Some(loss);
        self
    }

    /// The same error, for work that ran to its end all the same.
    pub(crate) fn after_finished_work(mut self) -> Self {
        self.0.work_finished = true;
        self.with_remark(", but the work had finished")
    }

    /// Continues the message.
    pub(crate) fn with_remark(mut self, remark: &str) -> Self {
        self.0.message.push_str(remark);
        self
    }

    pub(crate) const fn with_cause(mut self, cause: Cause) -> Self {
        self.0.cause = Some(cause);
        self
    }

    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    /// What went wrong, as a kind to match on.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Whether the same call can succeed later without any change on the caller's side.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(
            self.0.kind,
            ErrorKind::Ambiguous | ErrorKind::Busy | ErrorKind::Contended | ErrorKind::Unavailable
        )
    }

    /// For the CLI, which reacts to some causes.
    #[doc(hidden)]
    #[must_use]
    pub fn is_caused_by(&self, cause: Cause) -> bool {
        self.0.cause == Some(cause)
    }

    /// For the CLI, which names the lock in its own way: the text without the lock and the store.
    #[doc(hidden)]
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// The next step for the user, as a message.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        self.0.hint.as_deref()
    }

    /// The lock the call was about.
    #[must_use]
    pub fn lock_name(&self) -> Option<&str> {
        self.0.lock_name.as_deref()
    }

    /// The URL of the store that the call went to, without passwords. A store in a file or in
    /// memory has none.
    #[must_use]
    pub fn store(&self) -> Option<&str> {
        self.0.store.as_deref()
    }

    /// Why the lease ended, for [`ErrorKind::Lost`].
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.0.loss
    }

    /// Whether the work of [`run_fallible`](crate::Lock::run_fallible) had returned `Ok`, or that of
    /// [`run`](crate::Lock::run) had returned, although its lock was lost. A retry would repeat it.
    /// Otherwise the work did not start, or was cancelled at an `.await`.
    #[must_use]
    pub const fn work_finished(&self) -> bool {
        self.0.work_finished
    }

    /// Who held the lock, where that is known.
    #[must_use]
    pub fn holder(&self) -> Option<&Holder> {
        self.0.holder.as_ref()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner {
            lock_name, store, ..
        } = &*self.0;
        match (lock_name, store) {
            (Some(name), Some(store)) => write!(f, "lock {name:?} in {store}: ")?,
            (Some(name), None) => write!(f, "lock {name:?}: ")?,
            (None, Some(store)) => write!(f, "{store}: ")?,
            (None, None) => {}
        }
        f.write_str(&self.0.message)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Error");
        debug
            .field("kind", &self.0.kind)
            .field("message", &self.0.message);
        if let Some(hint) = &self.0.hint {
            debug.field("hint", hint);
        }
        if let Some(name) = &self.0.lock_name {
            debug.field("lock_name", name);
        }
        if let Some(source) = &self.0.source {
            debug.field("source", source);
        }
        debug.finish_non_exhaustive()
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.source.as_deref().map(|source| source as _)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let kind = match (failure.kind(), failure.sent()) {
            (ErrorKind::Unavailable, Sent::Maybe) => ErrorKind::Ambiguous,
            (kind, _) => kind,
        };
        let mut error = Self::new(kind, failure.message());
        error.0.cause = failure.known_cause();
        error.0.hint = failure.hint().map(Into::into);
        error.0.source = failure.source();
        error
    }
}

macro_rules! invalid {
    ($($error:ty),+) => {
        $(impl From<$error> for Error {
            fn from(error: $error) -> Self {
                Self::new(ErrorKind::Invalid, error.to_string())
            }
        })+
    };
}
invalid!(TtlError, LabelError, ModeError);

impl From<NameError> for Error {
    fn from(error: NameError) -> Self {
        let invalid = Self::new(ErrorKind::Invalid, error.to_string());
        if error.name().is_empty() {
            return invalid;
        }
        invalid.with_hint(
            "if the name comes from users' input, hash that part, for example with SHA-256, in \
             every program that takes this lock",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FencingToken, RunError, fence};

    #[test]
    fn the_hint_for_a_refused_name_is_to_hash_it() {
        let hint = |name: &str| {
            Error::from(leasehold_core::Name::new(name).unwrap_err())
                .0
                .hint
        };
        for name in [&"x".repeat(513), "a\tb", "~a"] {
            assert!(hint(name).is_some_and(|it| it.contains("hash")), "{name}");
        }
        assert_eq!(hint(""), None);
    }

    #[test]
    fn an_error_that_leaves_main_shows_its_hint() {
        let failure = Failure::invalid("no such store").with_hint("enable its feature");
        let error = Error::from(failure.clone());
        let stale = fence::Error::stale("report", FencingToken::MAX, FencingToken::MAX);
        let errors: [(Box<dyn StdError>, &str); 5] = [
            (failure.into(), "enable its feature"),
            (error.clone().into(), "enable its feature"),
            (
                RunError::<()>::NotAcquired(error).into(),
                "enable its feature",
            ),
            (
                fence::Error::invalid("no table", "create it").into(),
                "create it",
            ),
            (stale.into(), "another holds the lock"),
        ];
        for (error, hint) in errors {
            assert_eq!(format!("{error:?}").matches(hint).count(), 1, "{error:?}");
            assert!(!error.to_string().contains(hint), "{error}");
        }
    }
}
