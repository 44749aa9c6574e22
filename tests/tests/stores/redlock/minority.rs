//! Fewer than half of the nodes are dead, hung, cut off or slow.

use std::{sync::mpsc, time::Duration};

use leasehold::{
    Client, ErrorKind, Renew,
    backend::{Attempt, Backend, CallContext, ClientId, Owner},
    random::Random,
};
use leasehold_core::Label;
use leasehold_testkit::{
    UnlessBusy,
    conformance::peer::{LONG, request},
    proxy::Proxy,
    servers::Data,
};

use super::{Nodes, size, until};
use crate::common::{connect_here, connect_with_defaults};

const TTL: Duration = Duration::from_secs(10);

/// Takes and gives up a lock a few times, from two clients in turn, and sees that they exclude
/// each other and that fencing tokens rise. It must not take the life of a lease.
async fn works(clients: &[Client; 2], name: &str, last: &mut u64) {
    let ttl = Duration::from_secs(60);
    for round in 0..6 {
        let (one, two) = (&clients[round % 2], &clients[(round + 1) % 2]);
        let lock = one.lock(name).with_ttl(ttl);
        let guard = lock.with_wait(ttl / 2).acquire().await.unwrap();
        assert!(guard.fencing_token().get() > *last, "fencing tokens rise");
        *last = guard.fencing_token().get();
        assert!(two.lock(name).try_acquire().await.was_busy());
        guard.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b16_b20_dead_and_hung_minorities_cost_nothing() {
    for (count, broken) in [(3, 1), (5, 2)] {
        let mut nodes = Nodes::start(count);
        let clients = [nodes.client().await, nodes.client().await];
        let mut last = 0;
        works(&clients, "a", &mut last).await;
        for at in 0..broken {
            nodes.server(at).pause();
        }
        works(&clients, "a", &mut last).await;
        for at in 0..broken {
            nodes.server(at).resume();
            nodes.server(at).kill();
        }
        works(&clients, "a", &mut last).await;
        for at in 0..broken {
            nodes.server(at).start_again(Data::Kept);
        }
        works(&clients, "a", &mut last).await;
        // Now the others: the ones that were unavailable have no vote yet, so a majority is just there.
        for at in 0..broken {
            nodes.server(at).kill();
            nodes.server(at).start_again(Data::Lost);
        }
        works(&clients, "a", &mut last).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_or_slow_costs_nothing() {
    let nodes = Nodes::start(3);
    let proxy = Proxy::start(nodes.0.0[0].address()).await;
    let others = &nodes.addresses()[1..];
    let url = format!("redlock://{},{}", proxy.address(), others.join(","));
    let clients = [
        connect_with_defaults(&url).await,
        connect_with_defaults(&url).await,
    ];
    let mut last = 0;
    for fault in [Proxy::black_hole, Proxy::refuse, Proxy::swallow_replies] {
        fault(&proxy);
        works(&clients, "cut off", &mut last).await;
        proxy.recover();
        works(&clients, "cut off", &mut last).await;
    }
    proxy.delay(Duration::from_millis(500));
    works(&clients, "cut off", &mut last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_hung_node_was_given_late_is_taken_back() {
    let mut nodes = Nodes::start(3);
    let client = nodes.client().await;
    nodes.server(2).pause();
    let guard = client.lock("late").with_ttl(TTL).acquire().await.unwrap();
    nodes.server(2).resume();
    let owner = guard.owner().as_str().to_owned();
    nodes.all_have("late", &owner).await;
    nodes.server(2).pause();
    guard.release().await.unwrap();
    nodes.server(2).resume();
    nodes.none_has("late").await;
}

/// A node that votes when the lock is acquired gives a later fencing token of its own, and one that
/// gives up late has a lease that is over: neither is what the nodes say together.
///
/// It runs on one thread, where every vote is sent before a majority can cancel the rest.
#[tokio::test]
async fn what_one_late_node_has_is_not_what_is_seen() {
    let mut nodes = Nodes::start(3);
    let (client, operator) = (connect_here(&nodes.0.url()).await, nodes.client().await);
    // The client skips a node that it has not connected to, or that owes it a reply. So these locks
    // are neither renewed nor released.
    let mut early = Vec::new();
    until("every node votes", async || {
        let name = early.len().to_string();
        let lock = client.lock(&name).with_ttl(Duration::from_secs(60));
        early.push(lock.with_renew(Renew::Never).acquire().await.unwrap());
        nodes.values(&name).iter().all(|it| it != "(nil)")
    })
    .await;
    nodes.server(2).pause();
    let lock = client.lock("late").with_ttl(Duration::from_secs(60));
    let guard = lock.with_renew(Renew::Never).acquire().await.unwrap();
    // Tokens follow the clock by the second.
    tokio::time::sleep(Duration::from_millis(2_100)).await;
    nodes.server(2).resume();
    let owner = guard.owner().as_str().to_owned();
    until("the late node has it, under a greater token", async || {
        let late = nodes.values("late").pop().unwrap_or_default();
        let token = late.strip_prefix(&owner).map(str::parse::<u64>);
        token.is_some_and(|token| token.unwrap() > guard.fencing_token().get())
    })
    .await;
    let holder = operator.inspect("late").await.unwrap().holders.remove(0);
    assert_eq!(holder.token, Some(guard.fencing_token()));
    let rest = format!("{owner}{}", guard.fencing_token());
    guard.release().await.unwrap();

    // Of the lease that is over one node has a rest, which the operator still names.
    nodes.none_has("late").await;
    nodes
        .server(2)
        .cli(&["SET", "lock:late", &rest, "PX", "60000"]);
    assert!(!operator.force_release("late", &owner).await.unwrap());
    assert_eq!(nodes.values("late"), ["(nil)"; 3]);
}

/// The nearest node tells the holder, whose release then reaches the others before the operator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_force_release_counts_although_the_holder_clears_the_distant_nodes() {
    let nodes = Nodes::start(3);
    let (proxies, url) = nodes.behind_proxies().await;
    let (client, operator) = (nodes.client().await, connect_with_defaults(&url).await);
    let guard = client.lock("forced").acquire().await.unwrap();
    let owner = guard.owner().as_str().to_owned();
    nodes.all_have("forced", &owner).await;
    for proxy in &proxies[1..] {
        proxy.delay(Duration::from_millis(200));
    }
    let holder = async move {
        guard.lost().await;
        drop(guard);
    };
    let (forced, ()) = tokio::join!(operator.force_release("forced", &owner), holder);
    assert!(forced.unwrap());
    nodes.none_has("forced").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b21_without_a_majority_each_node_s_cause_is_named_and_the_lock_is_lost() {
    let mut nodes = Nodes::start(3);
    let client = nodes.client().await;
    let guard = client.lock("lost").with_ttl(TTL).acquire().await.unwrap();
    nodes.server(0).kill();
    nodes.server(1).kill();
    let asked = client.lock("other").with_renew(Renew::Never);
    let refused = asked.try_acquire().await.unless_busy().unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unavailable);
    let message = refused.to_string();
    nodes.assert_all_named(&message);
    until("the guard knows", async || guard.check().is_err()).await;
    assert!(client.ping().await.is_err());
}

/// With the runtime's timers stopped, even the shortest wait for the node never ends.
#[tokio::test]
async fn b16_a_hung_node_makes_acquiring_no_slower() {
    let mut nodes = Nodes::start(3);
    let client = connect_here(&nodes.0.url()).await;
    let early = client.lock("early").acquire().await.unwrap();
    nodes.all_have("early", early.owner().as_str()).await;
    nodes.server(1).pause();
    // A blocking task keeps tokio from advancing its paused clock.
    let (_running, ended) = mpsc::channel::<()>();
    let timeout = tokio::task::spawn_blocking(move || ended.recv_timeout(TTL * 3));
    tokio::time::pause();
    let acquire = async {
        for name in 0..size(100, 2_000) {
            drop(client.lock(name.to_string()).acquire().await.unwrap());
        }
    };
    tokio::select! { biased;
        _ = timeout => panic!("an acquire waits for a timer"),
        () = acquire => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn inspect_waits_for_a_slow_node_and_the_renewal_of_a_lease_does_not() {
    let nodes = Nodes::start(3);
    let (proxies, url) = nodes.behind_proxies().await;
    // A busy machine can spoil a try, but none succeeds if the renewal waits for a second.
    until("the lease is renewed in its last second", async || {
        proxies[0].recover();
        let client = connect_with_defaults(&url).await;
        let lock = client.lock("x").with_ttl(Duration::from_secs(3));
        let lease = lock.acquire().await.unwrap().into_lease().await.unwrap();
        proxies[0].black_hole();
        tokio::time::sleep(Duration::from_millis(2100)).await;
        client.renew(&lease, TTL).await.is_ok()
    })
    .await;
    proxies[0].recover();
    let client = connect_with_defaults(&url).await;
    proxies[0].delay(Duration::from_millis(200));
    until("the slow node is shown", async || {
        let status = client.inspect("x").await.unwrap();
        status
            .nodes
            .iter()
            .filter(|it| it.holders.is_some())
            .count()
            == 3
    })
    .await;
}

/// A new client meets this too, because it asks as soon as it is connected to any majority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attempt_that_misses_a_node_of_the_holders_majority_is_undecided() {
    let mut nodes = Nodes::start(3);
    for at in [0, 1] {
        nodes
            .server(at)
            .cli(&["SET", "lock:held", "a holder", "PX", "600000"]);
    }
    nodes.server(0).pause();
    let store = nodes.store(LONG).await;
    let ask = async || {
        let random = Random::system().wide();
        let owner = Owner::new(random, &ClientId::new(1), "host", 1, &Label::default());
        store
            .acquire(CallContext::NORMAL, &request("held", &owner))
            .await
            .unwrap()
    };
    let answer = ask().await;
    std::assert_matches!(answer, Attempt::Undecided(_));
    nodes.server(0).resume();
    until("the holder is known", async || match ask().await {
        Attempt::Busy(_) => true,
        Attempt::Undecided(_) => false,
        other => panic!("{other:?}"),
    })
    .await;
}

/// Behind a wrapper, the backend runs on its caller's runtime. A node whose reply got lost with that
/// runtime's timers would be skipped for ever.
#[test]
fn a_late_reply_outlives_the_runtime_of_its_caller() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let mut nodes = Nodes::start(3);
    let store = runtime().block_on(async {
        let store = nodes.store(LONG).await;
        store.diagnose(CallContext::NORMAL).await.unwrap();
        nodes.server(2).pause();
        let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
        store
            .release(
                CallContext::NORMAL,
                &request("first", &owner).name,
                &owner,
                None,
            )
            .await
            .unwrap();
        store
    });
    // The runtime's shutdown has fired its timers, and the background thread gets time to see that.
    std::thread::sleep(Duration::from_millis(600));
    nodes.server(2).resume();
    runtime().block_on(async {
        let client = Client::new(store).unwrap();
        let guard = client.lock("second").acquire().await.unwrap();
        nodes.all_have("second", guard.owner().as_str()).await;
    });
}
