//! Locks on a majority of real servers.

#![allow(clippy::unwrap_used, clippy::print_stderr, clippy::disallowed_methods)]

use std::{sync::Arc, time::Duration};

use leasehold::{
    Client,
    backend::{
        node::Node,
        redis::{Config, RedisNode},
        redlock::{Redlock, Settings},
    },
};
use leasehold_testkit::{UnlessBusy, proxy::Proxy, servers::RedisServer};
use leasehold_tests::{is_deep, topology};

use crate::common::{SOON, connect_with_defaults, until};

mod chaos;
mod clocks;
mod contention;
mod forgetting;
mod minority;
mod odd;
mod refused;
mod renewing;
mod rules;
mod waiting;

/// What an error says of a node that has no vote yet.
const EXCLUDED: &str = "excluded from the quorum for another";

/// Some servers, and how to reach them together.
struct Nodes(topology::Redlock);

impl Nodes {
    fn start(count: usize) -> Self {
        Self(topology::Redlock::of(count))
    }

    fn server(&mut self, at: usize) -> &mut RedisServer {
        &mut self.0.0[at]
    }

    fn addresses(&self) -> Vec<String> {
        self.0.0.iter().map(|it| it.address().to_string()).collect()
    }

    /// A proxy before each node, and the URL that leads through them.
    async fn behind_proxies(&self) -> (Vec<Proxy>, String) {
        let mut proxies = Vec::new();
        for server in &self.0.0 {
            proxies.push(Proxy::start(server.address()).await);
        }
        let addresses: Vec<String> = proxies.iter().map(|it| it.address().to_string()).collect();
        (proxies, format!("redlock://{}", addresses.join(",")))
    }

    /// A client of all nodes.
    async fn client(&self) -> Client {
        connect_with_defaults(&self.0.url()).await
    }

    /// A store with a `max_ttl` of its own.
    async fn store(&self, max_ttl: Duration) -> Redlock {
        let settings = Settings::new()
            .with_max_ttl(max_ttl)
            .with_connect_timeout(SOON);
        Redlock::connect(self.0.nodes(), settings).await.unwrap()
    }

    /// Waits until the node at `at` has given a lock, if it has forgotten that it ever did.
    async fn votes_again(&self, at: usize, client: &Client) {
        until("the node votes again", async || {
            let lock = client.lock("votes again").with_ttl(Duration::from_secs(1));
            if let Ok(Some(guard)) = lock.try_acquire().await.unless_busy() {
                // It may be over by then on a busy machine.
                let _ = guard.release().await;
            }
            // Besides the mark and the terms.
            self.0.0[at]
                .cli(&["HLEN", "lock:~votes"])
                .parse::<u32>()
                .unwrap()
                > 2
        })
        .await;
    }

    /// Waits until `owner` has the lock on every node: a majority is enough for a guard.
    async fn all_have(&self, name: &str, owner: &str) {
        until("all have it", async || {
            self.values(name)
                .iter()
                .all(|value| value.starts_with(owner))
        })
        .await;
    }

    /// Waits until no node has the lock.
    async fn none_has(&self, name: &str) {
        let is_gone = async || self.values(name).iter().all(|value| value == "(nil)");
        until("none has it", is_gone).await;
    }

    #[track_caller]
    fn assert_all_named(&self, message: &str) {
        for address in self.addresses() {
            assert!(message.contains(&address), "{address} in {message}");
        }
    }

    /// What each node has under the name's key.
    fn values(&self, name: &str) -> Vec<String> {
        let key = format!("lock:{name}");
        let get = |server: &RedisServer| server.try_cli(&["GET", &key]).unwrap_or_default();
        self.0.0.iter().map(get).collect()
    }
}

/// A node at this address.
fn node(address: &str) -> Arc<dyn Node> {
    let config = Config::from_url(&format!("redis://{address}")).unwrap();
    Arc::new(RedisNode::start(config))
}

/// How much of something is done, normally and in the deep tier.
fn size(normal: usize, deep: usize) -> usize {
    if is_deep() { deep } else { normal }
}
