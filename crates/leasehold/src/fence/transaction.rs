//! What the `transaction` functions of the drivers share.

use std::{error::Error as StdError, ops::Deref, pin::pin};

use self::sealed::Sealed;
use super::{
    Error, Pass, Result,
    sql::{self, Dialect, LockedTransaction, Stop},
};
use crate::{Client, ErrorKind, Guard, Lock, LockRequest, MultiGuard, MultiLock, run};

/// What `transaction` takes: a [`Lock`] or a [`MultiLock`], also behind a pointer such as an `Arc`.
pub trait Lockable: Sealed {
    /// What the work gets: a [`Guard`] or a [`MultiGuard`].
    type Guard;

    #[doc(hidden)]
    fn guard_of(held: &MultiGuard) -> &Self::Guard;
}

mod sealed {
    use crate::{Client, LockRequest};

    #[allow(unnameable_types)]
    pub trait Sealed {
        fn request(&self) -> (&Client, &LockRequest);
    }
}

impl Lockable for Lock {
    type Guard = Guard;

    fn guard_of(held: &MultiGuard) -> &Guard {
        &held.guards()[0]
    }
}

impl Lockable for MultiLock {
    type Guard = MultiGuard;

    fn guard_of(held: &MultiGuard) -> &MultiGuard {
        held
    }
}

impl<P: Deref<Target: Lockable>> Lockable for P {
    type Guard = <P::Target as Lockable>::Guard;

    fn guard_of(held: &MultiGuard) -> &Self::Guard {
        P::Target::guard_of(held)
    }
}

impl Sealed for Lock {
    fn request(&self) -> (&Client, &LockRequest) {
        (&self.terms.client, &self.terms.request)
    }
}

impl Sealed for MultiLock {
    fn request(&self) -> (&Client, &LockRequest) {
        (&self.terms.client, &self.terms.request)
    }
}

impl<P: Deref<Target: Sealed>> Sealed for P {
    fn request(&self) -> (&Client, &LockRequest) {
        (**self).request()
    }
}

/// The locks of one call.
pub(super) struct Held<'a> {
    pub(super) guard: MultiGuard,
    client: &'a Client,
    request: &'a LockRequest,
}

impl<'a> Held<'a> {
    #[allow(clippy::future_not_send)] // it is `Send` if its arguments are
    pub(super) async fn acquire(lock: &'a impl Lockable) -> crate::Result<Self> {
        let (client, request) = lock.request();
        Ok(Self {
            guard: client.acquire(request).await?,
            client,
            request,
        })
    }

    /// A pass with the transaction's idle timeout.
    pub(super) fn pass(&self) -> Pass {
        Pass::from(&self.guard.guards()[0])
    }

    /// The statements before and after the work.
    pub(super) fn statements(&self, dialect: Dialect) -> LockedTransaction {
        let guards = self.guard.guards().iter();
        let tokens = guards.map(|it| (it.name().as_str().into(), it.fencing_token()));
        let request = sql::request(dialect, tokens.collect(), &self.pass());
        let ttl = self.guard.ttl().get();
        LockedTransaction::new(request, self.client, ttl, self.request.wait)
    }

    /// Runs `work` until it ends, or until a lock is lost, as [`Guard::run`] does.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let done = run::supervise(&self.guard, pin!(work)).await;
        done.ok_or_else(|| {
            let lost = self.guard.check().err();
            Error::Lost(lost.unwrap_or_else(|| crate::Error::new(ErrorKind::Lost, "lost")))
        })
    }

    pub(super) fn check(&self) -> Result<()> {
        self.guard.check().map_err(Error::Lost)
    }

    /// Releases the locks. The claim has protected the transaction, so a loss no longer matters.
    pub(super) async fn release(self) {
        let _ = self.guard.finish().await;
    }
}

/// The caller's error for steps that have ended early.
pub(super) fn failure<E>(stop: Stop<impl StdError + Send + Sync + 'static>) -> E
where
    E: From<crate::Error> + From<Error>,
{
    match stop {
        Stop::Busy(error) => error.into(),
        stop => Error::from(stop).into(),
    }
}
