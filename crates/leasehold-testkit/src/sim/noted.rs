//! Writing down what a client asks of its store, and what it hears.

use std::{sync::Arc, time::Duration};

use leasehold::{
    backend::{
        Activity, Attempt, Backend, Capabilities, ClientId, EVENT_BUFFER, Event, Events, Failure,
        HandOff, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Replies, Request,
    },
    clock::Clock,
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

#[deny(clippy::missing_trait_methods)] // a new method must reach the store
impl<B: Backend> Backend for Noted<B> {
    fn capabilities(&self) -> Capabilities {
        self.way.capabilities()
    }

    fn session_timeout(&self) -> Option<Duration> {
        self.way.session_timeout()
    }

    fn attach(&self, client: &ClientId) -> Events {
        let events = self.way.attach(client);
        if !self.listens {
            return events;
        }
        let (out, heard) = mpsc::channel(EVENT_BUFFER);
        tokio::spawn(listen(events, out, self.history.clone()));
        heard
    }

    async fn acquire(&self, request: &Request) -> Result<Attempt, Failure> {
        self.sends(&request.owner, request.into());
        let answer = self.way.acquire(request).await;
        self.hears(&request.owner, (&answer).into());
        answer
    }

    async fn renew(&self, renewals: &[Renewal]) -> Replies<'_> {
        for renewal in renewals {
            self.sends(&renewal.owner, renewal.into());
        }
        let owners = Vec::from_iter(renewals.iter().map(|it| it.owner.clone()));
        self.way.renew(renewals).await.map(move |at, answer| {
            self.hears(&owners[at], (&answer).into());
            answer
        })
    }

    async fn release(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        self.sends(owner, Message::Release);
        self.way.release(name, owner, min_hold).await
    }

    async fn detach(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.sends(&renewal.owner, renewal.into());
        self.way.detach(renewal).await
    }

    async fn acquire_all(&self, requests: &[Request]) -> Result<MultiAttempt, Failure> {
        for request in requests {
            self.sends(&request.owner, request.into());
        }
        self.way.acquire_all(requests).await
    }

    async fn downgrade(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.sends(&renewal.owner, renewal.into());
        self.way.downgrade(renewal).await
    }

    async fn annotate(&self, renewal: &Renewal, note: Option<&str>) -> Result<Renewed, Failure> {
        self.sends(&renewal.owner, renewal.into());
        self.way.annotate(renewal, note).await
    }

    pass_on!(way);

    fn expect_hand_off(&self, owner: &Owner) -> Option<HandOff> {
        self.way.expect_hand_off(owner)
    }

    fn activities(&self) -> &[Activity] {
        self.way.activities()
    }

    fn runtime(&self) -> Option<tokio::runtime::Handle> {
        self.way.runtime()
    }

    fn clock(&self) -> Option<Clock> {
        self.way.clock()
    }

    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        self.way.session()
    }
}
