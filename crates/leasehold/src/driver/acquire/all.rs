//! Takes several locks or none in one step of the store.

use std::{mem, sync::Arc};

use leasehold_core::{Grant, Instant, Request, lifecycle::Event, validity};

use super::spec::LockSpec;
use crate::{
    backend::{CallContext, Failure, MultiAttempt, Sent},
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
    let shared = &driver.shared;
    let begun = shared.clock.now();
    let ask = || shared.across_grace(|| attempt(driver, specs), |it| it.as_ref().ok()?.grace_end);
    let mut last = ask().await?;
    if let Err(failure) = &last.answer
        && Box::pin(release::clear_for_retry(&last.callers, failure, begun)).await
    {
        let first = mem::replace(&mut last, Box::pin(ask()).await?);
        if let Ok(Err(_)) = last.answer {
            first.callers.iter().for_each(release::withdraw_again);
        }
    }
    let Attempted {
        callers,
        sent,
        answer,
        ..
    } = last;
    let grants = match answer.map_err(|it| shared.error(it).of_acquire())? {
        Ok(grants) => grants,
        Err(busy) => return Ok(Err(busy.min(specs.len() - 1))),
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

/// One request, and its outcome.
struct Attempted {
    callers: Vec<Caller>,
    sent: Instant,
    /// The grants, or the index of a lock that is busy.
    answer: Result<Result<Vec<Grant>, usize>, Failure>,
    /// Set if it has failed because the store is in a grace period.
    grace_end: Option<Instant>,
}

async fn attempt(driver: &Arc<Driver>, specs: &[LockSpec]) -> Result<Attempted> {
    driver.check_usable()?;
    let shared = &driver.shared;
    shared.count_call();
    let until = shared.clock.now().after(shared.settings.call_timeout);
    let permit = shared.admission.admit(until, Instant::MAX).await;
    let permit = permit.map_err(|it| shared.error(it))?;
    // Read before anything is sent: the validity of what is granted counts from here.
    let sent = shared.clock.now();
    let mut callers = Vec::new();
    let mut requests = Vec::<Request>::new();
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
        .timeout(
            until,
            "the request",
            shared.backend.acquire_all(CallContext::NORMAL, &requests),
        )
        .await;
    let mut grace_end = None;
    let answer = answer.and_then(|attempt| match attempt {
        MultiAttempt::Granted(grants) => Ok(Ok(grants)),
        MultiAttempt::Busy(at) => Ok(Err(at)),
        MultiAttempt::InGrace { until } => {
            grace_end = Some(until);
            Err(Failure::in_grace())
        }
    });
    // In a grace period the server was not asked, so the answer says nothing about its load.
    if let Some(spec) = specs.first().filter(|_| grace_end.is_none()) {
        let sample = Sample::new(sent..until, shared.clock.now(), until - sent, spec.ttl);
        driver.attempt_ended(Some(permit), &spec.name, &sample, answer.is_ok());
    }
    let nothing_left = match &answer {
        Ok(grants) => grants.is_err(),
        Err(failure) => failure.sent() == Sent::No,
    };
    if nothing_left {
        callers.iter().for_each(|it| it.report(Event::Rejected));
    }
    for request in requests.iter().filter(|_| answer.is_err()) {
        shared.retire_key(&request.name, &request.owner);
    }
    Ok(Attempted {
        callers,
        sent,
        answer,
        grace_end,
    })
}

/// Whether enough validity is left of each.
fn are_fresh(driver: &Driver, sent: Instant, grants: &[Grant]) -> bool {
    let now = driver.shared.clock.now();
    grants.iter().all(|grant| {
        let deadline = validity::deadline(sent, grant.first, driver.shared.settings.drift);
        deadline - now >= validity::minimum(grant.first)
    })
}
