//! How many commands things cost.

use std::time::Duration;

use leasehold::backend::{
    Attempt, Backend, CallContext, Failure, Mode, Released, Renewal, Renewed, Request, Ttl,
    redis::{Keys, Prefix},
};
use leasehold_testkit::servers::RedisServer;

use super::peer::{Peer, renewal, until};

/// How often scripts were called by clients.
pub(crate) fn calls(server: &RedisServer) -> u64 {
    calls_of(server, &["evalsha", "eval"])
}

/// How often any of `commands` was called, by clients or by scripts.
pub(super) fn calls_of(server: &RedisServer, commands: &[&str]) -> u64 {
    let info = server.cli(&["INFO", "commandstats"]);
    let count = |line: &str| {
        let (command, numbers) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        let known = commands.contains(&command);
        known.then(|| numbers.split_once(',')?.0.parse::<u64>().ok())?
    };
    info.lines().filter_map(count).sum()
}

/// How much `count` rises during one attempt that renews all leases.
async fn renewal_cost(
    peer: &Peer,
    renewals: &[Renewal],
    count: impl Fn() -> u64 + Send + Sync,
) -> u64 {
    // A batch times out after 1.5 s, which a busy machine can exceed. Retry as the driver does.
    let (before, answers) = until(
        async || {
            (
                count(),
                peer.redis
                    .renew(CallContext::NORMAL, renewals)
                    .await
                    .answers,
            )
        },
        |(_, answers)| {
            !answers
                .iter()
                .any(|it| it.as_ref().is_err_and(Failure::is_transient))
        },
    )
    .await;
    assert_eq!(answers.len(), renewals.len());
    for answer in answers {
        std::assert_matches!(answer, Ok(Renewed::Renewed(_)));
    }
    count() - before
}

#[tokio::test]
async fn a_free_lock_costs_two_commands() {
    const TURNS: u64 = 100;
    let (server, first) = Peer::start().await;
    // Only a server's first client notes its epoch.
    first.take("earlier").await;
    let peer = Peer::join(&server.url()).await;
    let before = calls(&server);
    for _ in 0..TURNS {
        let lease = peer.take("a").await;
        assert_eq!(peer.release(&lease.0).await.unwrap(), Released::Released);
    }
    assert_eq!(calls(&server) - before, 2 * TURNS);
}

/// Once it is known that others want the lock, nothing is tried that holds for a free one only.
#[tokio::test]
async fn a_hand_off_costs_two_commands() {
    const TURNS: u64 = 20;
    let (server, mut next) = Peer::start().await;
    let mut holder = Peer::join(&server.url()).await;
    let (mut held, _) = holder.take("a").await;
    let mut before = 0;
    for turn in 0..2 + TURNS {
        // Each has met the other by then.
        if turn == 2 {
            before = calls(&server);
        }
        let (waiting, _) = next.queue("a").await;
        assert_eq!(holder.release(&held).await.unwrap(), Released::Released);
        next.next_grant().await;
        (held, next, holder) = (waiting, holder, next);
    }
    assert_eq!(calls(&server) - before, 2 * TURNS);
}

/// Many look while they wait.
#[tokio::test]
async fn of_a_long_queue_the_first_hundred_are_listed_and_the_others_counted() {
    let (_server, peer) = Peer::start().await;
    peer.take("a").await;
    let (first, _) = peer.queue("a").await;
    for _ in 0..149 {
        peer.queue("a").await;
    }
    let status = peer
        .redis
        .inspect(CallContext::NORMAL, &first.name)
        .await
        .unwrap();
    assert_eq!((status.waiters.len(), status.waiting()), (100, 150));
    assert_eq!(status.waiters[0].value, first.owner.as_str());
}

