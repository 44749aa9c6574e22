//! A leader's value has a key of its own, which must last as long as the lease.

use std::time::Duration;

use leasehold::Renew;
use leasehold_testkit::servers::RedisServer;

use crate::common::connect;

const TTL: Duration = Duration::from_secs(100);

#[tokio::test]
async fn every_call_that_renews_a_lease_renews_its_value() {
    let server = RedisServer::start();
    let (sender, worker) = (connect(&server.url()).await, connect(&server.url()).await);
    let election = sender.election("a").with_ttl(TTL).with_renew(Renew::Never);
    let lead = election.campaign("one").await.unwrap();
    let key = server.cli(&["KEYS", "*~note:a"]);
    // Each check shortens the key's life again, as the passing of time would.
    let assert_lasts = |ttl: Duration, call: &str| {
        let left: u64 = server.cli(&["TTL", &key]).parse().unwrap();
        assert!(left > (ttl - TTL / 2).as_secs(), "{left} s after {call}");
        server.cli(&["EXPIRE", &key, "40"]);
    };
    assert_lasts(TTL, "campaign");
    let lease = lead.guard().hand_over().await.unwrap();
    assert_lasts(TTL, "hand_over");
    sender.renew(&lease, TTL).await.unwrap();
    assert_lasts(TTL, "renew");
    let guard = worker.adopt_with(lease, Renew::Never).await.unwrap();
    assert_lasts(TTL, "adopt");
    guard.extend(TTL * 2).await.unwrap();
    assert_lasts(TTL * 2, "an adopter's extend");
    let reader = guard.downgrade().await.unwrap();
    assert_lasts(TTL * 2, "downgrade");
    reader.release().await.unwrap();
    assert_eq!(server.cli(&["EXISTS", &key]), "0");

    let lead = election.campaign("one").await.unwrap();
    lead.guard().extend(TTL * 3).await.unwrap();
    assert_lasts(TTL * 3, "extend");
    lead.proclaim("two").await.unwrap();
    assert_lasts(TTL * 3, "proclaim");
}
