//! Applies the `replicas` option: a write counts only after replicas have acknowledged it.

use std::sync::Arc;

use leasehold_core::Name;

use super::{Redis, link::Link, replicas::Replicas};
use crate::backend::Failure;

impl Redis {
    /// The connection to the server that is about to give a lock, if replicas are to have it too.
    pub(super) async fn giver(&self, name: &Name) -> Result<Option<Arc<Link>>, Failure> {
        if self.config.replicas == Replicas::Off {
            return Ok(None);
        }
        // On the heap, as the other half: each request would carry room for it.
        let key = self.prefix().lock(name);
        Box::pin(self.servers.link(&key)).await.map(Some)
    }

    /// Waits until replicas have what `giver` gave, if they are to have it. A failure says that too
    /// few have it: then the lock is to be given back.
    pub(super) async fn spread(
        &self,
        giver: Option<Arc<Link>>,
        name: &Name,
    ) -> Result<(), Failure> {
        match giver {
            Some(link) => Box::pin(self.wait_for_copies(&link, name)).await,
            None => Ok(()),
        }
    }

    async fn wait_for_copies(&self, link: &Link, name: &Name) -> Result<(), Failure> {
        let (Replicas::Prefer(wanted) | Replicas::Require(wanted)) = self.config.replicas else {
            return Ok(());
        };
        let server = self.config.at(link.address.clone());
        let failure = match link.copies.count(&server, &self.keys(name), wanted).await {
            // Another server than the one that gave the lock proves nothing.
            Ok(_) if link.is_broken() => Failure::no_answer("the connection was lost"),
            Ok(count) if count >= wanted => return Ok(()),
            Ok(count) => Failure::no_answer(format!("{count} of {wanted} replicas have the lock"))
                .with_hint("are the replicas connected? INFO replication tells"),
            Err(failure) => failure.maybe_sent(),
        };
        if let Replicas::Prefer(_) = self.config.replicas {
            tracing::debug!(%failure, "the lock is had all the same");
            return Ok(());
        }
        Err(failure)
    }
}
