//! The memory store with a latency and a capacity. All clients share one FIFO queue, and a request
//! is performed even if its caller has abandoned it.

use std::{
    collections::HashSet,
    future::pending,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{MILLISECOND, SECOND};
use crate::{
    backend::{
        Attachment, Attempt, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor,
        EVENT_BUFFER, Failure, Name, Owner, Released, Renewal, Renewed, Replies, Request, ScanStep,
        Status, memory::Memory,
    },
    clock::Clock,
    random::Random,
};

/// Requests for names with this prefix are never answered.
pub(super) const DEAD: &str = "dead";

/// Requests for names with this prefix take longer than any timeout, as when their row is locked.
pub(super) const SLOW: &str = "slow";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Requests queue up, and are performed afterwards.
    Stall,
    /// Requests are lost.
    Silence,
    /// Requests fail at once.
    Refusal,
}

pub(super) const OUTAGES: [Outage; 3] = [Outage::Stall, Outage::Silence, Outage::Refusal];

#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) clock: Clock,
    memory: Memory,
    random: Random,
    server: Timeline,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) latency: Duration,
    /// Each reply takes up to this much longer.
    pub(super) jitter: Duration,
    /// An acquire takes up to so many requests in a row, so that acquires overtake each other.
    pub(super) round_trips: u64,
    /// Renewals and reads bypass the queue, as on a connection of their own.
    pub(super) has_priority_lane: bool,
    /// How many releases the clients have tried to send.
    pub(super) releases: usize,
    /// A withdrawal costs as much as so many other requests. On Redis, it takes the larger script.
    pub(super) withdrawal_cost: u32,
    /// The owners that were granted a lock at once, and have yet to release it.
    granted: HashSet<Owner>,
    cost: Duration,
    busy_until: Instant,
    outage: Option<(Outage, Instant)>,
}

impl State {
    /// How long an acquire takes at most if nothing is queued.
    pub(super) fn slowest_acquire(&self) -> Duration {
        (self.latency + self.jitter) * self.round_trips as u32
    }
}

/// Runs steps in their order, each no sooner than its instant.
type Timeline = mpsc::UnboundedSender<(Instant, BoxFuture<'static, ()>)>;

fn timeline(clock: Clock) -> Timeline {
    let (timeline, mut steps): (Timeline, _) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some((at, step)) = steps.recv().await {
            clock.sleep_until(at).await;
            step.await;
        }
    });
    timeline
}

impl Store {
    pub(super) fn new(seed: u64) -> Self {
        let clock = Clock::virtual_time();
        Self {
            memory: Memory::with_clock(clock.clone()),
            random: Random::seeded(seed * 100),
            server: timeline(clock.clone()),
            state: Arc::new(Mutex::new(State {
                latency: 2 * MILLISECOND,
                jitter: Duration::ZERO,
                round_trips: 1,
                has_priority_lane: false,
                releases: 0,
                withdrawal_cost: 1,
                granted: HashSet::new(),
                cost: Duration::ZERO,
                busy_until: clock.now(),
                outage: None,
            })),
            clock,
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// A grant takes two requests: its acquire and its release.
    pub(super) fn set_capacity(&self, grants_per_second: u32) {
        self.state().cost = SECOND / grants_per_second / 2;
    }

    pub(super) fn fail(&self, outage: Outage, span: Duration) {
        self.state().outage = Some((outage, self.clock.now().after(span)));
    }

    async fn light_request<T: Send + 'static>(
        &self,
        name: &Name,
        perform: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        if self.state().has_priority_lane {
            return Ok(perform.await);
        }
        self.request(name, 1, perform).await
    }

    async fn request<T: Send + 'static>(
        &self,
        name: &Name,
        cost: u32,
        perform: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        if name.as_str().starts_with(SLOW) {
            sleep(8 * SECOND).await;
        }
        let now = self.clock.now();
        let outage = self.state().outage.filter(|(_, end)| now < *end);
        let start = match outage {
            _ if name.as_str().starts_with(DEAD) => pending().await,
            Some((Outage::Silence, _)) => pending().await,
            Some((Outage::Refusal, _)) => return Err(Failure::unavailable("connection refused")),
            Some((Outage::Stall, end)) => end,
            None => now,
        };
        let (sender, reply) = oneshot::channel();
        let way_back = {
            let mut state = self.state();
            let arrival = start.after(state.latency / 2);
            state.busy_until = state.busy_until.max(arrival).after(state.cost * cost);
            let step = Box::pin(async { drop(sender.send(perform.await)) });
            let _ = self.server.send((state.busy_until, step));
            state.latency / 2 + state.jitter.mul_f64(fraction(&self.random))
        };
        let reply = reply.await.map_err(|_| Failure::no_answer("stopped"));
        sleep(way_back).await;
        reply
    }
}

/// A random number in (0, 1].
pub(super) fn fraction(random: &Random) -> f64 {
    (random.dice() % 1_000_000 + 1) as f64 / 1e6
}

impl Backend for Store {
    fn capabilities(&self) -> Capabilities {
        self.memory.capabilities()
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        let mut sent = self.memory.attach(client).events;
        let (sender, events) = mpsc::channel(EVENT_BUFFER);
        let store = self.clone();
        tokio::spawn(async move {
            let network = timeline(store.clock.clone());
            while let Some(event) = sent.recv().await {
                let arrival = store.clock.now().after(store.state().latency / 2);
                let sender = sender.clone();
                let step = Box::pin(async move { drop(sender.try_send(event)) });
                let _ = network.send((arrival, step));
            }
        });
        Attachment::new(events).with_clock(self.clock.clone())
    }

    fn acquire<'a>(
        &'a self,
        _: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            let round_trips = self.state().round_trips;
            if round_trips > 1 {
                for _ in 0..self.random.dice() % round_trips {
                    self.request(&request.name, 1, async {}).await?;
                }
            }
            let memory = self.memory.clone();
            let owned = request.clone();
            let perform = async move { memory.acquire(CallContext::NORMAL, &owned).await };
            let attempt = self.request(&request.name, 1, perform).await??;
            if let Attempt::Granted(_) = attempt {
                self.state().granted.insert(request.owner.clone());
            }
            Ok(attempt)
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        _: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            let memory = self.memory.clone();
            let owned = renewals.to_vec();
            let perform = async move { memory.renew(CallContext::NORMAL, &owned).await.answers };
            let reply = self.light_request(&renewals[0].name, perform).await;
            reply
                .unwrap_or_else(|failure| vec![Err(failure); renewals.len()])
                .into()
        })
    }

    fn release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move {
            let cost = {
                let mut state = self.state();
                state.releases += 1;
                let was_granted = state.granted.remove(owner);
                if was_granted {
                    1
                } else {
                    state.withdrawal_cost
                }
            };
            let memory = self.memory.clone();
            let owned_name = name.clone();
            let owner = owner.clone();
            let perform = async move {
                memory
                    .release(CallContext::NORMAL, &owned_name, &owner, min_hold)
                    .await
            };
            self.request(name, cost, perform).await?
        })
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.memory.detach(cx, renewal)
    }

    fn inspect<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move {
            let memory = self.memory.clone();
            let owned = name.clone();
            let perform = async move { memory.inspect(CallContext::NORMAL, &owned).await };
            self.light_request(name, perform).await?
        })
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        self.memory.scan(cx, prefix, cursor)
    }

    fn force_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        self.memory.force_release(cx, name, observed)
    }

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        self.memory.ping(cx)
    }
}
