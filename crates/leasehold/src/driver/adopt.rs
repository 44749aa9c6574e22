//! What is done to a lease that another process gave out: taken over, renewed, released.

use std::sync::Arc;

use leasehold_core::{
    Grant, Owner, Released, Renewed, Ttl,
    lease::{Loss, Renew},
    validity,
};

use super::{
    Driver,
    held::{Held, Identity},
    progress::Unfinished,
    registry::Occupied,
    release::Undo,
    shared::Shared,
    story::Story,
};
use crate::{
    backend::Failure,
    error::{Error, ErrorKind, Result},
    lease::Lease,
};

/// Renews `lease` and goes on with it. Dropping the future leaves the lease as it was, or
/// lengthened once.
pub(crate) async fn adopt(driver: &Arc<Driver>, lease: &Lease, renew: Renew) -> Result<Arc<Held>> {
    driver.check_usable()?;
    let shared = &driver.shared;
    let _unfinished = Unfinished::new(&shared.reaping);
    let place = Place::of(shared, &lease.owner).map_err(refusal)?;
    let sent = shared.clock.now();
    let until = sent.after(shared.settings.call_limit);
    let renewal = lease.renewal();
    let answer = tokio::select! { biased;
        answer = shared.backend.detach(&renewal) => answer,
        () = shared.clock.sleep_until(until) => Err(shared.no_answer("the adoption")),
    };
    let ttl = granted(answer.map_err(|it| shared.error(it))?)?;
    // Refused before it is held: whatever was refused is not released.
    driver.check_usable()?;
    let left = validity::deadline(sent, ttl, shared.settings.drift) - shared.clock.now();
    if left < validity::minimum(ttl) {
        let reason = "the store responded too slowly: the lease had almost expired";
        return Err(shared.error(Failure::unavailable(reason)));
    }
    let identity = Identity {
        name: lease.name.clone(),
        owner: lease.owner.clone(),
        mode: lease.mode,
        token: lease.token,
        min_hold: lease.min_hold,
        renew,
        story: Story::begin(&lease.name, &shared.settings.meter, sent),
    };
    let held = shared.begin_holding(identity, sent, Grant::new(lease.token, ttl));
    place.keep();
    // The first renewal makes it this client's; before, nobody would know what became of it if this
    // were dropped.
    held.verify(shared.clock.now());
    shared.replan(&held);
    driver.hand_out(held)
}

/// Renews `lease` in the store, where it goes on living by its TTL alone.
pub(crate) async fn renew(driver: &Arc<Driver>, lease: &Lease, ttl: Ttl) -> Result<Lease> {
    driver.check_usable()?;
    let shared = &driver.shared;
    let _place = Place::of(shared, &lease.owner).map_err(refusal)?;
    let until = shared.clock.now().after(shared.settings.call_limit);
    let mut lease = lease.clone();
    lease.ttl = lease.ttl.max(ttl);
    let renewal = lease.renewal();
    let answer = tokio::select! { biased;
        answer = shared.backend.detach(&renewal) => answer,
        () = shared.clock.sleep_until(until) => Err(shared.no_answer("the renewal")),
    };
    lease.ttl = granted(answer.map_err(|it| shared.error(it))?)?;
    Ok(lease)
}

/// Releases `lease` as it is: it is not renewed before, so a release that fails lengthens nothing.
pub(crate) async fn release(driver: &Arc<Driver>, lease: &Lease) -> Result<()> {
    driver.check_usable()?;
    let shared = &driver.shared;
    // A guard that this client has of it would go on renewing.
    let _place = match Place::of(shared, &lease.owner) {
        Err(Occupied::Releasing) => None,
        place => Some(place.map_err(refusal)?),
    };
    let Lease {
        name,
        owner,
        min_hold,
        ttl,
        ..
    } = lease;
    let mut undo = Undo::new(driver, name, owner, *min_hold, ttl.get());
    match undo.release(shared.settings.call_limit).await {
        Ok(Released::Released | Released::Kept) => Ok(()),
        Ok(Released::NotOurs) => Err(lost(Loss::Missing)),
        Err(failure) => Err(shared.error(failure)),
    }
}

/// The owner's place among those this client holds, taken before the store is asked: two guards of
/// one owner would release each other's lock.
struct Place<'a>(Option<(&'a Shared, &'a Owner)>);

impl<'a> Place<'a> {
    fn of(shared: &'a Shared, owner: &'a Owner) -> Result<Self, Occupied> {
        shared.registry.reserve(owner)?;
        Ok(Self(Some((shared, owner))))
    }

    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some((shared, owner)) = self.0 {
            shared.registry.remove(owner);
        }
    }
}

fn granted(answer: Renewed) -> Result<Ttl> {
    match answer {
        Renewed::Renewed(ttl) => Ok(ttl),
        Renewed::NotOurs => Err(lost(Loss::Taken)),
        Renewed::Missing => Err(lost(Loss::Missing)),
    }
}

fn lost(loss: Loss) -> Error {
    Error::new(ErrorKind::Lost, format!("lost: {loss}")).with_loss(loss)
}

fn refusal(occupied: Occupied) -> Error {
    match occupied {
        Occupied::InUse => Error::new(
            ErrorKind::Conflict,
            "this client has adopted the lease already",
        )
        .with_hint("use the existing guard, or call into_lease() on it again"),
        Occupied::Releasing => Error::new(ErrorKind::Lost, "already released"),
    }
}
