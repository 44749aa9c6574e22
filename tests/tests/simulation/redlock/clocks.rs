//! Which steps of the nodes' clocks a lock and its tokens survive. The manual states these limits.

use std::time::Duration;

use leasehold::{Client, Drift, Guard, Renew, clock::Clock};
use leasehold_testkit::UnlessBusy;
use leasehold_tests::simulated::redlock::{Link, Quorum};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(30);

fn link() -> Link {
    Link::new(4, 1)
}

/// Steps the clocks of the first `nodes` nodes.
fn step_forward(quorum: &Quorum, nodes: usize, step: Duration) {
    (0..nodes).for_each(|node| quorum.skew(node, step, 0));
}

/// Tries the lock ten times a second, until it is granted or a TTL has passed.
async fn rival(client: &Client) -> Option<Guard> {
    for _ in 0..TTL.as_secs() * 10 {
        if let Ok(Some(guard)) = client.lock("a").try_acquire().await.unless_busy() {
            return Some(guard);
        }
        sleep(SECOND / 10).await;
    }
    None
}

/// A renewal comes within 11 s of the last, so the keys always have about 19 s left. The seeds put
/// the step at different times between the clients' checks of the clocks.
#[tokio::test(start_paused = true)]
async fn a_renewing_holder_survives_a_forward_step_of_18_seconds() {
    for (seed, nodes) in (0..6).zip([1, 2, 3].into_iter().cycle()) {
        let quorum = Quorum::new(seed, 3, TTL * 2);
        let (client, other) = (quorum.connect(link()).await, quorum.connect(link()).await);
        let guard = client.lock("a").with_ttl(TTL).acquire().await.unwrap();
        sleep(Duration::from_secs(seed * 2)).await;
        step_forward(&quorum, nodes, 18 * SECOND);
        let second = rival(&other).await;
        assert!(second.is_none() && guard.is_held(), "{seed}: {guard:?}");
        guard.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_expires_the_keys_of_a_renewing_holder_gives_two_holders() {
    let quorum = Quorum::new(0, 3, TTL * 2);
    let (client, other) = (quorum.connect(link()).await, quorum.connect(link()).await);
    let first = client.lock("a").with_ttl(TTL).acquire().await.unwrap();
    sleep(7 * SECOND).await;
    step_forward(&quorum, 3, 23 * SECOND);
    let second = rival(&other).await.unwrap();
    assert!(first.is_held() && second.fencing_token() > first.fencing_token());
}

#[tokio::test(start_paused = true)]
async fn an_allowance_for_a_step_protects_a_holder_that_does_not_renew() {
    let step = 3 * SECOND;
    let tolerant = Drift::DEFAULT.with_forward_step(step);
    for (drift, overlaps) in [(Drift::DEFAULT, true), (tolerant, false)] {
        let quorum = Quorum::new(0, 3, TTL * 2);
        let (builder, backend) = quorum.open(link(), Clock::virtual_time()).await;
        let client = builder.drift(drift).build(backend).unwrap();
        let other = quorum.connect(link()).await;
        let lock = client.lock("a").with_ttl(TTL).with_renew(Renew::Never);
        let first = lock.acquire().await.unwrap();
        sleep(5 * SECOND).await;
        step_forward(&quorum, 3, step);
        let _second = rival(&other).await.unwrap();
        assert_eq!(first.is_held(), overlaps, "{drift:?}");
    }
}

/// A node that has lost its counter continues from its clock, which must have passed every token.
#[tokio::test(start_paused = true)]
async fn tokens_fall_if_nodes_restart_before_their_corrected_clocks_have_caught_up() {
    let error = 300 * SECOND;
    for (pause, rises) in [(Duration::ZERO, false), (error, true)] {
        let quorum = Quorum::new(0, 3, SECOND);
        let client = quorum.connect(link()).await;
        let token = async || {
            let guard = client.lock("a").acquire().await.unwrap();
            let token = guard.fencing_token();
            guard.release().await.unwrap();
            token
        };
        step_forward(&quorum, 3, error);
        let ahead = token().await;
        (0..3).for_each(|node| quorum.set_clock_back(node, error));
        let corrected = token().await;
        assert!(corrected > ahead, "the counters do not follow the clocks");
        sleep(pause).await;
        for node in 0..3 {
            quorum.stop(node);
            quorum.flush_all(node);
            quorum.start(node);
            while !quorum.may_vote(node) {
                sleep(SECOND).await;
            }
        }
        assert_eq!(token().await > corrected, rises, "after {pause:?}");
    }
}
