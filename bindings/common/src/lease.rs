//! Leases that another process has handed over.

use std::sync::Arc;

use leasehold::{Lease, LockRequest};

use crate::{
    call::{Call, Output},
    client::Client,
    failure::Result,
    guard::Grant,
    lock::{Outcome, renewal},
    options::Options,
};

const ADOPT: &[&str] = &["at_most", "progress_within", "renew"];

impl Client {
    /// Takes a lease over. The call produces a guard.
    pub fn adopt(self: &Arc<Self>, lease: &str, options: &str) -> Result<Call> {
        let renew = renewal(&Options::parse(self.language, options, ADOPT)?)?;
        let lease: Lease = lease.parse()?;
        let mut request = LockRequest::new([lease.name().as_str()]);
        request.renew = renew;
        Ok(self.acquisition(request, move |it, _| async move {
            let client = it.lazy.get().await?;
            let guard = client.adopt_with(lease, renew.unwrap_or_default()).await?;
            Ok(Outcome::Granted(Grant::Locks(guard.into())))
        }))
    }

    /// Extends a lease without taking it over, and produces it as it is then. `options` is JSON:
    /// `{"ttl": …}`.
    pub fn renew(&self, lease: String, options: &str) -> Call {
        let options = Options::parse(self.language, options, &["ttl"]);
        self.call(|it| async move {
            let (lease, ttl): (Lease, _) = (lease.parse()?, options?.duration("ttl")?);
            let ttl = ttl.unwrap_or_else(|| lease.ttl().get());
            let renewed = it.lazy.get().await?.renew(&lease, ttl).await?;
            Ok(Output::Text(renewed.to_string()))
        })
    }

    /// Releases a lease without taking it over.
    pub fn release(&self, lease: String) -> Call {
        let release = self.unless_closed(|it| async move {
            let lease = lease.parse()?;
            it.lazy.get().await?.release(lease).await?;
            Ok(Output::Nothing)
        });
        Call::spawn_uncancellable(release)
    }
}
