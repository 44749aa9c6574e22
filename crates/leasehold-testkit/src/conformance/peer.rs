//! One client of the store under test, as the driver would use it.

use std::{future::Future, sync::Arc, task::Poll, time::Duration};

use leasehold::{
    backend::{
        Attempt, Backend, Busy, CallContext, ClientHandle, ClientId, Event, Events, FencingToken,
        Grant, Mode, Name, Owner, Queued, Released, Renewal, Renewed, Request, Status, Ttl, Wait,
    },
    random::Random,
};
use leasehold_core::{Label, acquisition::DOUBTED};
use tokio::time::{Instant, timeout};

use super::Store;

/// A TTL that does not end within a case.
pub const LONG: Duration = Duration::from_secs(120);
/// A TTL that a case waits for, with nothing to do before it ends.
pub const SHORT: Duration = Duration::from_millis(300);
/// A TTL that a case waits for, with something to do before it ends, on a machine with much else to
/// do; also the limit of a wait that is in vain, long enough to be told by whom.
pub const BRIEF: Duration = Duration::from_secs(2);
/// A generous bound on anything that should happen at once.
pub const SOON: Duration = Duration::from_secs(30);

/// A client with a handle of its own.
#[derive(Debug)]
pub struct Peer {
    /// Its handle on the store.
    pub backend: Arc<dyn Backend>,
    client: ClientId,
    events: Events,
}

/// A lease that a [`Peer`] took.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs)] // cases take it apart
pub struct Lease {
    /// What was taken.
    pub name: Name,
    /// By whom.
    pub owner: Owner,
    /// How.
    pub mode: Mode,
    /// With what answer.
    pub grant: Grant,
}

impl Lease {
    /// A renewal of this lease to `ttl`.
    #[must_use]
    pub fn renewal(&self, ttl: Duration) -> Renewal {
        let ttl = Ttl::new(ttl).unwrap();
        Renewal::new(
            self.name.clone(),
            self.owner.clone(),
            self.mode,
            self.grant.token,
            ttl,
        )
    }
}

/// A name.
#[must_use]
pub fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// A try to hold `text` exclusively for long.
#[must_use]
pub fn request(text: &str, owner: &Owner) -> Request {
    Request::new(
        name(text),
        owner.clone(),
        Mode::Exclusive,
        Ttl::new(LONG).unwrap(),
    )
}

/// The same request as attempt number `seq` of a waiter.
#[must_use]
pub fn waiting(mut request: Request, seq: u32, ticket: Option<u64>) -> Request {
    request.wait = Some(Wait::new(seq, ticket, LONG));
    request
}

impl Peer {
    /// A new client with a handle of its own.
    pub async fn join(store: &Store) -> Self {
        let backend = store.connect().await;
        let client = ClientId::new(Random::system().bits());
        let events = backend.attach(ClientHandle::new(client.clone())).events;
        Self {
            backend,
            client,
            events,
        }
    }

    /// A new owner of this client.
    pub fn owner(&self) -> Owner {
        let random = Random::system().wide();
        Owner::new(
            random,
            &self.client,
            "host",
            std::process::id(),
            &Label::default(),
        )
    }

    /// Sends one attempt, which must be answered.
    pub async fn ask(&self, request: &Request) -> Attempt {
        self.backend
            .acquire(CallContext::NORMAL, request)
            .await
            .unwrap()
    }

    /// Sends one attempt, which must be granted.
    pub async fn granted(&self, request: &Request) -> Lease {
        let Attempt::Granted(grant) = self.ask(request).await else {
            panic!(
                "{:?} is not granted: {:?}",
                request.name,
                self.ask(request).await
            )
        };
        let (name, owner, mode) = (request.name.clone(), request.owner.clone(), request.mode);
        Lease {
            name,
            owner,
            mode,
            grant,
        }
    }

    /// Takes a free name exclusively for long.
    pub async fn take(&self, text: &str) -> Lease {
        self.take_for(text, LONG).await
    }

    /// Takes a free name exclusively for `ttl`. Where servers vote it may take a new owner.
    pub async fn take_for(&self, text: &str, ttl: Duration) -> Lease {
        loop {
            let mut request = request(text, &self.owner());
            request.ttl = Ttl::new(ttl).unwrap();
            match self.ask(&request).await {
                Attempt::Granted(grant) => {
                    let Request {
                        name, owner, mode, ..
                    } = request;
                    return Lease {
                        name,
                        owner,
                        mode,
                        grant,
                    };
                }
                Attempt::Undecided(pause) => tokio::time::sleep(pause).await,
                other => panic!("{text:?} is not available: {other:?}"),
            }
        }
    }

    /// Tries a name that must be busy, and returns the owner that was told so. Where servers vote,
    /// an attempt is undecided until it reaches a majority that has the holder.
    pub(super) async fn busy(&self, text: &str) -> (Owner, Busy) {
        let begun = Instant::now();
        loop {
            let owner = self.owner();
            match self.ask(&request(text, &owner)).await {
                Attempt::Busy(busy) => return (owner, busy),
                Attempt::Undecided(pause) if !self.keeps_queue() && begun.elapsed() < SOON => {
                    tokio::time::sleep(pause).await;
                }
                other => panic!("{text:?} is not busy: {other:?}"),
            }
        }
    }

