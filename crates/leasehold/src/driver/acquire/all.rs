//! Takes several locks or none in one step of the store.

use std::sync::Arc;

use leasehold_core::{Grant, Instant, Request, lifecycle::Event, validity};

use super::spec::LockSpec;
use crate::{
    backend::{Failure, MultiAttempt, Sent},
    driver::{Driver, admission::Sample, caller::Caller, release, telemetry::Telemetry},
    error::{Error, ErrorKind, Result},
};

/// Takes all of `specs` now, or returns the index of one that is busy.
///
/// Dropping the future undoes grants that may have been made, in the background.
pub(crate) async fn try_all(
    driver: &Arc<Driver>,
    specs: &[LockSpec],
) -> Result<Result<Vec<Caller>, usize>> {
    let (shared, begun) = (&driver.shared, driver.shared.clock.now());
    let ask = || {
        let send = || attempt(driver, specs);
        shared.across_grace(send, |it| it.as_ref().ok()?.2.as_ref().err())
    };
    let (mut callers, mut sent, mut answer) = ask().await?;
    if let Err(failure) = &answer
        && Box::pin(release::clear_for_retry(&callers, failure, begun)).await
    {
        let first = callers;
        (callers, sent, answer) = Box::pin(ask()).await?;
        if let Ok(MultiAttempt::Busy(_)) = answer {
            first.iter().for_each(release::withdraw_again);
        }
    }
    let grants = match answer.map_err(|it| shared.error(it).of_acquire())? {
        MultiAttempt::Granted(grants) => grants,
        MultiAttempt::Busy(at) => return Ok(Err(at.min(specs.len() - 1))),
    };
    if grants.len() != specs.len() || !are_fresh(driver, sent, &grants) {
        let reason = "granted too late: too little of the TTL was left";
        return Err(Error::new(ErrorKind::Unavailable, reason)
            .with_hint("the locks were released; increase the TTL or check network latency"));
    }
    driver.check_usable()?;
    for (caller, grant) in callers.iter().zip(grants) {
        caller.hold(grant, sent)?;
    }
    Ok(Ok(callers))
}

/// The owners of one request, when it was sent, and its answer.
type Attempted = (Vec<Caller>, Instant, Result<MultiAttempt, Failure>);

async fn attempt(driver: &Arc<Driver>, specs: &[LockSpec]) -> Result<Attempted> {
    driver.check_usable()?;
    let shared = &driver.shared;
    shared.count_call();
    let until = shared.clock.now().after(shared.settings.call_timeout);
    let permit = shared.admission.admit(until, Instant::MAX).await;
    let permit = permit.map_err(|it| shared.error(it))?;
    // Read before anything is sent: the validity of what is granted counts from here.
    let sent = shared.clock.now();
    let (mut callers, mut requests) = (Vec::new(), Vec::<Request>::new());
    for spec in specs {
        let caller = spec.begin(
            driver,
            &Telemetry::begin(&spec.name, &shared.settings.meter, sent),
        )?;
        requests.push(spec.request(&caller.owner));
        callers.push(caller);
    }
    callers.iter().for_each(|it| it.report(Event::Send));
    let until = sent.after(shared.settings.call_timeout);
    let answer = shared
        .timeout(until, "the request", shared.backend.acquire_all(&requests))
        .await;
    let was_asked = !answer.as_ref().is_err_and(|it| it.grace_end().is_some());
    if let Some(spec) = specs.first().filter(|_| was_asked) {
        let sample = Sample::new(sent..until, shared.clock.now(), until - sent, spec.ttl);
        driver.attempt_ended(Some(permit), &spec.name, &sample, answer.is_ok());
    }
    let nothing_left = match &answer {
        Ok(attempt) => matches!(attempt, MultiAttempt::Busy(_)),
        Err(failure) => failure.sent() == Sent::No,
    };
    if nothing_left {
        callers.iter().for_each(|it| it.report(Event::Rejected));
    }
    for request in requests.iter().filter(|_| answer.is_err()) {
        shared.retire_key(&request.name, &request.owner);
    }
    Ok((callers, sent, answer))
}

/// Whether enough validity is left of each.
fn are_fresh(driver: &Driver, sent: Instant, grants: &[Grant]) -> bool {
    let now = driver.shared.clock.now();
    grants.iter().all(|grant| {
        let deadline = validity::deadline(sent, grant.first, driver.shared.settings.drift);
        deadline - now >= validity::minimum(grant.first)
    })
}
