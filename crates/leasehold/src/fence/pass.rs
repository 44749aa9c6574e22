use std::time::Duration;

use leasehold_core::{FencingToken, Name, Ttl};

use super::{Error, Result, sql::IdleTimeout};
use crate::{driver::caller::WeakCaller, guard::Guard};

/// What a holder shows to a resource: a fencing token and, where they are known, the lock it is of
/// and that lock's TTL.
///
/// Made from a [`Guard`], it fits only the resource that has the lock's name. Fencing tokens of
/// different locks say nothing about each other, and a resource checked with two locks' would
/// accept both their holders. Where resource and lock are named differently on purpose, pass
/// [`Guard::fencing_token`] alone. A guard's pass also fails a claim once that guard is lost or
/// released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pass {
    token: FencingToken,
    lock: Option<Name>,
    ttl: Option<Ttl>,
    idle_timeout: Option<Duration>,
    guard: Option<WeakCaller>,
}

impl Pass {
    /// The [idle timeout](Self::with_idle_timeout) of a guard's pass, unless its TTL is longer.
    pub const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

    /// The pass of who holds the lock `lock` under `token`.
    #[must_use]
    pub const fn of_lock(lock: Name, token: FencingToken) -> Self {
        Self {
            token,
            lock: Some(lock),
            ttl: None,
            idle_timeout: None,
            guard: None,
        }
    }

    /// The same, with the lock's TTL, which gives it the default
    /// [idle timeout](Self::with_idle_timeout).
    #[must_use]
    pub const fn with_ttl(mut self, ttl: Ttl) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// How long a claimed SQL transaction may send nothing before the server ends it and its
    /// connection. A holder that is paused blocks its successor's claim for that long.
    ///
    /// Default: 15 minutes or the lock's TTL, whichever is longer, unless the database has a stricter
    /// setting. With zero, or a token without a TTL, the claim sets no timeout.
    #[must_use]
    pub const fn with_idle_timeout(mut self, limit: Duration) -> Self {
        self.idle_timeout = Some(limit);
        self
    }

    /// The pass of a command that `leasehold run` has started, from its environment.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `LEASEHOLD_NAME` or `LEASEHOLD_FENCING_TOKEN` is missing or cannot
    /// be what it should.
    pub fn from_env() -> Result<Self> {
        let read = |key: &str| {
            let hint = "start this with: leasehold run NAME -- COMMAND";
            std::env::var(key).map_err(|_| Error::invalid(format!("{key} is not set"), hint))
        };
        let token = parse(&read("LEASEHOLD_FENCING_TOKEN")?)?;
        let lock = Name::new(read("LEASEHOLD_NAME")?)
            .map_err(|error| Error::invalid(format!("LEASEHOLD_NAME: {error}"), ""))?;
        let pass = Self::of_lock(lock, token);
        let ttl = std::env::var("LEASEHOLD_TTL_MS").ok();
        let ttl = ttl.and_then(|text| Ttl::from_millis(text.parse().ok()?).ok());
        Ok(ttl.map_or(pass.clone(), |ttl| pass.with_ttl(ttl)))
    }

    /// The fencing token.
    #[must_use]
    pub const fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// The lock, where it is known.
    #[must_use]
    pub const fn lock_name(&self) -> Option<&Name> {
        self.lock.as_ref()
    }

    /// The TTL, where it is known.
    #[must_use]
    pub const fn ttl(&self) -> Option<Ttl> {
        self.ttl
    }

    /// The [idle timeout](Self::with_idle_timeout) that a claim sets, if any.
    #[must_use]
    pub fn idle_timeout(&self) -> Option<Duration> {
        self.idle_limit().map(IdleTimeout::span)
    }

    pub(super) fn idle_limit(&self) -> Option<IdleTimeout> {
        IdleTimeout::of(self.idle_timeout, self.ttl.map(Ttl::get))
    }

    /// The fencing token to show to `resource`, if this is a pass for it.
    ///
    /// # Errors
    ///
    /// [`Error::OtherLock`] when it is of a lock with another name.
    pub fn for_resource(&self, resource: &str) -> Result<FencingToken> {
        match &self.lock {
            Some(lock) if lock.as_str() != resource => Err(Error::OtherLock {
                resource: resource.into(),
                lock: lock.as_str().into(),
            }),
            _ => Ok(self.token),
        }
    }

    /// Checks the guard that this pass was made from, if any. A fence calls it after the resource
    /// has accepted the token, because [`Error::Stale`] says more.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`] if that guard no longer holds its lock.
    pub fn check(&self) -> Result<()> {
        let checked = self.guard.as_ref().map_or(Ok(()), WeakCaller::check);
        checked.map_err(Error::Lost)
    }
}