    /// Sends one attempt of a waiter, which must be queued.
    pub async fn queued(&self, request: &Request) -> Queued {
        match self.ask(request).await {
            Attempt::Queued(queued) => queued,
            other => panic!("{:?} is not queued: {other:?}", request.name),
        }
    }

    /// Queues for a name that is held, exclusively and with patience.
    pub async fn queue(&self, text: &str) -> (Request, Queued) {
        let request = waiting(request(text, &self.owner()), 0, None);
        let queued = self.queued(&request).await;
        (request, queued)
    }

    /// Releases or withdraws.
    pub async fn release(&self, text: &str, owner: &Owner) -> Released {
        self.backend
            .release(CallContext::NORMAL, &name(text), owner, None)
            .await
            .unwrap()
    }

    /// Renews one lease to `ttl`.
    pub async fn renew(&self, lease: &Lease, ttl: Duration) -> Renewed {
        let answers = self
            .backend
            .renew(CallContext::NORMAL, &[lease.renewal(ttl)])
            .await
            .answers;
        let [answer] = &answers[..] else {
            panic!("one renewal, {} answers", answers.len())
        };
        *answer.as_ref().unwrap()
    }

    /// Who holds and who waits.
    pub async fn status(&self, text: &str) -> Status {
        self.backend
            .inspect(CallContext::NORMAL, &name(text))
            .await
            .unwrap()
    }

    /// The values of those that hold `text`.
    pub async fn holders(&self, text: &str) -> Vec<String> {
        self.status(text)
            .await
            .holders
            .into_iter()
            .map(|holder| holder.value)
            .collect()
    }

    /// The values of those that wait for `text`, in order.
    pub async fn waiters(&self, text: &str) -> Vec<String> {
        self.status(text)
            .await
            .waiters
            .into_iter()
            .map(|waiting| waiting.value)
            .collect()
    }

    /// The next event that is about `owner`, soon.
    pub async fn event(&mut self, owner: &Owner) -> Event {
        let found = async {
            loop {
                let event = self.events.recv().await.expect("the store is there");
                let about = match &event {
                    Event::Granted { owner, .. }
                    | Event::Again { owner }
                    | Event::Revoked { owner } => Some(owner),
                    _ => None,
                };
                if about == Some(owner) {
                    return event;
                }
            }
        };
        timeout(SOON, found).await.expect("an event arrives")
    }

    /// Waits for the event that grants the lock to `owner`: its fencing token and attempt number.
    pub async fn granted_by_event(&mut self, owner: &Owner) -> (FencingToken, u32) {
        loop {
            if let Event::Granted { token, seq, .. } = self.event(owner).await {
                return (token, seq);
            }
        }
    }

    /// Whether an exclusive waiter is only woken at its turn, and its next attempt takes the lock.
    /// Until then, its entry lasts as a waiter's does.
    pub fn claims_its_turn(&self) -> bool {
        ["etcd", "zookeeper"].contains(&self.backend.capabilities().name)
    }

    /// Waits until the exclusive waiter `request` is notified of its turn, and returns its fencing
    /// token without another attempt. An event that grants the lock must repeat the number `seq`,
    /// unless the store doubts it.
    pub async fn notified_of_turn(&mut self, request: &Request, seq: u32) -> FencingToken {
        if self.claims_its_turn() {
            let owner = request.owner.clone();
            assert_eq!(self.event(&owner).await, Event::Again { owner });
            let holder = self.status(request.name.as_str()).await.holders.remove(0);
            assert_eq!(holder.value, request.owner.as_str());
            return holder.token.expect("a holder has a token");
        }
        let (token, repeated) = self.granted_by_event(&request.owner).await;
        assert!([seq, DOUBTED].contains(&repeated), "{repeated} for {seq}");
        token
    }

    /// Whether those that wait are in a queue of the store's, where others see them. Where an owner
    /// asks once, none waits under its name.
    pub fn keeps_queue(&self) -> bool {
        !self.backend.capabilities().fresh_owners
    }

    /// Asks again, as a waiter does, until granted; `within` bounds it. Where an owner asks once,
    /// the lease is that of another owner.
    pub async fn granted_within(&self, request: &Request, within: Duration) -> Lease {
        let begun = Instant::now();
        let mut request = request.clone();
        loop {
            let pause = match self.ask(&request).await {
                Attempt::Granted(_) => return self.granted(&request).await,
                Attempt::Queued(queued) => queued.change_in,
                Attempt::Busy(held) => held.change_in,
                Attempt::Undecided(pause) => pause,
                other => panic!("{other:?}"),
            };
            assert!(begun.elapsed() < within, "not granted within {within:?}");
            if !self.keeps_queue() {
                request.owner = self.owner();
            }
            let pause = pause.clamp(Duration::from_millis(2), Duration::from_millis(100));
            tokio::time::sleep(pause).await;
            if let Some(wait) = &mut request.wait {
                wait.seq += 1;
            }
        }
    }
}

/// Polls `future` up to `times` times, giving other tasks and the network a moment in between, and
/// drops it then; `None` if it was not done.
pub async fn poll_times<F: Future>(future: F, times: u32) -> Option<F::Output> {
    let mut future = Box::pin(future);
    for _ in 0..times {
        let polled = std::future::poll_fn(|context| Poll::Ready(future.as_mut().poll(context)));
        if let Poll::Ready(done) = polled.await {
            return Some(done);
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    None
}
