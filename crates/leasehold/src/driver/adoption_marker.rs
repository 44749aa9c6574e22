//! The mutex that lets only one guard at a time adopt a lease.
//!
//! The guard's state owns it, and drops it once the lease has been released or handed over. After a
//! crash it must outlast the lease, or a retry would get the fencing token of a holder that may only
//! be paused.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Holder, HolderKind, Label, Mode, Name, Status, Ttl,
    lease::{Loss, Renew},
    lifecycle::Event,
};

use super::{
    Driver,
    acquire::{acquire, spec::LockSpec},
    caller::{Caller, lease_lost},
    renew::extend::extend,
};
use crate::{
    error::{Error, ErrorKind, Result},
    jobs::fnv,
    lease::Lease,
};

/// It keeps the name valid for Kubernetes.
pub(crate) const PREFIX: &str = "leasehold-adopted.";

/// Takes the marker of `lease`. Fails with `Busy` while another guard has it, and with `Lost` if the
/// lease has ended meanwhile.
pub(super) async fn take(driver: &Arc<Driver>, lease: &Lease) -> Result<Caller> {
    let spec = LockSpec {
        name: Name::new(format!("{PREFIX}{:032x}", fnv(lease.owner.as_str())))?,
        mode: Mode::Exclusive,
        ttl: outlasting(driver, lease.ttl.get()),
        renew: Renew::default(),
        min_hold: None,
        crash_hold: None,
        hold_turn: None,
        needs_full_ttl: true,
        label: Label::default(),
    };
    let marker = match acquire(driver, &spec, Duration::ZERO).await {
        Ok(marker) => marker,
        Err(error) if error.kind() != ErrorKind::Busy => return Err(error),
        Err(error) => {
            return Err(match remaining(driver, lease, Duration::MAX).await {
                Ok(_) => adopted_by(error.holder()),
                Err(loss) => lease_lost(&lease.name, loss),
            });
        }
    };
    marker.report(Event::Deliver);
    marker.lock().is_adoption_marker = true;
    Ok(marker)
}

/// Extends `marker` if an earlier holder has extended `lease` beyond it, and returns whether the
/// lease may still exist. This follows the adoption's renewal, because on etcd that restarts the
/// whole extension.
pub(super) async fn cover_remaining(marker: &Caller, lease: &Lease) -> Result<bool> {
    let ttl = lease.ttl.get();
    // The lease runs down meanwhile.
    let left = remaining(&marker.driver, lease, ttl / 4).await;
    if let Some(left) = left.ok().filter(|it| *it > ttl * 4 / 3) {
        outlast(marker, &lease.name, left).await?;
    }
    check(marker).map(|()| left.is_ok())
}

/// Fails if the client has ended, or if `marker` is lost. After a pause, another guard may have
/// taken it and adopted the lease.
pub(super) fn check(marker: &Caller) -> Result<()> {
    marker.driver.check_usable()?;
    marker.apply(Event::Check).map_err(|_| {
        let reason = "the adoption has lost its marker, so another guard may have the lease";
        Error::new(ErrorKind::Unavailable, reason)
    })
}

/// If `guard` was adopted, makes its marker outlast an extension to `ttl`.
pub(crate) async fn cover(guard: &Caller, ttl: Ttl) -> Result<()> {
    // In a forked child, before the first mutex.
    guard.apply(Event::Check)?;
    let Some(marker) = guard.lock().adoption_marker.clone() else {
        return Ok(());
    };
    outlast(&marker, &guard.name, ttl.get()).await
}

/// The time that `lease` has left, or how it has ended. If the read exceeds `limit` or fails, as it
/// does while a Redis slot migrates, this assumes the longest possible time.
async fn remaining(driver: &Driver, lease: &Lease, limit: Duration) -> Result<Duration, Loss> {
    let shared = &driver.shared;
    let limit = limit.min(shared.settings.call_timeout);
    let until = shared.clock.now().after(limit);
    let status = shared.timeout(until, "the adoption", shared.inspect(&lease.name));
    let Ok(Status { holders, .. }) = status.await else {
        return Ok(Ttl::MAX.get());
    };
    let is_own = |it: &&Holder| it.kind == HolderKind::Held && it.value == lease.owner.as_str();
    match holders.iter().find(is_own) {
        Some(own) => Ok(own.remaining.unwrap_or_default()),
        None if holders.is_empty() => Err(Loss::Missing),
        None => Err(Loss::Taken),
    }
}

/// Extends `marker` beyond a lease on `name` that ends after `span`.
async fn outlast(marker: &Caller, name: &Name, span: Duration) -> Result<()> {
    match extend(marker, outlasting(&marker.driver, span)).await {
        Err(error) if error.kind() != ErrorKind::Lost => Err(error.with_lock_name(name.as_str())),
        _ => Ok(()),
    }
}

/// A lease that is renewed keeps two thirds of its TTL, so twice `span` always leaves more than it.
fn outlasting(driver: &Driver, span: Duration) -> Ttl {
    Ttl::clamped(span.saturating_mul(2)).min(driver.shared.backend.capabilities().max_ttl)
}

fn adopted_by(holder: Option<&Holder>) -> Error {
    let error = Error::new(ErrorKind::Busy, "another guard has adopted this lease").with_hint(
        "the lease was delivered twice, or its adopter has crashed: skip the work, or take the \
         lock anew",
    );
    match holder {
        Some(holder) => {
            error.with_holder(format!("the lease was adopted by {holder}"), holder.clone())
        }
        None => error,
    }
}
