//! Enters each confirmation of a simulated store's backend in the server's ledger.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::backend::{
    Attachment, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor, EVENT_BUFFER,
    Event, Failure, MultiAttempt, Replies, ScanStep, Status,
};
use leasehold_core::{
    Attempt, FencingToken, Name, Owner, Released, Renewal, Renewed, Request, Ttl,
    acquisition::handed_over,
};
use leasehold_testkit::sim::{self, Stage};
use tokio::sync::mpsc;

use super::{
    Cluster, Handle, Link, Protocol,
    ledger::{Call, Promise},
};

/// A [`Cluster`] whose handles are [`Audited`].
pub(super) struct AuditedCluster<P>(pub(super) Cluster<P>);

#[derive(Debug)]
pub(super) struct Audited<P: Protocol> {
    store: Handle<P>,
    auditor: Arc<Auditor>,
}

#[derive(Debug)]
struct Auditor {
    link: Arc<Link>,
    /// Each owner's attempts. A pushed grant and a minimum hold count from one of them.
    attempts: Mutex<BTreeMap<Owner, Vec<(Request, Call)>>>,
}

impl<P: Protocol> Audited<P> {
    pub(super) fn new(store: Handle<P>) -> Self {
        let auditor = Arc::new(Auditor {
            link: Arc::clone(&store.link),
            attempts: Mutex::default(),
        });
        Self { store, auditor }
    }
}

impl Auditor {
    fn attempt(&self, request: &Request) -> Call {
        let call = self.link.begin_call();
        let mut attempts = self.attempts.lock().unwrap();
        let own = attempts.entry(request.owner.clone()).or_default();
        own.push((request.clone(), call.clone()));
        call
    }

    fn granted(&self, request: &Request, call: Call, token: FencingToken, validity: Ttl) {
        let promise = Promise {
            name: request.name.clone(),
            owner: request.owner.clone(),
            token,
            call,
            validity: validity.get(),
            is_exclusive: !request.mode.is_shared(),
        };
        self.link.server.audit(|it| it.add(promise));
    }

    fn renewed(&self, renewal: &Renewal, call: Call, answer: Renewed, is_exclusive: bool) {
        let Renewed::Renewed(ttl) = answer else {
            return;
        };
        let promise = Promise {
            name: renewal.name.clone(),
            owner: renewal.owner.clone(),
            token: renewal.token,
            call,
            validity: ttl.get(),
            is_exclusive,
        };
        self.link.server.audit(|it| it.add(promise));
    }

    fn pushed(&self, owner: &Owner, token: FencingToken, seq: u32) {
        let attempts = self.attempts.lock().unwrap();
        let mut own = attempts[owner].iter();
        if let Some((request, call)) = own.find(|it| it.0.wait.is_some_and(|it| it.seq == seq)) {
            self.granted(request, call.clone(), token, handed_over(request.ttl));
        }
    }

    /// The least that remains of a minimum hold; `None` for the owner of another client.
    fn rest_of_hold(&self, owner: &Owner, min_hold: Duration) -> Option<Duration> {
        let began = self.attempts.lock().unwrap().get(owner)?[0].1.sent;
        Some(began.after(min_hold) - self.link.clock.now())
    }
}

impl<P: Protocol> Backend for Audited<P> {
    fn capabilities(&self) -> Capabilities {
        self.store.capabilities()
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        let mut attachment = self.store.attach(client);
        let auditor = Arc::clone(&self.auditor);
        let (sender, receiver) = mpsc::channel(EVENT_BUFFER);
        let mut events = mem::replace(&mut attachment.events, receiver.into());
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                if let Event::Granted {
                    owner, token, seq, ..
                } = &event
                {
                    auditor.pushed(owner, *token, *seq);
                }
                let _ = sender.send(event).await;
            }
        });
        attachment
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            let call = self.auditor.attempt(request);
            let attempt = self.store.acquire(cx, request).await?;
            if let Attempt::Granted(it) = &attempt {
                self.auditor.granted(request, call, it.token, it.first);
            }
            Ok(attempt)
        })
    }

    fn acquire_all<'a>(
        &'a self,
        cx: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        Box::pin(async move {
            let calls = Vec::from_iter(requests.iter().map(|it| (it, self.auditor.attempt(it))));
            let attempt = self.store.acquire_all(cx, requests).await?;
            let grants = attempt.clone().granted().unwrap_or_default();
            for ((request, call), it) in calls.into_iter().zip(grants) {
                self.auditor.granted(request, call, it.token, it.first);
            }
            Ok(attempt)
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            let call = self.store.link.begin_call();
            let (replies, renewals) = (self.store.renew(cx, renewals).await, renewals.to_vec());
            replies.map(move |at, answer| {
                answer.inspect(|it| {
                    self.auditor
                        .renewed(&renewals[at], call.clone(), *it, false)
                })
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
            let hold = min_hold.and_then(|it| self.auditor.rest_of_hold(owner, it));
            let server = &self.store.link.server;
            server.audit(|it| it.release(owner, hold.unwrap_or_default()));
            self.store.release(cx, name, owner, min_hold).await
        })
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let call = self.store.link.begin_call();
            let answer = self.store.detach(cx, renewal).await?;
            let is_exclusive = !renewal.mode.is_shared();
            self.auditor.renewed(renewal, call, answer, is_exclusive);
            Ok(answer)
        })
    }

    fn downgrade<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let link = &self.store.link;
            let call = link.begin_call();
            link.server.audit(|it| it.downgrade(&renewal.owner));
            let answer = self.store.downgrade(cx, renewal).await?;
            self.auditor.renewed(renewal, call, answer, false);
            Ok(answer)
        })
    }

    fn annotate<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let call = self.store.link.begin_call();
            let answer = self.store.annotate(cx, renewal, note).await?;
            self.auditor.renewed(renewal, call, answer, false);
            Ok(answer)
        })
    }

    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        self.store.inspect(cx, name)
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        self.store.scan(cx, prefix, cursor)
    }

    fn force_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let server = &self.store.link.server;
            server.audit(|it| it.void(observed, i64::MAX));
            self.store.force_release(cx, name, observed).await
        })
    }

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        self.store.ping(cx)
    }
}

impl<P: Protocol> Stage for AuditedCluster<P> {
    type Way = Audited<P>;

    async fn enter(&self, client: usize) -> Audited<P> {
        Audited::new(self.0.handle(client))
    }

    async fn befall(&self, event: &sim::Event) -> Vec<String> {
        // It may now remove a lease that it has adopted, sooner than its last holder was told.
        if let sim::Event::Leap(client, _) = event {
            self.0.server.audit(|it| it.forget_client(*client));
        }
        self.0.befall(event).await
    }

    async fn trouble(&self) {}

    fn clear(&self) {
        self.0.clear();
    }

    async fn left(&self) -> Vec<(String, String)> {
        self.0.left().await
    }
}
