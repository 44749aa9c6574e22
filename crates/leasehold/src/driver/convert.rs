//! Hands a lock over, or downgrades it.

use leasehold_core::{
    lease::Outcome,
    lifecycle::{Conversion, Event},
};

use super::{Driver, adopt, caller::Caller, release};
use crate::{
    backend::CallContext,
    error::{ErrorKind, Result},
    lease::Lease,
};

/// Detaches the lease from this process, and returns it for another to adopt.
pub(crate) async fn hand_over(guard: &Caller) -> Result<Lease> {
    let call = guard.call(Event::Convert(Conversion::HandOver))?;
    // A client that released this lease by its key alone would remove the key's next owner.
    guard.driver.shared.retire_key(&guard.name, &guard.owner);
    let marker = guard.lock().adoption_marker.clone();
    send(&call, Conversion::HandOver).await?;
    let lease = {
        let lifecycle = &guard.lock().lifecycle;
        Lease {
            name: guard.name.clone(),
            owner: guard.owner.clone(),
            mode: lifecycle.terms().mode,
            token: lifecycle.token(),
            ttl: lifecycle.lease().ttl(),
            min_hold: lifecycle.carried_hold(guard.driver.shared.clock.now()),
        }
    };
    if let Some(marker) = marker {
        let mut undelivered = Undelivered(&guard.driver, Some(&lease));
        // The next adopter needs the marker. Without it, a lease would only look busy.
        match Box::pin(release::release(&marker)).await {
            Err(error) if error.kind() != ErrorKind::Lost => return Err(error),
            _ => undelivered.1 = None,
        }
    }
    Ok(lease)
}

/// Releases a lease if its hand-over fails or is cancelled before the caller has it.
struct Undelivered<'a>(&'a Driver, Option<&'a Lease>);

impl Drop for Undelivered<'_> {
    fn drop(&mut self) {
        if let Some(lease) = self.1 {
            adopt::abandon(self.0, lease);
        }
    }
}

/// Turns a writer into a reader. The guard is dropped if this fails or is cancelled.
pub(crate) async fn downgrade(guard: Caller) -> Result<Caller> {
    guard.apply(Event::Convert(Conversion::Downgrade))?;
    send(&guard, Conversion::Downgrade).await?;
    guard.driver.check_usable()?;
    Ok(guard)
}

async fn send(call: &Caller, conversion: Conversion) -> Result<()> {
    let shared = &call.driver.shared;
    let checked = shared.check_connection(&call.name, call.deadline()).await;
    let sent = shared.clock.now();
    let renewal = match conversion {
        // The maximum hold is this guard's, and does not go with the lease.
        Conversion::HandOver => call.renewal(call.ttl()),
        Conversion::Downgrade => call.capped_renewal(call.ttl(), sent),
    };
    let until = sent
        .after(shared.settings.call_timeout)
        .min(call.deadline());
    // A renewal that was decided on before goes first.
    shared.renewing.idle().await;
    let cx = CallContext::NORMAL;
    let answer = match (checked, conversion) {
        (Err(failure), _) => Err(failure),
        (Ok(()), Conversion::HandOver) => {
            let request = shared.backend.detach(cx, &renewal);
            shared.timeout(until, "the hand-over", request).await
        }
        (Ok(()), Conversion::Downgrade) => {
            let request = shared.backend.downgrade(cx, &renewal);
            shared.timeout(until, "the downgrade", request).await
        }
    };
    call.apply(Event::Converted {
        sent,
        outcome: (answer.as_ref()).map_or(Outcome::Failed, |it| Outcome::Answered(*it)),
        dice: shared.random.dice(),
    })?;
    answer.map_err(|it| shared.error(it).with_lock_name(call.name.as_str()))?;
    Ok(())
}
