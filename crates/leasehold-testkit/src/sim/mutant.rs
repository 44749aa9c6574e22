//! Drivers that are broken on purpose, to see that the checks notice.
//!
//! The driver itself stays as it ships: what a mistake of its would look like to the store and to
//! its callers is brought about between it and the store.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    backend::{
        self, Attachment, Attempt, Backend, BoxFuture, CallContext, ClientHandle, EVENT_BUFFER,
        Event, Events, Failure, FencingToken, Grant, Name, Owner, Released, Renewal, Renewed,
        Replies, Request, Ttl,
    },
    clock::Clock,
};
use leasehold_core::Instant;
use tokio::sync::mpsc;

use super::noted::Noted;

/// A mistake a driver can make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // the tests go through all of them
pub enum Mutant {
    /// The deadline counts from when the answer came instead of from before the request was sent.
    DeadlineFromReply,
    /// A waiter that gives up does not withdraw.
    ForgetsToWithdraw,
    /// An answer "not ours" or "missing" to a renewal is taken for a success.
    IgnoresLoss,
    /// Each heartbeat is a new place at the end of the queue.
    LosesItsPlace,
    /// Nothing is ever renewed.
    NeverRenews,
    /// A grant that was pushed is taken for an answer to the last call.
    PushesAreFresh,
    /// A renewal is sent after the release.
    RenewsAfterRelease,
    /// Fencing tokens are made up by the client.
    TokensOfItsOwn,
}

/// A wire with a mistake in front of it, or none.
#[derive(Debug)]
pub(super) struct Mutated<B> {
    wire: Noted<B>,
    mutant: Option<Mutant>,
    clock: Clock,
    /// The last renewal of each owner that holds, once it was granted.
    held: Arc<Mutex<BTreeMap<Owner, Renewal>>>,
    /// The number of the last call of each acquisition.
    last: Arc<Mutex<BTreeMap<Owner, u32>>>,
}

impl<B: Backend> Mutated<B> {
    pub(super) fn new(wire: Noted<B>, mutant: Option<Mutant>, clock: Clock) -> Self {
        Self {
            wire,
            mutant,
            clock,
            held: Arc::default(),
            last: Arc::default(),
        }
    }

    fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// A TTL that reaches as far from `sent` as `ttl` does from now.
    fn counted_from_now(&self, sent: Instant, ttl: Ttl) -> Ttl {
        Ttl::clamped(ttl.get() + (self.clock.now() - sent))
    }
}

impl<B: Backend> Backend for Mutated<B> {
    backend::forward!(to self.wire, except attach, acquire, renew, release, detach);

    fn attach(&self, client: ClientHandle) -> Attachment {
        let mut attachment = self.wire.attach(client);
        if self.is(Mutant::PushesAreFresh) {
            let (sender, freshened) = mpsc::channel(EVENT_BUFFER);
            let events = mem::replace(&mut attachment.events, freshened.into());
            tokio::spawn(freshen(events, Arc::clone(&self.last), sender));
        }
        attachment
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            let sent = self.clock.now();
            if let Some(wait) = &request.wait {
                let mut last = self.last.lock().unwrap();
                last.insert(request.owner.clone(), wait.seq);
            }
            if let Some(mut wait) = request.wait.filter(|wait| wait.seq > 0)
                && self.is(Mutant::LosesItsPlace)
            {
                // Nobody is to notice.
                let left = self
                    .wire
                    .way
                    .release(cx, &request.name, &request.owner, None);
                let _ = left.await;
                let mut anew = request.clone();
                wait.ticket = None;
                anew.wait = Some(wait);
                return self.wire.acquire(cx, &anew).await;
            }
            let mut answer = self.wire.acquire(cx, request).await?;
            if let Attempt::Granted(grant) = &mut answer {
                let Request {
                    name, owner, mode, ..
                } = request.clone();
                let renewal = Renewal::new(name, owner.clone(), mode, grant.token, grant.ttl);
                self.held.lock().unwrap().insert(owner, renewal);
                if self.is(Mutant::DeadlineFromReply) {
                    *grant = Grant::new(grant.token, self.counted_from_now(sent, grant.ttl));
                } else if self.is(Mutant::TokensOfItsOwn) {
                    let made_up = FencingToken::new(sent.as_millis() % 1000 + 1).unwrap();
                    *grant = Grant::new(made_up, grant.ttl).with_first(grant.first);
                }
            }
            Ok(answer)
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            if self.is(Mutant::NeverRenews) {
                return vec![Err(Failure::unavailable("never renewed")); renewals.len()].into();
            }
            let sent = self.clock.now();
            let replies = self.wire.renew(cx, renewals).await;
            let owned = renewals.iter().map(|it| (it.owner.clone(), it.clone()));
            self.held.lock().unwrap().extend(owned);
            let ttls = Vec::from_iter(renewals.iter().map(|it| it.ttl));
            replies.map(move |at, answer| match answer {
                Ok(Renewed::Renewed(ttl)) if self.is(Mutant::DeadlineFromReply) => {
                    Ok(Renewed::Renewed(self.counted_from_now(sent, ttl)))
                }
                Ok(_) if self.is(Mutant::IgnoresLoss) => Ok(Renewed::Renewed(ttls[at])),
                answer => answer,
            })
        })
    }

    fn release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move {
            let held = self.held.lock().unwrap().remove(owner);
            if held.is_none() && self.is(Mutant::ForgetsToWithdraw) {
                return Ok(Released::NotOurs);
            }
            let answer = self.wire.release(cx, name, owner, min_hold).await;
            if let Some(renewal) = held.filter(|_| self.is(Mutant::RenewsAfterRelease)) {
                self.wire.renew(cx, &[renewal]).await;
            }
            answer
        })
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let answer = self.wire.detach(cx, renewal).await?;
            let is_ignored = self.is(Mutant::IgnoresLoss);
            Ok(if is_ignored {
                Renewed::Renewed(renewal.ttl)
            } else {
                answer
            })
        })
    }
}

/// Passes on events, each grant as if it had come upon the last call of its owner.
async fn freshen(
    mut events: Events,
    last: Arc<Mutex<BTreeMap<Owner, u32>>>,
    client: mpsc::Sender<Event>,
) {
    loop {
        let event = tokio::select! {
            biased;
            () = client.closed() => return,
            event = events.recv() => event,
        };
        let Some(mut event) = event else { return };
        if let Event::Granted { owner, seq, .. } = &mut event {
            *seq = last.lock().unwrap().get(owner).copied().unwrap_or(*seq);
        }
        let _ = client.try_send(event);
    }
}
