//! Describes what to acquire, and validates it before anything is sent.

use std::time::Duration;

use leasehold_core::{Label, Mode, Name, NameError, Ttl, lease::Renew};

use crate::{
    driver::acquire::spec::LockSpec,
    error::{Error, ErrorKind, Result},
    random::Random,
};

pub(crate) const MAX_NAMES: usize = 256;
pub(crate) const MAX_VALUE: usize = 4096;

/// What to acquire, as plain data: for programs that choose the lock type at run time. Pass it to
/// [`Client::acquire`](crate::Client::acquire). A setting left `None` takes the client's default.
#[derive(Clone, Debug)]
pub struct LockRequest {
    /// Sorted.
    names: Vec<Result<Name, NameError>>,
    /// One of the names is enough.
    pub(crate) is_any: bool,
    /// Exclusive (the default), read, or semaphore permits.
    pub mode: Mode,
    /// See [`Lock::with_wait`](crate::Lock::with_wait).
    pub wait: Option<Duration>,
    /// See [`Lock::with_ttl`](crate::Lock::with_ttl).
    pub ttl: Option<Duration>,
    /// See [`Lock::with_renew`](crate::Lock::with_renew).
    pub renew: Option<Renew>,
    /// See [`Lock::with_label`](crate::Lock::with_label).
    pub label: Option<String>,
    /// See [`Lock::with_min_hold`](crate::Lock::with_min_hold).
    pub min_hold: Option<Duration>,
    /// Makes this a [campaign](crate::Election::campaign) that publishes the value once elected.
    /// It ignores the client's default wait.
    pub leader_value: Option<String>,
    /// Replaces waiting with a non-blocking attempt that a crashed holder does not defeat. On SQL
    /// databases, buckets and Kubernetes, it repeats the attempt while the holder seems expired,
    /// for about one TTL or minimum hold, and never queues. That time counts toward `min_hold`, of
    /// which at least 5 s remain. It takes one name.
    pub confirm_expiry: bool,
    /// With `confirm_expiry`, keeps the name taken for this long after the grant unless the lock is
    /// released, so that neither a crash nor an outage admits another holder. It counts as at most
    /// 24 h, and stores without a minimum hold ignore it.
    #[doc(hidden)] // for the ShedLock provider
    pub crash_hold: Option<Duration>,
    /// How the caller's language asks for a wait without a limit, for an error's hint.
    #[doc(hidden)] // for the packages
    pub no_limit: &'static str,
}

/// A client's defaults for locks.
#[derive(Debug)]
pub(crate) struct Defaults {
    pub(crate) wait: Option<Duration>,
    /// For the default wait.
    pub(crate) jitter: Random,
    pub(crate) ttl: Ttl,
    /// How far a frequent job lowers `ttl`, which it does only if nobody has chosen that.
    pub(crate) least_job_ttl: Option<Ttl>,
    pub(crate) renew: Renew,
    pub(crate) label: Label,
}

impl Defaults {
    /// The default TTL of a job that `tolerates` being blocked by a crashed run for so long.
    pub(crate) fn job_ttl(&self, tolerates: impl FnOnce() -> Duration) -> Ttl {
        let lowered = |least| Ttl::clamped(tolerates()).clamp(least, self.ttl);
        self.least_job_ttl.map_or(self.ttl, lowered)
    }
}

impl LockRequest {
    /// Requests exclusive locks on all of `names`. Duplicates count once.
    pub fn new(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut request = Self::any(names);
        request.names.dedup_by(|a, b| text(a) == text(b));
        request.is_any = false;
        request
    }

    /// Requests an exclusive lock on [any one](crate::Client::lock_any) of `names`.
    pub fn any(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut names: Vec<_> = names.into_iter().map(|it| Name::new(it.into())).collect();
        names.sort_unstable_by(|a, b| text(a).cmp(text(b)));
        Self {
            names,
            is_any: true,
            mode: Mode::Exclusive,
            wait: None,
            ttl: None,
            renew: None,
            label: None,
            min_hold: None,
            leader_value: None,
            confirm_expiry: false,
            crash_hold: None,
            no_limit: "with_wait(Duration::MAX)",
        }
    }

