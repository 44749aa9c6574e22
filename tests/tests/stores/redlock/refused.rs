//! Lists of nodes that cannot hold locks together.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Client, ErrorKind,
    backend::{
        BoxFuture, Failure,
        node::{Node, NodeEvent, NodeRuntime, Session},
        redlock::{Redlock, Settings},
    },
};
use leasehold_testkit::{
    UnlessBusy,
    servers::{Data, RedisServer},
};
use leasehold_tests::topology;
use tokio::sync::mpsc;

use super::{EXCLUDED, Nodes, node, until};
use crate::common::{assert_error, cycle};

/// Of two nodes both have to be there, so no list without the wrong one is enough.
async fn refusal(good: &str, wrong: &str) -> Failure {
    let nodes = vec![node(good), node(wrong)];
    Redlock::connect(nodes, Settings::new()).await.unwrap_err()
}

#[tokio::test]
async fn one_server_under_two_names_is_refused_with_the_pair() {
    let server = RedisServer::start();
    let name = server.address().to_string();
    let other = format!("localhost:{}", server.address().port());
    let failure = refusal(&name, &other).await;
    assert_eq!(failure.kind(), ErrorKind::Invalid);
    let message = failure.message();
    for part in [&name, &other, "same server"] {
        assert!(message.contains(part), "{part} in {message}");
    }
}

#[tokio::test]
async fn replicas_and_those_that_have_them_are_refused_by_name() {
    let nodes = Nodes::start(3);
    let [good, primary, replica] = &nodes.addresses()[..] else {
        unreachable!()
    };
    let port = nodes.0.0[1].address().port().to_string();
    nodes.0.0[2].cli(&["REPLICAOF", "127.0.0.1", &port]);
    let failure = refusal(good, replica).await;
    assert_eq!(failure.kind(), ErrorKind::Invalid);
    assert!(failure.message().contains(replica) && failure.message().contains("replica"));
    until("the primary knows its replica", async || {
        let port = nodes.0.0[2].address().port().to_string();
        nodes.0.0[1].cli(&["ROLE"]).contains(&port)
    })
    .await;
    let failure = refusal(good, primary).await;
    assert_eq!(failure.kind(), ErrorKind::Invalid, "{failure}");
    assert!(failure.message().contains(primary), "{failure}");
}

#[tokio::test]
async fn a_member_of_a_cluster_is_refused_by_name() {
    let good = RedisServer::start();
    let member = RedisServer::start_with(&["--cluster-enabled", "yes"]);
    let address = member.address().to_string();
    let failure = refusal(&good.address().to_string(), &address).await;
    assert_eq!(failure.kind(), ErrorKind::Invalid);
    assert!(failure.message().contains(&address) && failure.message().contains("cluster"));
}

/// Whoever connects while the others are enough is not refused. So somebody has to be told.
#[tokio::test]
async fn a_node_that_can_never_vote_is_named_in_the_log() {
    let mut nodes = Nodes::start(2);
    let member = RedisServer::start_with(&["--cluster-enabled", "yes"]);
    let said = format!(
        "cannot join the quorum node=\"redis://{}/0\"",
        member.address()
    );
    nodes.0.0.push(member);
    let (logger, log) = crate::common::logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    until("the log names it", async || {
        if let Ok(client) = Client::connect(&nodes.0.url()).await {
            cycle(&client.lock("x")).await;
        }
        log().contains(&said)
    })
    .await;
}

#[tokio::test]
async fn a_ttl_above_max_ttl_is_refused_with_both() {
    let nodes = Nodes::start(3);
    let client = Client::new(nodes.store(Duration::from_secs(5)).await).unwrap();
    let lock = client.lock("long").with_ttl(Duration::from_secs(6));
    let error = lock.acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    let message = error.to_string();
    assert!(
        message.contains("6s") && message.contains("5s"),
        "{message}"
    );
    assert!(client.inspect("long").await.unwrap().is_free());
}

