//! Takes a job's lock outside its schedule.

use std::{collections::HashMap, time::Duration};

use leasehold_core::{Holder, HolderKind, Owner};

use super::holder::is_held_by;
use crate::{
    driver::{
        acquire::{acquire, spec::LockSpec},
        caller::Caller,
    },
    error::{Error, ErrorKind, Result},
    expiry::take_if_free,
    guard::Guard,
    sync::Mutex,
    terms::Terms,
};

/// How long queueing and the hand-off may take. A bucket needs several polls.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The owner of each job's last manual run by one client.
#[derive(Debug, Default)]
pub(crate) struct ManualRuns(Mutex<HashMap<String, String>>);

impl ManualRuns {
    pub(super) fn add(&self, guard: &Guard) {
        self.0
            .lock()
            .insert(guard.name().to_string(), guard.owner().to_string());
    }

    /// A manual run whose work is the scheduled call would skip itself, and record a success.
    pub(super) async fn refuse_call(&self, terms: &Terms) -> Result<()> {
        // In a forked child, the mutex may stay locked.
        if terms.client.driver().shared.is_forked() {
            return Ok(());
        }
        let Some(owner) = self.0.lock().get(terms.name()).cloned() else {
            return Ok(());
        };
        if is_held_by(terms, &[&owner]).await? {
            let hint = "give a manual run the job's work, and not a function that calls the job";
            return Err(
                Error::new(ErrorKind::Busy, "this client is running the job by hand")
                    .with_lock_name(terms.name())
                    .with_hint(hint),
            );
        }
        self.0.lock().retain(|_, it| *it != owner);
        Ok(())
    }
}

/// Takes a free name without a minimum hold, or takes over a finished run's `rest_of_hold`.
pub(super) async fn take(
    terms: &Terms,
    mut spec: LockSpec,
    poll: Duration,
    rest_of_hold: impl FnOnce(&Holder) -> Option<Duration> + Send,
) -> Result<Caller> {
    let client = &terms.client;
    spec.min_hold = None;
    spec.needs_full_ttl = true;
    match client.inspect(terms.name()).await?.holders.pop() {
        Some(kept) if kept.kind == HolderKind::Kept => {
            spec.min_hold = rest_of_hold(&kept);
            let takeover = Box::pin(acquire(client.driver(), &spec, TAKEOVER_TIMEOUT));
            tokio::select! { biased;
                caller = takeover => caller.map_err(advise_retry),
                Err(error) = evict(terms, &kept) => Err(error),
            }
        }
        _ => match take_if_free(client, &spec, poll).await {
            Err(busy) if busy.kind() == ErrorKind::Busy => Err(refusal(terms, busy.holder())),
            taken => taken,
        },
    }
}

/// Replaces the usual advice for a busy lock, because a manual run cannot be told to wait longer.
pub(super) fn advise_retry(error: Error) -> Error {
    if error.kind() != ErrorKind::Busy {
        return error;
    }
    error.with_hint(
        "a manual run does not wait: see the holder with leasehold status NAME, and try again when \
         the lock is free",
    )
}

/// Force-releases `kept` once this client is first in the queue. The name is thus never free
/// for a scheduled call.
async fn evict(terms: &Terms, kept: &Holder) -> Result<()> {
    let client = &terms.client;
    let name = terms.name();
    let clock = client.clock();
    let id = client.driver().shared.client.id();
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
            .with_hint(
                "look for that process on its host; if it is gone, free the lock: leasehold \
                 release --force NAME --yes",
            ),
        None => error.with_hint("see who with leasehold status NAME, and try again"),
    };
    error.with_lock_name(terms.name())
}
