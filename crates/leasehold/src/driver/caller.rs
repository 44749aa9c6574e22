//! A caller's handle on one owner: an acquisition, a guard or a call in flight.

use std::{
    ops::Deref,
    sync::{Arc, Weak, atomic::Ordering},
};

use leasehold_core::{
    Grant, Instant, Name, Owner,
    lease::Loss,
    lifecycle::{Event, Refusal, Terms},
};

use super::{Driver, state::LockState, telemetry::Telemetry};
use crate::error::{Error, ErrorKind, Result};

/// Reports [`Event::CallerGone`] when it is dropped, which is all that cancellation takes.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) driver: Arc<Driver>,
    state: Arc<LockState>,
}

/// Checks an owner's validity as its guard does, but keeps neither the lock nor the client.
#[derive(Clone, Debug)]
pub(crate) struct WeakCaller {
    driver: Weak<Driver>,
    state: Weak<LockState>,
}

impl Driver {
    /// Begins a call on `owner` with `event`, which the owner's lifecycle may refuse.
    pub(super) fn begin(
        &self,
        (name, owner): (&Name, &Owner),
        terms: Terms,
        telemetry: &Telemetry,
        event: Event,
    ) -> Result<Arc<LockState>> {
        self.check_usable()?;
        let state = loop {
            let (registry, telemetry) = (&self.shared.registry, telemetry.clone());
            let state = LockState::new(
                name.clone(),
                owner.clone(),
                terms,
                telemetry,
                registry.next_serial(),
            );
            let state = registry.get_or_insert(&Arc::new(state));
            match self.shared.apply(&state, event) {
                Ok(()) => break state,
                Err(Refusal::Forgotten) => registry.remove(&state),
                Err(refusal) => return Err(refused(&state, refusal)),
            }
        };
        if self.shared.closing.load(Ordering::Acquire) {
            // It may have been registered after the shutdown's broadcast.
            self.shared.report(&state, Event::Shutdown);
        }
        Ok(state)
    }

    fn apply(&self, state: &Arc<LockState>, event: Event) -> Result<()> {
        if self.shared.is_forked() {
            // A thread of the parent may have held the mutex.
            return self.check_usable();
        }
        let outcome = self.shared.apply(state, event);
        outcome.map_err(|refusal| self.explain_loss(refused(state, refusal)))
    }

    /// Adds the likely causes to the error of a lock that has disappeared while it was valid.
    pub(super) fn explain_loss(&self, error: Error) -> Error {
        if !matches!(error.loss(), Some(Loss::Missing | Loss::Taken)) {
            return error;
        }
        let causes = causes_of_loss(self.shared.backend.capabilities().name);
        error.with_hint(format!(
            "look for {causes}, or for a force-release; leasehold doctor checks the store's settings"
        ))
    }
}

impl Caller {
    pub(super) fn new(driver: &Arc<Driver>, state: Arc<LockState>) -> Self {
        let driver = Arc::clone(driver);
        Self { driver, state }
    }

    /// Begins a call with `event`. The guard may outlive that call, so it gets a handle of its own.
    pub(super) fn call(&self, event: Event) -> Result<Self> {
        self.apply(event)?;
        Ok(Self::new(&self.driver, Arc::clone(&self.state)))
    }

    pub(crate) fn apply(&self, event: Event) -> Result<()> {
        self.driver.apply(&self.state, event)
    }

    pub(crate) fn weak(&self) -> WeakCaller {
        WeakCaller {
            driver: Arc::downgrade(&self.driver),
            state: Arc::downgrade(&self.state),
        }
    }

    /// Takes in a grant, unless the client is draining. That is checked last, so a drain that has
    /// not seen the grant is seen here.
    pub(super) fn hold(&self, grant: Grant, sent: Instant) -> Result<()> {
        let dice = self.driver.shared.random.dice();
        self.record_origin();
        self.apply(Event::Granted { grant, sent, dice })?;
        self.driver.check_not_draining()
    }

    /// [`apply`](Self::apply) for an event that cannot be refused.
    pub(crate) fn report(&self, event: Event) {
        let _ = self.apply(event);
    }

    /// Waits until the guard is no longer valid, and returns the error that says why.
    ///
    /// It has its own timer, because the watchdog's runtime may be gone or blocked.
    pub(crate) async fn ended(&self) -> Error {
        loop {
            let changed = self.changed.notified();
            if let Err(error) = self.apply(Event::Check) {
                return error;
            }
            let deadline = self.driver.shared.clock.sleep_until(self.deadline());
            tokio::select! { biased; () = changed => {} () = deadline => {} }
        }
    }

    pub(super) const fn state(&self) -> &Arc<LockState> {
        &self.state
    }
}

impl WeakCaller {
    pub(crate) fn check(&self) -> Result<()> {
        let (driver, state) =
            Option::zip(self.driver.upgrade(), self.state.upgrade()).ok_or_else(released)?;
        driver.apply(&state, Event::Check)
    }
}

impl PartialEq for WeakCaller {
    fn eq(&self, other: &Self) -> bool {
        self.state.ptr_eq(&other.state)
    }
}

impl Eq for WeakCaller {}

impl Deref for Caller {
    type Target = LockState;

    fn deref(&self) -> &LockState {
        &self.state
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if !self.defer_release() {
            self.report(Event::CallerGone);
        }
    }
}

fn refused(state: &LockState, refusal: Refusal) -> Error {
    let name = &state.name;
    let error = match refusal {
        Refusal::Lost(loss) => return lost(state, loss),
        Refusal::Released | Refusal::Forgotten => released(),
        Refusal::Closed => Error::new(ErrorKind::Unavailable, super::SHUT_DOWN),
        Refusal::Busy => Error::new(ErrorKind::Busy, "another call is using the lease"),
        Refusal::InUse => Error::new(
            ErrorKind::Conflict,
            "this client has adopted the lease already",
        )
        .with_hint("use the existing guard, or call into_lease() on it again"),
    };
    error.with_lock_name(name.as_str())
}

fn released() -> Error {
    Error::new(ErrorKind::Lost, "already released")
}

/// The error of a holder that may no longer claim its lock.
pub(super) fn lost(state: &LockState, loss: Loss) -> Error {
    let reason = state.lock().describe(loss);
    lost_because(&state.name, loss, &reason)
}

/// The same for a lease that no guard of this client holds.
pub(super) fn lease_lost(name: &Name, loss: Loss) -> Error {
    lost_because(name, loss, &loss.to_string())
}

fn lost_because(name: &Name, loss: Loss, reason: &str) -> Error {
    Error::new(ErrorKind::Lost, format!("lost: {reason}"))
        .with_lock_name(name.as_str())
        .with_loss(loss)
}

/// What usually makes `store` lose a lock.
fn causes_of_loss(store: &str) -> &'static str {
    match store {
        "redis" => "a flush, an eviction, a restart or a failover of Redis",
        "redlock" => "a flush, an eviction or a restart on several nodes",
        "postgres" | "mysql" => "a failover, a restore or a deleted row",
        "etcd" => "a deleted key, a revoked etcd lease or a restore",
        "zookeeper" => "a deleted node or a restore",
        "kubernetes" => "a deleted Lease or a restore",
        "bucket" => "a lifecycle rule or a deleted object",
        "file" => "a deleted or replaced database file",
        _ => "a loss of the store's data",
    }
}
