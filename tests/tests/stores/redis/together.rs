//! Many tasks of one client, each with a free lock of its own: their calls are gathered.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Waker},
    time::Duration,
};

use leasehold::{
    backend::{
        Attempt, Backend, CallContext, Failure, Released, Request,
        redis::{Config, Keys, Prefix},
    },
    clock::Clock,
};
use leasehold_testkit::servers::RedisServer;

use super::{
    cost::calls,
    peer::{Peer, name, until},
};
use crate::common::retry;

/// More than go one by one, and fewer than fill a command.
const MANY: usize = 40;

/// A virtual clock keeps the store on the test's only thread, so nothing is sent before an await.
async fn start() -> (RedisServer, Peer) {
    let server = RedisServer::start();
    let config = Config::from_url(&server.url()).unwrap();
    let config = config.with_clock(Clock::virtual_time());
    let peer = retry("connect", || Peer::connect(config.clone())).await;
    (server, peer)
}

fn requests(peer: &Peer) -> Vec<Request> {
    let request = |number| peer.request(&format!("lock-{number}"));
    (0..MANY).map(request).collect()
}

/// All are begun before the first is waited for.
async fn at_once<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let begun: Vec<_> = futures.map(begin).collect();
    let mut answers = Vec::new();
    for future in begun {
        answers.push(future.await);
    }
    answers
}

fn begin<F: Future>(future: F) -> Pin<Box<F>> {
    let mut future = Box::pin(future);
    let mut context = Context::from_waker(Waker::noop());
    assert!(future.as_mut().poll(&mut context).is_pending());
    future
}

async fn ask(peer: &Peer, requests: &[Request]) -> Vec<Result<Attempt, Failure>> {
    at_once(requests.iter().map(|it| peer.try_ask(it))).await
}

async fn release(peer: &Peer, requests: &[Request]) -> Vec<Result<Released, Failure>> {
    at_once(requests.iter().map(|it| peer.release(it))).await
}

fn locks(server: &RedisServer) -> usize {
    server
        .cli(&["KEYS", "lock:lock-*"])
        .lines()
        .filter(|it| !it.is_empty())
        .count()
}

#[tokio::test]
async fn many_are_taken_and_given_up_with_few_commands() {
    let (server, peer) = start().await;
    let requests = requests(&peer);
    let before = calls(&server);
    for answer in ask(&peer, &requests).await {
        std::assert_matches!(answer, Ok(Attempt::Granted(_)));
    }
    assert_eq!(locks(&server), MANY);
    for answer in release(&peer, &requests).await {
        assert_eq!(answer.unwrap(), Released::Released);
    }
    assert_eq!(locks(&server), 0);
    let commands = calls(&server) - before;
    assert!(commands < MANY as u64 / 2, "{commands} commands");
}

#[tokio::test]
async fn what_is_wrong_with_one_lock_is_no_trouble_for_the_others() {
    let (server, peer) = start().await;
    let requests = requests(&peer);
    let odd = Keys::new(&Prefix::default(), &name("lock-20"));
    server.cli(&["HSET", odd.fence(), "no", "number"]);
    for (answer, request) in ask(&peer, &requests).await.iter().zip(&requests) {
        let is_granted = matches!(answer, Ok(Attempt::Granted(_)));
        assert_eq!(is_granted, request.name != name("lock-20"), "{answer:?}");
    }
    assert_eq!(locks(&server), MANY - 1);
}

#[tokio::test]
async fn who_may_not_have_one_lock_gets_the_others() {
    let (server, peer) = start().await;
    let requests = requests(&peer);
    let rights = ["resetkeys", "~lock:{*", "~lock:lock-1*"];
    server.cli(&[&["ACL", "SETUSER", "default"], &rights[..]].concat());
    for (answer, request) in ask(&peer, &requests).await.iter().zip(&requests) {
        let is_granted = matches!(answer, Ok(Attempt::Granted(_)));
        let is_allowed = request.name.as_str().starts_with("lock-1");
        assert_eq!(is_granted, is_allowed, "{answer:?}");
    }
}

/// Otherwise a lock is taken after it was given back, and nobody knows of it.
#[tokio::test]
async fn who_leaves_before_the_answer_can_give_back_what_it_may_have() {
    /// With it a release asks for all at once, and nothing it waits for comes before.
    const MIN_HOLD: Option<Duration> = Some(Duration::from_millis(1));
    let (server, peer) = start().await;
    // A release whose script the server lacks would be sent again, behind the batch.
    let first = peer.request("warm-up");
    peer.try_ask(&first).await.unwrap();
    let released = peer
        .redis
        .release(CallContext::NORMAL, &first.name, &first.owner, MIN_HOLD);
    released.await.unwrap();
    let requests = requests(&peer);
    let begun: Vec<_> = requests.iter().map(|it| begin(peer.try_ask(it))).collect();
    drop(begun);
    let releases = requests.iter().map(|it| {
        peer.redis
            .release(CallContext::NORMAL, &it.name, &it.owner, MIN_HOLD)
    });
    for answer in at_once(releases).await {
        answer.unwrap();
    }
    until(async || locks(&server), |held| *held == 0).await;
}
