//! A lock that outlives its block until a transaction ends, and that a later block takes again.
//!
//! The host keeps the first guard, and releases it. Its user only gets guards that stand in for it.

use std::{sync::Arc, time::Duration};

use leasehold::{LockRequest, Renew};

use super::{Grant, Guard, grant::Parts};
use crate::{
    call::{Call, Output},
    client::Client,
    failure::{Failure, Result},
    fork::ProcessLocal,
};

impl Guard {
    /// Renews the lock from now on, whatever its limits were. Returns a guard with the same tokens
    /// that counts as released.
    #[must_use]
    pub fn outlive_block(&self) -> Self {
        if let Ok(held) = self.held() {
            held.each()
                .for_each(|it| it.set_renew(Renew::UntilReleased));
        }
        Self {
            client: Arc::clone(&self.client),
            held: ProcessLocal::new(None.into()),
            tokens: self.tokens.clone(),
            ..*self
        }
    }

    /// Produces a guard for `request` from the `kept` guards, which have all its names. The
    /// request's limits apply from now.
    pub(crate) fn resume(client: &Arc<Client>, request: &LockRequest, kept: &[&Self]) -> Call {
        let parts: Result<Vec<_>> = kept.iter().map(|it| it.held()).collect();
        let (client, request) = (Arc::clone(client), request.clone());
        Call::spawn(async move {
            let parts = Some(parts?).filter(|it| !it.is_empty());
            let parts = parts.ok_or_else(|| Failure::new("internal", "no lock is kept"))?;
            let (grant, renew) = (Grant::Borrowed(Parts(parts)), request.renew);
            for guard in grant.each() {
                limit(guard, renew.unwrap_or_default(), request.ttl).await?;
            }
            if let Some(value) = &request.leader_value {
                grant.first().proclaim(value).await?;
            }
            let mut guard = Self::new(client, grant, renew != Some(Renew::Never), None);
            let is_asked = |name: &str| request.names().any(|it| it == name);
            guard.tokens.retain(|(name, _)| is_asked(name));
            guard.tokens.sort();
            if let (Some(ttl), false) = (request.ttl, guard.is_renewed) {
                guard.ttl = guard.client.language.number(ttl);
            }
            Ok(Output::Guard(guard))
        })
    }
}

/// The limit of a lock that is not renewed is its TTL, and the kept lease may have more or less.
async fn limit(guard: &leasehold::Guard, renew: Renew, ttl: Option<Duration>) -> Result<()> {
    if renew == Renew::Never {
        let ttl = ttl.unwrap_or_else(|| guard.ttl().get());
        guard.extend(ttl).await?;
        guard.set_renew(Renew::AtMost(ttl));
    }
    guard.set_renew(renew);
    Ok(())
}
