//! Takes several locks or none in one step of the store.

use std::sync::Arc;

use leasehold_core::{Grant, Instant, Owner, Request, validity};

use super::{Driver, ask::Ask, held::Held, release::Undo, story::Story};
use crate::{
    backend::Sent,
    error::{Error, ErrorKind, Result},
};

/// Takes all of `asks` now, or answers `None` when one is not to be had.
///
/// Dropping the future undoes grants that may have been made, in the background.
pub(crate) async fn try_all(driver: &Arc<Driver>, asks: &[Ask]) -> Result<Option<Vec<Arc<Held>>>> {
    driver.check_usable()?;
    let shared = &driver.shared;
    let until = shared.clock.now().after(shared.settings.call_limit);
    let permit = shared.admission.admit(&shared.clock, until).await;
    let permit = permit.map_err(|it| shared.error(it))?;
    driver.check_open()?;
    let owners: Vec<Owner> = asks
        .iter()
        .map(|ask| shared.new_owner(&ask.name, &ask.label))
        .collect();
    let requests: Vec<Request> = asks
        .iter()
        .zip(&owners)
        .map(|(ask, owner)| ask.request(owner))
        .collect();
    let mut undos: Vec<Undo> = asks
        .iter()
        .zip(&owners)
        .map(|it| undo(driver, it))
        .collect();
    undos.iter_mut().for_each(Undo::arm);
    // Read before anything is sent: the validity of what is granted counts from here.
    let sent = shared.clock.now();
    let answer = tokio::select! { biased;
        answer = shared.backend.acquire_all(&requests) => answer,
        () = shared.clock.sleep_until(sent.after(shared.settings.call_limit)) => {
            Err(shared.no_answer("the request"))
        }
    };
    if let (Ok(_), Some(ask)) = (&answer, asks.first()) {
        let latency = shared.latencies.answered(sent, shared.clock.now(), ask.ttl);
        shared.admission.answered(permit, latency);
    }
    let nothing_left = match &answer {
        Ok(granted) => granted.is_none(),
        Err(failure) => failure.sent() == Sent::No,
    };
    if nothing_left {
        undos.iter_mut().for_each(Undo::disarm);
    }
    for request in requests.iter().filter(|_| answer.is_err()) {
        shared.retire_key(&request.name, &request.owner);
    }
    let Some(grants) = answer.map_err(|it| shared.error(it))? else {
        return Ok(None);
    };
    if grants.len() != asks.len() || !are_fresh(driver, sent, &grants) {
        let reason = "granted too late: too little of the TTL was left";
        return Err(Error::new(ErrorKind::Unavailable, reason)
            .with_hint("the locks were released; increase the TTL or check network latency"));
    }
    driver.check_usable()?;
    undos.iter_mut().for_each(Undo::disarm);
    let hold = |((ask, owner), grant): ((&Ask, Owner), Grant)| {
        let story = Story::begin(&ask.name, &shared.settings.meter, sent);
        shared.begin_holding(ask.identity(owner, grant, story), sent, grant)
    };
    // All are among those held before the first is asked for: a shutdown in between ends all.
    let held: Vec<_> = asks.iter().zip(owners).zip(grants).map(hold).collect();
    let handed: Vec<_> = held.into_iter().map(|held| driver.hand_out(held)).collect();
    handed.into_iter().collect::<Result<_>>().map(Some)
}

/// Whether enough validity is left of each.
fn are_fresh(driver: &Driver, sent: Instant, grants: &[Grant]) -> bool {
    let now = driver.shared.clock.now();
    grants.iter().all(|grant| {
        let deadline = validity::deadline(sent, grant.first, driver.shared.settings.drift);
        deadline - now >= validity::minimum(grant.first)
    })
}

fn undo(driver: &Arc<Driver>, (ask, owner): (&Ask, &Owner)) -> Undo {
    Undo::new(driver, &ask.name, owner, None, ask.longest())
}