#[tokio::test]
async fn ten_thousand_leases_are_renewed_in_a_few_commands() {
    const LEASES: usize = 10_000;
    let (server, peer) = Peer::start().await;
    let request = |number: usize| {
        let mut request = peer.request(&number.to_string());
        if number % 2 == 1 {
            request.mode = Mode::Read;
        }
        request
    };
    let requests: Vec<Request> = (0..LEASES).map(request).collect();
    let mut renewals = Vec::new();
    for some in requests.chunks(250) {
        let grants = peer
            .redis
            .acquire_all(CallContext::NORMAL, some)
            .await
            .unwrap();
        let grants = grants.granted().unwrap();
        renewals.extend(some.iter().cloned().zip(grants).map(|it| renewal(&it)));
    }
    let calls = renewal_cost(&peer, &renewals, || calls(&server)).await;
    assert!(calls <= 200, "{calls} commands");
}

/// Under a minimum hold a member cannot be guessed, and must not be searched for one by one.
#[tokio::test]
async fn a_crowd_under_a_minimum_hold_is_renewed_in_one_search_per_command() {
    const HOLDERS: u32 = 600;
    let (server, peer) = Peer::start().await;
    let mut renewals = Vec::new();
    for _ in 0..HOLDERS {
        let mut request = peer.request("a");
        request.mode = Mode::permits(HOLDERS, 1).unwrap();
        request.min_hold = Some(Duration::from_secs(60));
        renewals.push(renewal(&peer.granted(request).await));
    }
    let searches = renewal_cost(&peer, &renewals, || calls_of(&server, &["zrange"])).await;
    assert!(searches <= 3, "{searches} searches");
}

#[tokio::test]
async fn a_semaphore_does_not_read_its_holders_once_they_have_one_permit_each() {
    let (server, peer) = Peer::start().await;
    let permits = |weight| Mode::permits(10, weight).unwrap();
    let (heavy, _) = peer.take_as("a", permits(2)).await;
    let mut last = peer.take_as("a", permits(1)).await;
    peer.release(&heavy).await.unwrap();
    peer.take_as("a", permits(1)).await;
    let before = calls_of(&server, &["zrange"]);
    for _ in 0..8 {
        last.0.ttl = Ttl::new(last.0.ttl.get() * 3 / 2).unwrap();
        peer.assert_renews(&last).await;
        let (brief, _) = peer.take_as("a", permits(1)).await;
        assert_eq!(peer.release(&brief).await.unwrap(), Released::Released);
        last = peer.take_as("a", permits(1)).await;
    }
    assert_eq!(calls_of(&server, &["zrange"]), before);
}

#[tokio::test]
async fn a_rate_limit_does_not_read_its_holders() {
    let (server, peer) = Peer::start().await;
    for _ in 0..8 {
        let mut request = peer.request("a");
        (request.mode, request.min_hold) =
            (Mode::permits(10, 1).unwrap(), Some(Duration::from_mins(1)));
        let (request, _) = peer.granted(request).await;
        let (name, owner) = (&request.name, &request.owner);
        let kept = (peer.redis).release(CallContext::NORMAL, name, owner, request.min_hold);
        assert_eq!(kept.await.unwrap(), Released::Kept);
    }
    assert_eq!(calls_of(&server, &["zrange"]), 0);
}

/// The test adds a permit to the sorted set, and leaves the mark alone.
#[tokio::test]
async fn the_permits_of_a_client_that_knows_no_mark_are_counted() {
    let (server, peer) = Peer::start().await;
    let permit = Mode::permits(5, 1).unwrap();
    let first = peer.take_as("a", permit).await;
    let keys = Keys::new(&Prefix::default(), &first.0.name);
    let (member, end) = (format!("{}3", peer.owner().as_str()), "9000000000000");
    server.cli(&["ZADD", keys.held(), end, &member]);
    server.cli(&["PEXPIREAT", keys.lock(), end]);
    server.cli(&["PEXPIREAT", keys.held(), end]);
    peer.assert_renews(&first).await;
    peer.take_as("a", permit).await;
    let mut sixth = peer.request("a");
    sixth.mode = permit;
    std::assert_matches!(peer.ask(&sixth).await, Attempt::Busy(_));
}
