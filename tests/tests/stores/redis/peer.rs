//! One client of a server, as the driver would use it.

use std::{fmt::Debug, net::SocketAddr, time::Duration};

use leasehold::{
    ErrorKind,
    backend::{
        Attempt, Backend, CallContext, ClientHandle, ClientId, Event, Events, Failure, Grant, Mode,
        Name, Owner, Queued, Released, Renewal, Renewed, Request, Ttl, Wait,
        redis::{Config, Dialed, Redis},
    },
    random::Random,
};
use leasehold_core::Label;
use leasehold_testkit::{platform::require_that, servers::RedisServer};

use crate::common::retry;

const IN_GRACE: &str = "the server is in its grace period";

/// Does not end within a test.
pub(crate) const LONG: Duration = Duration::from_secs(600);
/// Far more than anything takes that happens at all.
pub(crate) const SOON: Duration = Duration::from_secs(60);

pub(crate) fn is_redis_6(server: &RedisServer) -> bool {
    server.cli(&["INFO", "server"]).contains("redis_version:6.")
}

/// How many connections the server has accepted, including the one that asks.
pub(crate) fn connections_received(server: &RedisServer) -> u32 {
    let info = server.cli(&["INFO", "stats"]);
    let mut lines = info.lines();
    let count = lines.find_map(|line| line.strip_prefix("total_connections_received:"));
    count.unwrap().trim().parse().unwrap()
}

/// Skips the test on Redis 6.2.
pub(crate) fn require_redis_7(server: &RedisServer, purpose: &str) {
    require_that(!is_redis_6(server), &format!("Redis 7 or later, {purpose}"));
}

pub(crate) struct Peer {
    pub(crate) redis: Redis,
    client: ClientId,
    events: Events,
}

impl Peer {
    /// A new server, and its first client.
    pub(crate) async fn start() -> (RedisServer, Self) {
        let server = RedisServer::start();
        let peer = Self::join(&server.url()).await;
        (server, peer)
    }

    pub(crate) async fn join(url: &str) -> Self {
        retry(url, || Self::try_join(url)).await
    }

    pub(crate) async fn try_join(url: &str) -> Result<Self, Failure> {
        Self::connect(Config::from_url(url)?).await
    }

    pub(crate) async fn connect(config: Config) -> Result<Self, Failure> {
        let redis = Redis::connect(config).await?;
        let client = ClientId::new(Random::system().bits());
        let events = redis.attach(ClientHandle::new(client.clone())).events;
        Ok(Self {
            redis,
            client,
            events,
        })
    }

    pub(crate) fn owner(&self) -> Owner {
        let random = Random::system().wide();
        Owner::new(random, &self.client, "host", 1, &Label::default())
    }

    /// A try to hold `text` exclusively.
    pub(crate) fn request(&self, text: &str) -> Request {
        let ttl = Ttl::new(LONG).unwrap();
        Request::new(name(text), self.owner(), Mode::Exclusive, ttl)
    }

    /// A first attempt to wait for `text`.
    pub(crate) fn waiting(&self, text: &str) -> Request {
        let mut request = self.request(text);
        request.wait = Some(Wait::new(0, None, LONG));
        request
    }

    pub(crate) async fn ask(&self, request: &Request) -> Attempt {
        let is_in_grace = |it: &Failure| it.message() == IN_GRACE;
        let answer = until(
            async || self.try_ask(request).await,
            |it| !it.as_ref().is_err_and(is_in_grace),
        );
        answer.await.unwrap()
    }

    pub(crate) async fn try_ask(&self, request: &Request) -> Result<Attempt, Failure> {
        match self.redis.acquire(CallContext::NORMAL, request).await? {
            Attempt::InGrace { .. } => Err(Failure::unavailable(IN_GRACE)),
            attempt => Ok(attempt),
        }
    }

    pub(crate) async fn take(&self, text: &str) -> (Request, Grant) {
        self.granted(self.request(text)).await
    }

    pub(crate) async fn take_as(&self, text: &str, mode: Mode) -> (Request, Grant) {
        let mut request = self.request(text);
        request.mode = mode;
        self.granted(request).await
    }

    pub(crate) async fn granted(&self, request: Request) -> (Request, Grant) {
        match self.ask(&request).await {
            Attempt::Granted(grant) => (request, grant),
            other => panic!("{request:?} is not granted: {other:?}"),
        }
    }

    pub(crate) async fn queue(&self, text: &str) -> (Request, Queued) {
        let request = self.waiting(text);
        match self.ask(&request).await {
            Attempt::Queued(queued) => (request, queued),
            other => panic!("{text} is not queued: {other:?}"),
        }
    }

    pub(crate) async fn renew(&self, lease: &(Request, Grant)) -> Result<Renewed, Failure> {
        self.redis
            .renew(CallContext::NORMAL, &[renewal(lease)])
            .await
            .answers
            .pop()
            .unwrap()
    }

    pub(crate) async fn assert_renews(&self, lease: &(Request, Grant)) {
        let answer = self.renew(lease).await;
        std::assert_matches!(answer, Ok(Renewed::Renewed(_)));
    }

    pub(crate) async fn release(&self, request: &Request) -> Result<Released, Failure> {
        self.redis
            .release(CallContext::NORMAL, &request.name, &request.owner, None)
            .await
    }

    /// The next event, which must come.
    pub(crate) async fn event(&mut self) -> Event {
        let event = tokio::time::timeout(SOON, self.events.recv()).await;
        event.expect("an event").expect("the store is there")
    }

    pub(crate) async fn next_grant(&mut self) -> Event {
        self.event_like(|it| matches!(it, Event::Granted { .. }))
            .await
    }

    pub(crate) async fn reconnected(&mut self) {
        self.event_like(|it| *it == Event::Reconnected).await;
    }

    /// Passes over events until one is as wanted.
    pub(crate) async fn event_like(&mut self, wanted: impl Fn(&Event) -> bool) -> Event {
        loop {
            let event = self.event().await;
            if wanted(&event) {
                return event;
            }
        }
    }
}

pub(crate) fn renewal((request, grant): &(Request, Grant)) -> Renewal {
    let (name, owner) = (request.name.clone(), request.owner.clone());
    Renewal::new(name, owner, request.mode, grant.token, request.ttl)
}

#[track_caller]
pub(crate) fn assert_unavailable(answer: Result<impl Debug, Failure>) {
    assert_eq!(answer.unwrap_err().kind(), ErrorKind::Unavailable);
}

/// A plain connection, for a custom dialer.
pub(crate) fn dial(address: SocketAddr) -> Dialed {
    Box::pin(async move { Ok(Box::new(tokio::net::TcpStream::connect(address).await?) as _) })
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Asks again until the answer is as wanted.
#[allow(clippy::future_not_send)] // an AsyncFnMut cannot say that its futures are
pub(crate) async fn until<T>(mut ask: impl AsyncFnMut() -> T, wanted: impl Fn(&T) -> bool) -> T {
    let asking = async {
        loop {
            let answer = ask().await;
            if wanted(&answer) {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(SOON, asking)
        .await
        .expect("it comes to that")
}
