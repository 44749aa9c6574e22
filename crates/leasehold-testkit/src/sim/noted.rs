//! Writing down what a client asks of its store, and what it hears.

use std::{mem, sync::Arc, time::Duration};

use leasehold::backend::{
    self, Attachment, Attempt, Backend, BoxFuture, CallContext, ClientHandle, EVENT_BUFFER, Event,
    Events, Failure, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Replies, Request,
};
use tokio::sync::mpsc;

use super::stage::{Lives, Setting};
use crate::history::{Answer, History, Message, What};

/// A way to the store on which everything is written down.
#[derive(Debug)]
pub struct Noted<B> {
    pub(super) way: B,
    client: usize,
    history: History,
    lives: Arc<Lives>,
    /// What the store tells by itself is written down too.
    listens: bool,
}

impl<B> Noted<B> {
    /// The way of a process to `store`. Its acquisitions are labelled with `PROCESS/NUMBER`.
    pub fn new(store: B, history: History) -> Self {
        Self {
            way: store,
            client: 0,
            history,
            lives: Arc::default(),
            listens: true,
        }
    }

    pub(super) fn simulated(way: B, client: usize, setting: &Setting) -> Self {
        Self {
            way,
            client,
            history: setting.history.clone(),
            lives: Arc::clone(&setting.lives),
            listens: false,
        }
    }

    fn sends(&self, whose: &Owner, message: Message) {
        let owner = unique(whose);
        self.note(whose, What::Sent { message, owner });
    }

    fn hears(&self, whose: &Owner, answer: Answer) {
        let owner = unique(whose);
        self.note(whose, What::Answered { answer, owner });
    }

    fn note(&self, owner: &Owner, what: What) {
        if !self.lives.is_killed(self.client) {
            record(&self.history, owner, what);
        }
    }
}

/// Whose acquisition this is: the workers write it into the label, unless it is of several.
pub(super) fn record(history: &History, owner: &Owner, what: What) {
    let label = owner.label();
    let whose = label
        .split_once('/')
        .and_then(|(process, op)| Some((process, op.parse().ok()?)));
    let (process, op) = whose.unwrap_or(("-", 0));
    history.record(process, op, what);
}

/// On etcd the first field repeats, and the random part is in the second.
fn unique(owner: &Owner) -> String {
    owner.as_str().split(';').take(2).collect()
}

/// Passes on what comes in, and writes it down before.
async fn listen(mut events: Events, out: mpsc::Sender<Event>, history: History) {
    while let Some(event) = events.recv().await {
        match &event {
            Event::Granted {
                owner, token, seq, ..
            } => {
                let (token, seq) = (token.get(), *seq);
                let pushed = What::Pushed {
                    token,
                    seq,
                    owner: unique(owner),
                };
                record(&history, owner, pushed);
            }
            Event::Revoked { owner } => record(&history, owner, What::Ended),
            Event::SessionLost => history.record("-", 0, What::Ended),
            _ => {}
        }
        if out.send(event).await.is_err() {
            return;
        }
    }
}

impl<B: Backend> Backend for Noted<B> {
    backend::forward!(to self.way, except attach, acquire, renew, release, detach, acquire_all, downgrade, annotate);

    fn attach(&self, client: ClientHandle) -> Attachment {
        let mut attachment = self.way.attach(client);
        if self.listens {
            let (out, heard) = mpsc::channel(EVENT_BUFFER);
            let events = mem::replace(&mut attachment.events, heard.into());
            tokio::spawn(listen(events, out, self.history.clone()));
        }
        attachment
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            self.sends(&request.owner, request.into());
            let answer = self.way.acquire(cx, request).await;
            self.hears(&request.owner, (&answer).into());
            answer
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            for renewal in renewals {
                self.sends(&renewal.owner, renewal.into());
            }
            let owners = Vec::from_iter(renewals.iter().map(|it| it.owner.clone()));
            self.way.renew(cx, renewals).await.map(move |at, answer| {
                self.hears(&owners[at], (&answer).into());
                answer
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
            self.sends(owner, Message::Release);
            self.way.release(cx, name, owner, min_hold).await
        })
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            self.sends(&renewal.owner, renewal.into());
            self.way.detach(cx, renewal).await
        })
    }

    fn acquire_all<'a>(
        &'a self,
        cx: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        Box::pin(async move {
            for request in requests {
                self.sends(&request.owner, request.into());
            }
            self.way.acquire_all(cx, requests).await
        })
    }

    fn downgrade<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            self.sends(&renewal.owner, renewal.into());
            self.way.downgrade(cx, renewal).await
        })
    }

    fn annotate<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            self.sends(&renewal.owner, renewal.into());
            self.way.annotate(cx, renewal, note).await
        })
    }
}
