//! Adopts, renews and releases a lease that was handed over.

use std::sync::Arc;

use leasehold_core::{
    Grant, Instant, Renewed, Ttl,
    lease::{Loss, Renew},
    lifecycle::{Event, Phase, Terms},
    validity,
};

use super::{
    Driver, adoption_marker,
    caller::{Caller, lease_lost},
    release,
    state::{Inner, LockState},
    telemetry::Telemetry,
};
use crate::{
    backend::{CallContext, Failure},
    error::{ErrorKind, Result},
    lease::Lease,
};

/// Renews `lease` and takes it over. Dropping the future leaves the lease as it was, or renewed.
pub(crate) async fn adopt(driver: &Arc<Driver>, lease: &Lease, renew: Renew) -> Result<Caller> {
    driver.check_accepting()?;
    let shared = &driver.shared;
    let caller = reserve(driver, lease, renew).await?;
    // First, because a renewal would unbind the lease from another adopter, or keep a crashed
    // one's lease alive.
    let marker = Arc::new(Box::pin(adoption_marker::take(driver, lease)).await?);
    caller.lock().adoption_marker = Some(Arc::clone(&marker));
    let mut sent = shared.clock.now();
    let mut ttl = detach(driver, lease, sent, "the adoption").await?;
    adoption_marker::check(&marker)?;
    let fresh_until = shared.clock.now().after(ttl.get() / 10);
    let is_seen = Box::pin(adoption_marker::cover_remaining(&marker, lease)).await?;
    if !is_seen || shared.clock.now() > fresh_until {
        sent = shared.clock.now();
        ttl = detach(driver, lease, sent, "the adoption").await?;
    }
    adoption_marker::check(&marker)?;
    let left = validity::deadline(sent, ttl, shared.settings.drift) - shared.clock.now();
    if left < validity::minimum(ttl) {
        let reason = "the store responded too slowly: the lease had almost expired";
        return Err(shared.error(Failure::unavailable(reason)));
    }
    caller.hold(Grant::new(lease.token, ttl), sent)?;
    Ok(caller)
}

/// Renews `lease` without taking it over.
pub(crate) async fn renew(driver: &Arc<Driver>, lease: &Lease, ttl: Ttl) -> Result<Lease> {
    let mut lease = lease.clone();
    lease.ttl = lease.ttl.max(ttl);
    let _caller = reserve(driver, &lease, Renew::Never).await?;
    lease.ttl = detach(driver, &lease, driver.shared.clock.now(), "the renewal").await?;
    Ok(lease)
}

/// Releases `lease` in the background, and waits for the result. It is not renewed first, so a
/// release that fails extends nothing.
pub(crate) async fn release(driver: &Driver, lease: &Lease) -> Result<()> {
    let shared = &driver.shared;
    driver.check_usable()?;
    shared.count_call();
    // The failures of a release that this call joins may be out of date.
    let pending = shared.registry.get(&lease.owner);
    let earlier = pending.map_or(0, |it| it.lock().release_attempts);
    let state = begin(driver, lease, Renew::Never, Event::ReleaseLease)?;
    let valid_until = shared.clock.now().after(state.ttl().get());
    state.lock().await_verdict(valid_until);
    let finished = || {
        state.wait_for(|it| {
            let is_refused = matches!(&it.release, Some(Err(failure)) if !failure.is_transient());
            let is_done = !it.lifecycle.phase().is_pending();
            (is_done || is_refused && it.release_attempts > earlier).then_some(())
        })
    };
    let limit = shared.settings.call_timeout;
    if shared.clock.within(limit, finished()).await.is_none() && state.lock().copies.is_undecided()
    {
        shared.clock.within(limit, finished()).await;
    }
    let answer = state.lock().release.clone();
    let answer = answer.unwrap_or_else(|| Err(shared.no_answer("the release")));
    release::outcome(shared, &state, answer)
}

/// Releases `lease` in the background.
pub(super) fn abandon(driver: &Driver, lease: &Lease) {
    let _ = begin(driver, lease, Renew::Never, Event::ReleaseLease);
}

/// Waits until no other call of this client adopts or renews `lease`. A renewal beside an adoption
/// would unbind the lease from the new guard. Then checks the connection.
async fn reserve(driver: &Arc<Driver>, lease: &Lease, renew: Renew) -> Result<Caller> {
    let shared = &driver.shared;
    shared.count_call();
    let reserved = async {
        loop {
            match begin(driver, lease, renew, Event::Reserve) {
                Err(error) if error.kind() == ErrorKind::Busy => {}
                state => return Ok(Caller::new(driver, state?)),
            }
            if let Some(other) = shared.registry.get(&lease.owner) {
                let is_over = |it: &mut Inner| it.lifecycle.phase() != Phase::Reserved;
                other.wait_for(|it| is_over(it).then_some(())).await;
            }
        }
    };
    let reason = "the store has not answered the earlier calls on this lease";
    let reserved = shared
        .clock
        .within(shared.settings.call_timeout, reserved)
        .await;
    let caller = reserved.unwrap_or_else(|| Err(shared.error(Failure::unavailable(reason))))?;
    let checked = shared.check_connection(&lease.name, Instant::MAX).await;
    checked.map(|()| caller).map_err(|it| shared.error(it))
}

fn begin(driver: &Driver, lease: &Lease, renew: Renew, event: Event) -> Result<Arc<LockState>> {
    let shared = &driver.shared;
    let terms = Terms {
        mode: lease.mode,
        ttl: lease.ttl,
        renew,
        min_hold: lease.min_hold,
        drift: shared.settings.drift,
    };
    let telemetry = Telemetry::begin(&lease.name, &shared.settings.meter, shared.clock.now());
    driver.begin((&lease.name, &lease.owner), terms, &telemetry, event)
}

/// Renews `lease` without binding it to this process.
async fn detach(driver: &Driver, lease: &Lease, now: Instant, what: &str) -> Result<Ttl> {
    let shared = &driver.shared;
    let renewal = lease.renewal();
    let until = now.after(shared.settings.call_timeout);
    let send = || shared.backend.detach(CallContext::NORMAL, &renewal);
    let answer = shared.timeout(until, what, shared.retried(send));
    let answer = answer.await.map_err(|it| shared.error(it))?;
    shared.latency.heard(shared.clock.now());
    match answer {
        Renewed::Renewed(ttl) => Ok(ttl),
        Renewed::NotOurs => Err(lease_lost(&lease.name, Loss::Taken)),
        Renewed::Missing => Err(lease_lost(&lease.name, Loss::Missing)),
    }
}
