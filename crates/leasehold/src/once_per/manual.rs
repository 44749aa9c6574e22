//! Runs a periodic job outside its schedule.

use std::time::Duration;

use leasehold_core::{Holder, HolderKind, Mode, Owner};

use super::{OncePer, longest_lifetime};
use crate::{
    driver::spec::LockSpec,
    error::{Error, ErrorKind, Result},
    guard::Guard,
    terms,
};

/// How long queueing and the hand-off may take. A bucket needs several polls.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

impl OncePer {
    /// Acquires the job's lock for a manual run, even if the job has run in this period.
    ///
    /// A free name is taken without a minimum hold, so the next scheduled run is not affected. The
    /// hold of a finished run is taken over, and still ends at about the same time. A scheduled
    /// call during the manual run is skipped.
    ///
    /// # Errors
    ///
    /// `Busy` if the lock has waiters or is held, even by a run that is recorded as crashed: its
    /// process may only be paused. Otherwise as [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    ///
    /// Not safe: the finished run's hold may be gone, so that a late host runs the job again.
    pub async fn acquire_now(&self) -> Result<Guard> {
        let client = &self.terms.client;
        let mut spec = self.terms.ask(Mode::Exclusive)?;
        self.check_schedule(spec.ttl.get())?;
        client.require_jobs()?;
        spec.min_hold = None;
        let guard = match client.inspect(self.terms.name()).await?.holders.pop() {
            Some(kept) if kept.kind == HolderKind::Kept => {
                spec.min_hold = self.rest_of_hold(&kept);
                tokio::select! { biased;
                    guard = Box::pin(terms::take(client, &spec, TAKEOVER_TIMEOUT)) => guard?,
                    Err(error) = self.evict(&kept) => return Err(error),
                }
            }
            _ => self.take_if_free(&spec).await?,
        };
        Ok(self.recorded(guard, true))
    }

    /// On a store without server-side expiry, it takes a TTL to confirm that an old lease is over.
    async fn take_if_free(&self, spec: &LockSpec) -> Result<Guard> {
        let (client, clock) = (&self.terms.client, self.terms.client.clock());
        let until = clock.now().after(longest_lifetime(spec.ttl.get()));
        loop {
            let busy = match terms::take(client, spec, Duration::ZERO).await {
                Err(error) if error.kind() == ErrorKind::Busy => error,
                taken => return taken,
            };
            if clock.now() >= until || !busy.holder().is_some_and(|it| it.seems_expired) {
                return Err(self.refusal(busy.holder()));
            }
            clock.sleep_until(clock.now().after(self.poll())).await;
        }
    }

    /// Without the margin that etcd adds, which would otherwise grow with each manual run.
    fn rest_of_hold(&self, kept: &Holder) -> Option<Duration> {
        let (mut rest, age) = (kept.remaining?, kept.held_for.unwrap_or_default());
        let hold = self.hold(Duration::ZERO);
        if age + rest <= longest_lifetime(hold) {
            rest = rest.min(hold.saturating_sub(age));
        }
        Some(rest).filter(|it| !it.is_zero())
    }

    /// Force-releases `kept` once this client is first in the queue. The name is thus never free
    /// for a scheduled call.
    async fn evict(&self, kept: &Holder) -> Result<()> {
        let (client, name) = (&self.terms.client, self.terms.name());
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
                (Some(it), _) if it.value != kept.value => return Err(self.refusal(Some(it))),
                (_, Some(first)) if !is_own(&first.value) => return Err(self.refusal(None)),
                (Some(_), Some(_)) => match client.force_release(name, &kept.value).await {
                    Err(error) if error.kind() == ErrorKind::Denied => return Err(error),
                    // After a lost reply, giving up would lose the hold.
                    _ => {}
                },
                _ => {}
            }
        }
    }

    fn refusal(&self, holder: Option<&Holder>) -> Error {
        let error = Error::new(ErrorKind::Busy, "another caller came first");
        let error = match holder.filter(|it| it.kind != HolderKind::Kept) {
            Some(holder) => error
                .with_holder(format!("still held by {holder}"), holder.clone())
                .with_hint(
                    "if that run is dead, free the lock: leasehold release --force NAME --yes",
                ),
            None => error.with_hint("see who with leasehold status NAME, and try again"),
        };
        error.with_lock_name(self.terms.name())
    }
}