#[tokio::test]
async fn no_majority_names_each_node_s_cause() {
    let mut nodes = Nodes::start(3);
    nodes.server(1).kill();
    nodes.server(2).kill();
    let list = nodes.addresses();
    let settings = Settings::new().with_connect_timeout(Duration::from_secs(2));
    let connected = list.iter().map(|address| node(address)).collect();
    let failure = Redlock::connect(connected, settings).await.unwrap_err();
    assert_eq!(failure.kind(), ErrorKind::Unavailable);
    for address in &list[1..] {
        assert!(
            failure.message().contains(address),
            "{address} in {failure}"
        );
    }
}

#[tokio::test]
async fn a_node_that_just_started_has_no_vote_and_says_for_how_long() {
    let nodes = Nodes(topology::Redlock::unknown(3));
    let client = nodes.client().await;
    let error = client
        .lock("new")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, EXCLUDED);
}

#[tokio::test]
async fn a_first_start_is_declared_once_and_only_where_no_lock_was_given() {
    let mut nodes = Nodes::start(3);
    let declare = async || Client::builder().first_start(&nodes.0.url()).await;
    // Nothing has happened since.
    declare().await.unwrap();
    let guard = nodes.client().await.lock("first").acquire().await.unwrap();
    guard.release().await.unwrap();
    let refused = declare().await.unwrap_err();
    assert_error(&refused, ErrorKind::Invalid, "has granted locks before");
    // One that is empty is not enough, nor are two of which the third may know better.
    nodes.server(0).restart(Data::Lost);
    nodes.server(1).restart(Data::Lost);
    nodes.server(2).kill();
    let declare = async || Client::builder().first_start(&nodes.0.url()).await;
    let refused = declare().await.unwrap_err();
    let address = nodes.0.0[2].address().to_string();
    assert!(refused.to_string().contains(&address), "{refused}");
    let error = nodes
        .client()
        .await
        .lock("first")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert!(error.to_string().contains(EXCLUDED), "{error}");
}

/// Neither another `max_ttl` nor another list of nodes keeps anybody from voting, whoever came
/// first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_odd_client_shuts_nobody_out() {
    let nodes = Nodes::start(4);
    let list = nodes.addresses();
    let join = async |list: &[String], max_ttl| {
        let settings = Settings::new().with_max_ttl(Duration::from_secs(max_ttl));
        let nodes = list.iter().map(|address| node(address)).collect();
        Client::new(Redlock::connect(nodes, settings).await.unwrap()).unwrap()
    };
    let odd = join(&list[..3], 86_400).await;
    let other = join(&list[1..], 60).await;
    let usual = join(&list[..3], 60).await;
    for client in [odd, other, usual] {
        cycle(&client.lock("open")).await;
    }
}

#[tokio::test]
async fn the_hint_is_about_what_prevents_a_quorum() {
    let mut new = topology::Redlock::unknown(3);
    let client = Client::connect(&new.url()).await.unwrap();
    let refusal = async || {
        client
            .lock("a")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap_err()
    };
    // In the message, which is all that a waiter logs.
    until("first-start is named", async || {
        refusal().await.to_string().contains("first-start")
    })
    .await;
    let error = refusal().await;
    assert!(error.to_string().contains("first_start(url)"), "{error}");
    new.0[1].kill();
    new.0[2].kill();
    until("both are down", async || {
        refusal().await.to_string().matches("refused").count() == 2
    })
    .await;
    let error = refusal().await;
    assert!(error.hint().unwrap().contains("listen"), "{error:?}");
    assert!(!error.to_string().contains("clock"), "{error}");
}

#[tokio::test]
async fn a_panic_in_the_tasks_of_the_nodes_is_a_permanent_error() {
    #[derive(Debug)]
    struct Broken;

    impl Node for Broken {
        fn address(&self) -> String {
            "broken".into()
        }

        fn runtime(&self) -> NodeRuntime {
            NodeRuntime::default()
        }

        fn events(&self) -> mpsc::Receiver<NodeEvent> {
            mpsc::channel(1).1
        }

        fn session(&self) -> BoxFuture<'_, Result<Arc<dyn Session>, Failure>> {
            panic!("on purpose")
        }
    }

    let connected = Redlock::connect(vec![Arc::new(Broken)], Settings::new()).await;
    let failure = connected.unwrap_err();
    assert!(
        !failure.is_transient() && failure.message().contains("panicked"),
        "{failure}"
    );
}
