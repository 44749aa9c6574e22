//! A store whose fencing tokens are raised by a fixed number on their way out.
//!
//! All that is above sees only raised ones, in guards, leases and listings; all that is below sees
//! only its own.

use std::sync::Arc;

use super::{
    Attachment, Attempt, Backend, BoxFuture, CallContext, ClientHandle, Cursor, Event, Failure,
    FencingToken, Grant, Holder, Instant, MultiAttempt, Name, Renewal, Renewed, Replies, Request,
    ScanStep, Status,
};

/// The store below, and by how much.
#[derive(Debug)]
pub(crate) struct TokenBase {
    below: Arc<dyn Backend>,
    base: u64,
}

impl TokenBase {
    /// The largest base. Together with the microseconds that seed fencing tokens it stays below
    /// 2^53 until the year 2112.
    pub(crate) const MAX: u64 = 1 << 52;

    /// `below`, raised by `base`.
    pub(crate) const fn new(below: Arc<dyn Backend>, base: u64) -> Self {
        Self { below, base }
    }

    fn grant(&self, mut grant: Grant) -> Grant {
        grant.token = raised(grant.token, self.base);
        grant
    }

    fn holder(&self, holder: &mut Holder) {
        holder.token = holder.token.map(|token| raised(token, self.base));
    }

    fn status(&self, mut status: Status) -> Status {
        let nodes = status.nodes.iter_mut();
        let named = nodes.filter_map(|node| node.holders.as_mut()).flatten();
        for holder in status.holders.iter_mut().chain(named) {
            self.holder(holder);
        }
        status
    }

    /// The renewal as the store below knows the lease. One from a client with another base may not
    /// reach down there; the smallest fencing token is then as wrong as any.
    fn lowered(&self, renewal: &Renewal) -> Renewal {
        let mut renewal = renewal.clone();
        let token = renewal.token.get().saturating_sub(self.base).max(1);
        renewal.token = FencingToken::new(token).unwrap_or(FencingToken::MAX);
        renewal
    }
}

fn raised(token: FencingToken, base: u64) -> FencingToken {
    FencingToken::new(token.get().saturating_add(base)).unwrap_or(FencingToken::MAX)
}

#[deny(clippy::missing_trait_methods)] // a new method must reach the store
impl Backend for TokenBase {
    super::forward!(to self.below, except attach, acquire, renew, detach, acquire_all, downgrade,
        annotate, inspect, scan, known_blocker);

    fn attach(&self, mut client: ClientHandle) -> Attachment {
        let base = self.base;
        client.token_base += base;
        let mut attachment = self.below.attach(client);
        attachment.events = attachment.events.map(move |mut event| {
            if let Event::Granted { token, .. } = &mut event {
                *token = raised(*token, base);
            }
            event
        });
        attachment
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            Ok(match self.below.acquire(cx, request).await? {
                Attempt::Granted(grant) => Attempt::Granted(self.grant(grant)),
                Attempt::Busy(mut held) => {
                    held.holder
                        .iter_mut()
                        .for_each(|holder| self.holder(holder));
                    Attempt::Busy(held)
                }
                other => other,
            })
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            let lowered: Vec<Renewal> = renewals.iter().map(|one| self.lowered(one)).collect();
            self.below.renew(cx, &lowered).await
        })
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move { self.below.detach(cx, &self.lowered(renewal)).await })
    }

    fn acquire_all<'a>(
        &'a self,
        cx: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        Box::pin(async move {
            Ok(match self.below.acquire_all(cx, requests).await? {
                MultiAttempt::Granted(grants) => {
                    MultiAttempt::Granted(grants.into_iter().map(|it| self.grant(it)).collect())
                }
                other => other,
            })
        })
    }

    fn downgrade<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move { self.below.downgrade(cx, &self.lowered(renewal)).await })
    }

    fn annotate<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move { self.below.annotate(cx, &self.lowered(renewal), note).await })
    }

    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move { Ok(self.status(self.below.inspect(cx, name).await?)) })
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        Box::pin(async move {
            let mut step = self.below.scan(cx, prefix, cursor).await?;
            step.entries = step.entries.into_iter().map(|it| self.status(it)).collect();
            Ok(step)
        })
    }

    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder> {
        let mut holder = self.below.known_blocker(request, since)?;
        self.holder(&mut holder);
        Some(holder)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Client, backend::memory::Memory};

    #[tokio::test]
    async fn a_base_raises_every_fencing_token_above_the_store_and_none_in_it() {
        const BASE: u64 = 1 << 51;
        let store = Memory::new();
        let plain = Client::new(store.clone()).unwrap();
        let raised = Client::builder().token_base(BASE).build(store).unwrap();

        let before = plain.lock("x").acquire().await.unwrap();
        let old = before.fencing_token();
        let waiting = raised.lock("x");
        let waiting = tokio::spawn(async move { waiting.acquire().await });
        while plain.inspect("x").await.unwrap().waiters.is_empty() {
            tokio::task::yield_now().await;
        }
        before.release().await.unwrap();
        // Granted by an event, renewed, seen by others, handed over: one and the same number.
        let guard = waiting.await.unwrap().unwrap();
        let token = guard.fencing_token();
        assert!(token.get() > old.get() + BASE, "{token} after {old}");
        guard.extend(Duration::from_secs(60)).await.unwrap();
        let token_of = async |client: &Client| {
            client.inspect("x").await.unwrap().holders[0]
                .token
                .unwrap()
                .get()
        };
        assert_eq!(token_of(&raised).await, token.get());
        assert_eq!(token_of(&plain).await, token.get() - BASE);
        let lease = guard.into_lease().await.unwrap();
        assert_eq!(lease.fencing_token(), token);
        let guard = raised.adopt(lease).await.unwrap();
        assert_eq!(guard.fencing_token(), token);
        guard.release().await.unwrap();
    }

    #[tokio::test]
    async fn a_base_that_leaves_no_room_is_refused() {
        let builder = Client::builder().token_base(TokenBase::MAX + 1);
        assert!(builder.connect("memory:").await.is_err());
    }
}
