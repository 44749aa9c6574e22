//! What hangs on another session is not ours, whoever's name it bears.

use std::time::Duration;

use leasehold::backend::{
    Attempt, Backend, CallContext, ClientHandle, ClientId, Event, Mode, Name, Owner, Request, Ttl,
    Wait,
    zookeeper::{Config, ZooKeeper},
};
use leasehold_core::Label;
use leasehold_testkit::{proxy::Proxy, servers::ZooKeeperEnsemble};
use leasehold_tests::cluster::{Cluster, LONG};
use tokio::time::{Instant, sleep, timeout};
use zookeeper_client::{Acls, Client, CreateMode};

use crate::common::retry;

/// The answer to an attempt is lost. Its node is found by its owner's name; one that an earlier
/// session left, which the servers are about to end, is in front of it and does not count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b24_the_node_of_a_dead_session_is_not_taken_for_the_living_one_s() {
    let ensemble = ZooKeeperEnsemble::start(1);
    let way = Proxy::start(ensemble.address(0)).await;
    let config = Config::from_url(&format!("zookeeper://{}", way.address())).unwrap();
    let store = retry("connect", || ZooKeeper::connect(config.clone())).await;
    let owner = Owner::new(7, &ClientId::new(1), "h", 1, &Label::default());
    let name = Name::new("a").unwrap();
    let mut request = Request::new(name, owner.clone(), Mode::Exclusive, Ttl::DEFAULT);
    request.wait = Some(Wait::new(1, None, LONG));

    let dead = Client::connect(&ensemble.connect_string()).await.unwrap();
    let all = Acls::anyone_all();
    let folder = CreateMode::Persistent.with_acls(all);
    dead.mkdir("/locks/a", &folder).await.unwrap();
    let unique = owner.as_str().split(';').next().unwrap();
    let node = format!("/locks/a/_c_{unique}-lock-");
    let entry = CreateMode::EphemeralSequential.with_acls(all);
    dead.create(&node, b"", &entry).await.unwrap();

    way.swallow_replies();
    let lost = timeout(
        Duration::from_secs(1),
        store.acquire(CallContext::NORMAL, &request),
    )
    .await;
    assert!(lost.is_err(), "{lost:?}");
    way.recover();
    way.cut();
    let begun = Instant::now();
    let attempt = loop {
        match store.acquire(CallContext::NORMAL, &request).await {
            Ok(attempt) => break attempt,
            Err(failure) => assert!(begun.elapsed() < LONG, "{failure:?}"),
        }
        sleep(Duration::from_millis(50)).await;
    };
    std::assert_matches!(attempt, Attempt::Queued(_));
    assert_eq!(dead.list_children("/locks/a").await.unwrap().len(), 2);
    drop(dead);
    while !matches!(
        store.acquire(CallContext::NORMAL, &request).await,
        Ok(Attempt::Granted(_))
    ) {
        assert!(begun.elapsed() < LONG, "its turn does not come");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Another may have the lock by then, so its holder is not to find out by the next renewal alone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b22_the_end_of_a_session_is_told() {
    let ensemble = ZooKeeperEnsemble::start(1);
    let way = Proxy::start(ensemble.address(0)).await;
    let url = ensemble.url_of(&[way.address()], ZooKeeperEnsemble::TTL);
    let config = Config::from_url(&url).unwrap();
    let store = retry("connect", || ZooKeeper::connect(config.clone())).await;
    let client = ClientId::new(1);
    let mut events = store.attach(ClientHandle::new(client.clone())).events;
    let owner = Owner::new(7, &client, "h", 1, &Label::default());
    let name = Name::new("a").unwrap();
    let request = Request::new(name, owner, Mode::Exclusive, Ttl::DEFAULT);
    let attempt = store.acquire(CallContext::NORMAL, &request).await.unwrap();
    std::assert_matches!(attempt, Attempt::Granted(_));

    way.black_hole();
    while ensemble.entries("a") > 0 {
        sleep(Duration::from_millis(50)).await;
    }
    way.recover();
    way.cut();
    let told = async { while events.recv().await.unwrap() != Event::SessionLost {} };
    timeout(LONG, told).await.expect("it is told");
}