/// Whether `shown` raises the mark of `resource`, which is at `seen`; an error when it is lower.
pub(super) fn raises(
    resource: &str,
    shown: FencingToken,
    seen: Option<FencingToken>,
) -> Result<bool> {
    match seen {
        Some(seen) if seen > shown => Err(Error::stale(resource, shown, seen)),
        seen => Ok(seen != Some(shown)),
    }
}

/// Refuses names that a store could take for another one: `d//f` and `d/./f` are `d/f` to many. The
/// ending `.fence` is for marks.
pub(super) fn in_normal_form(resource: &str) -> Result<()> {
    let odd = |part: &str| ["", ".", ".."].contains(&part) || part.contains(char::is_control);
    if resource.split('/').any(odd) || resource.ends_with(".fence") {
        let hint = "name the parts of a path, with one / between two; .fence is for marks";
        return Err(Error::invalid(
            format!("{resource:?} cannot be fenced"),
            hint,
        ));
    }
    Ok(())
}

/// Reads a fencing token that came as text. It has one form, so that who compares texts, as the
/// scripts of `leasehold fence` do, finds the same.
pub(super) fn parse(text: &str) -> Result<FencingToken> {
    let digits = text.trim();
    let number = digits.parse::<u64>().ok();
    number
        .filter(|_| digits.starts_with(|first| ('1'..='9').contains(&first)))
        .and_then(|number| FencingToken::new(number).ok())
        .ok_or_else(|| {
            let hint = "fencing tokens are whole numbers from 1 to 2^53";
            Error::invalid(format!("{text:?} is not a fencing token"), hint)
        })
}

impl From<FencingToken> for Pass {
    fn from(token: FencingToken) -> Self {
        Self {
            token,
            lock: None,
            ttl: None,
            idle_timeout: None,
            guard: None,
        }
    }
}

impl From<&Guard> for Pass {
    fn from(guard: &Guard) -> Self {
        Self {
            guard: Some(guard.caller.weak()),
            ..Self::of_lock(guard.name().clone(), guard.fencing_token()).with_ttl(guard.ttl())
        }
    }
}

#[cfg(feature = "blocking")]
impl From<&crate::blocking::Guard> for Pass {
    fn from(guard: &crate::blocking::Guard) -> Self {
        Self::from(guard.as_async())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Client,
        backend::memory::Memory,
        fence::{Fence, memory},
    };

    #[tokio::test(start_paused = true)]
    async fn a_guard_s_pass_keeps_no_lock_and_fails_after_the_release() {
        let (client, fence) = (
            Client::new(Memory::new()).unwrap(),
            memory::Memory::default(),
        );
        let guard = client.lock("a").acquire().await.unwrap();
        let pass = Pass::from(&guard);
        assert_eq!(pass.idle_timeout(), Some(Pass::IDLE_TIMEOUT));
        let _ = fence.claim("a", pass.clone()).await.unwrap();
        drop(guard);
        std::assert_matches!(pass.check(), Err(Error::Lost(_)));
        let _next = client
            .lock("a")
            .with_wait(Duration::from_secs(1))
            .acquire()
            .await
            .unwrap();
        std::assert_matches!(fence.claim("a", pass).await, Err(Error::Lost(_)));
    }

    #[test]
    fn a_pass_of_another_lock_is_refused_with_both_names() {
        let token = FencingToken::new(34).unwrap();
        let pass = Pass::of_lock(Name::new("invoices/41").unwrap(), token);
        assert!(pass.for_resource("invoices/41").is_ok());
        let error = pass.for_resource("invoices/42").unwrap_err().to_string();
        assert!(
            error.contains("invoices/41") && error.contains("invoices/42"),
            "{error}"
        );
        assert_eq!(Pass::from(token).for_resource("anything").unwrap(), token);
    }

    #[test]
    fn the_idle_timeout_is_15_minutes_or_a_longer_ttl_unless_it_is_set() {
        let token = Pass::from(FencingToken::MAX);
        let short = token.clone().with_ttl(Ttl::DEFAULT);
        let seconds = |pass: Pass| pass.idle_timeout().map(|it| it.as_secs());
        assert_eq!(seconds(short.clone()), Some(900));
        assert_eq!(seconds(token.clone().with_ttl(Ttl::MAX)), Some(86_400));
        assert_eq!(
            seconds(short.clone().with_idle_timeout(Duration::from_secs(5))),
            Some(5)
        );
        assert_eq!(seconds(short.with_idle_timeout(Duration::ZERO)), None);
        assert_eq!(seconds(token), None);
    }

    #[test]
    fn what_cannot_be_a_fencing_token_is_refused() {
        for text in ["", "0", "-1", "1.0", "034", "+34", "9007199254740993", "x"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(parse(" 34\n").unwrap().get(), 34);
    }
}
