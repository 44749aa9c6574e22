//! Takes a job's lock outside its schedule.

use std::time::Duration;

use leasehold_core::{Holder, HolderKind, Owner};

use crate::{
    driver::{acquire::acquire, caller::Caller, spec::LockSpec},
    error::{Error, ErrorKind, Result},
    expiry::take_if_free,
    terms::Terms,
};

/// How long queueing and the hand-off may take. A bucket needs several polls.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Takes a free name without a minimum hold, or takes over a finished run's `rest_of_hold`.
pub(super) async fn take(
    terms: &Terms,
    mut spec: LockSpec,
    poll: Duration,
    rest_of_hold: impl FnOnce(&Holder) -> Option<Duration> + Send,
) -> Result<Caller> {
    let client = &terms.client;
    spec.min_hold = None;
    match client.inspect(terms.name()).await?.holders.pop() {
        Some(kept) if kept.kind == HolderKind::Kept => {
            spec.min_hold = rest_of_hold(&kept);
            tokio::select! { biased;
                caller = Box::pin(acquire(client.driver(), &spec, TAKEOVER_TIMEOUT)) => caller,
                Err(error) = evict(terms, &kept) => Err(error),
            }
        }
        _ => match take_if_free(client, &spec, poll).await {
            Err(busy) if busy.kind() == ErrorKind::Busy => Err(refusal(terms, busy.holder())),
            taken => taken,
        },
    }
}

/// Force-releases `kept` once this client is first in the queue. The name is thus never free
/// for a scheduled call.
async fn evict(terms: &Terms, kept: &Holder) -> Result<()> {
    let (client, name) = (&terms.client, terms.name());
    let (clock, id) = (client.clock(), &client.driver().shared.client);
    let is_own = |owner: &str| Owner::parse(owner).is_ok_and(|it| it.is_of(id));
    let mut pause = Duration::from_millis(5);
    loop {
        clock.sleep_until(clock.now().after(pause)).await;
        pause = (pause * 2).min(Duration::from_secs(1));
        let status = match client.inspect(name).await {
            Ok(status) => status,
            Err(error) if error.kind() == ErrorKind::Denied => return Err(error),
            Err(_) => continue,
        };
        match (status.holders.first(), status.waiters.first()) {
            (Some(it), _) if it.kind == HolderKind::Held && is_own(&it.value) => {}
            (Some(it), _) if it.value != kept.value => return Err(refusal(terms, Some(it))),
            (_, Some(first)) if !is_own(&first.value) => return Err(refusal(terms, None)),
            (Some(_), Some(_)) => match client.force_release(name, &kept.value).await {
                Err(error) if error.kind() == ErrorKind::Denied => return Err(error),
                // After a lost reply, giving up would lose the hold.
                _ => {}
            },
            _ => {}
        }
    }
}

fn refusal(terms: &Terms, holder: Option<&Holder>) -> Error {
    let error = Error::new(ErrorKind::Busy, "another caller came first");
    let error = match holder.filter(|it| it.kind != HolderKind::Kept) {
        Some(holder) => error
            .with_holder(format!("still held by {holder}"), holder.clone())
            .with_hint("if that run is dead, free the lock: leasehold release --force NAME --yes"),
        None => error.with_hint("see who with leasehold status NAME, and try again"),
    };
    error.with_lock_name(terms.name())
}