    /// The names, sorted.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.names.iter().map(text)
    }

    /// Checks the request without a client. Acquiring does the same checks.
    ///
    /// # Errors
    ///
    /// `Invalid` for a bad name or setting, or for settings that cannot be combined.
    pub fn validate(&self) -> Result<()> {
        self.asks(None).map(drop)
    }

    /// One validated request per name.
    pub(crate) fn asks(&self, defaults: Option<&Defaults>) -> Result<Vec<LockSpec>> {
        let count = self.names.len();
        if !(1..=MAX_NAMES).contains(&count) {
            return invalid(format!("expected 1 to {MAX_NAMES} lock names, got {count}"));
        }
        let takes_hold = self.is_any || matches!(self.mode, Mode::Permit { .. });
        if self.confirm_expiry && (count > 1 || takes_hold && self.min_hold.is_some()) {
            return invalid(
                "cannot combine several names or a rate limit with confirming an expiry",
            );
        }
        if let Some([name, _]) = self.names.array_windows().find(|[a, b]| text(a) == text(b)) {
            return invalid(format!("the name {:?} is given twice", text(name)));
        }
        let features = [
            (self.mode.is_shared(), "a read lock or semaphore"),
            (count > 1 || self.is_any, "several names"),
            (self.min_hold.is_some() && !takes_hold, "a minimum hold"),
            (self.leader_value.is_some(), "an election"),
        ];
        let mut used = features.iter().filter(|(is_used, _)| *is_used);
        if let (Some((_, one)), Some((_, other))) = (used.next(), used.next()) {
            return invalid(format!("cannot combine {one} with {other}"));
        }
        if let Mode::Permit { limit, weight } = self.mode {
            Mode::permits(limit, weight)?;
        }
        self.leader_value.as_deref().map_or(Ok(()), check_value)?;
        (0..count).map(|index| self.ask(index, defaults)).collect()
    }

    /// The validated request for the name at `index`.
    pub(crate) fn ask(&self, index: usize, defaults: Option<&Defaults>) -> Result<LockSpec> {
        let name = self.names[index].clone()?;
        let ask = self.resolve(name, defaults);
        ask.map_err(|error| error.with_lock_name(text(&self.names[index])))
    }

    fn resolve(&self, name: Name, defaults: Option<&Defaults>) -> Result<LockSpec> {
        if self.min_hold.is_some_and(|span| span > Ttl::MAX.get()) {
            return invalid("the minimum hold must be at most 24 h");
        }
        let renew = self.renew.or(defaults.map(|it| it.renew));
        if matches!(renew, Some(Renew::AtMost(span)) if span < Ttl::MIN.get()) {
            return invalid("the maximum hold must be at least 100 ms");
        }
        let ttl = defaults.map_or(Ttl::DEFAULT, |it| match self.crash_hold {
            Some(hold) => it.job_ttl(|| hold),
            None => it.ttl,
        });
        Ok(LockSpec {
            name,
            mode: self.mode,
            ttl: self.ttl.map_or(Ok(ttl), Ttl::new)?,
            renew: renew.unwrap_or_default(),
            min_hold: self.min_hold.filter(|span| !span.is_zero()),
            crash_hold: None,
            hold_turn: None,
            needs_full_ttl: self.leader_value.is_some(),
            label: match (self.label.as_deref(), defaults) {
                (None, Some(defaults)) => defaults.label.clone(),
                (label, _) => Label::new(label.unwrap_or_default())?,
            },
        })
    }
}

/// Checks what a leader is about to publish.
pub(crate) fn check_value(value: &str) -> Result<()> {
    match value.len() {
        ..=MAX_VALUE => Ok(()),
        bytes => invalid(format!(
            "a value of {bytes} bytes is too long: at most {MAX_VALUE}"
        )),
    }
}

fn text(name: &Result<Name, NameError>) -> &str {
    name.as_ref().map_or_else(NameError::name, Name::as_str)
}

fn invalid<T>(reason: impl Into<String>) -> Result<T> {
    Err(Error::new(ErrorKind::Invalid, reason))
}
