//! One reset of its connections costs a holder no lock, also where connecting is hard.

use std::time::Duration;

use leasehold::{Client, Guard};
use leasehold_testkit::proxy::Proxy;

use super::{
    LONG_TTL,
    deployment::{self, Deployment},
    hold,
};
use crate::common::{SOON, until};

table!(a_reconnect_needs_no_spare_connection a_reconnect_succeeds_on_a_slow_network);

async fn a_reconnect_needs_no_spare_connection(store: Deployment) {
    let guard = holder(&store).await;
    // ZooKeeper's extra sessions end in the background.
    if store.url.starts_with("zookeeper") {
        let open = || store.proxies().map(Proxy::open_connections).sum::<u64>();
        until("only the session is left", async || open() == 1).await;
    }
    store.each_proxy(Proxy::limit_connections);
    renews_after_a_reset(&store, &guard).await;
}

async fn a_reconnect_succeeds_on_a_slow_network(store: Deployment) {
    let guard = holder(&store).await;
    store.each_proxy(|it| it.distance(Duration::from_secs(1)));
    renews_after_a_reset(&store, &guard).await;
}

/// On ZooKeeper, its client has to estimate the sync window.
async fn holder(store: &Deployment) -> Guard {
    let url = store.url.replace("&sync_window=5s", "");
    let client = Client::builder().connect_timeout(SOON).connect(&url).await;
    hold(&client.unwrap(), "kept", LONG_TTL / 2).await
}

async fn renews_after_a_reset(store: &Deployment, guard: &Guard) {
    store.each_proxy(Proxy::cut);
    super::renewed(guard).await;
}
