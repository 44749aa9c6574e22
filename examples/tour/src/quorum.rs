//! Stores that grant a lock only once a majority of their servers has it.

use std::time::Duration;

use anyhow::Result;
use leasehold::{Guard, Lock};
use leasehold_testkit::servers::{EtcdCluster, RedisServer, ZooKeeperEnsemble};

use crate::steps::{
    acquire, builder, compare_tokens, connect, retry, show, state, try_acquire, wait_until,
};

const TTL: Duration = Duration::from_secs(30);

pub(crate) async fn redlock() -> Result<()> {
    let mut servers = [(); 3].map(|()| RedisServer::start());
    let addresses = servers.each_ref().map(|it| it.address().to_string());
    let url = format!("redlock://{}", addresses.join(","));
    // Otherwise new servers count as restarted ones, which must wait out the locks they forgot.
    builder().first_start(&url).await?;
    let clients = Clients::start(&url).await?;
    // Two servers suffice for a grant, and the third can follow a second later. If one of the two
    // died before that, A could not renew.
    let has_lock = |server: &RedisServer| server.cli(&["EXISTS", "lock:report"]) == "1";
    wait_until("all servers have the lock", || servers.iter().all(has_lock)).await?;
    servers[0].kill();
    clients.continue_without("One server").await
}

pub(crate) async fn etcd() -> Result<()> {
    let mut cluster = EtcdCluster::start(3);
    let clients = Clients::start(&cluster.url()).await?;
    cluster.kill(cluster.leader());
    clients.continue_without("The leader").await
}

pub(crate) async fn zookeeper() -> Result<()> {
    let mut ensemble = ZooKeeperEnsemble::start(3);
    let clients = Clients::start(&ensemble.url()).await?;
    ensemble.kill(ensemble.leader());
    clients.continue_without("The leader").await
}

/// A holds the lock, and B wants it. Only the URL differs between the stores.
struct Clients {
    a: Guard,
    b: Lock,
}

impl Clients {
    async fn start(url: &str) -> Result<Self> {
        let lock = connect(url, "report").await?.with_ttl(TTL);
        let b = connect(url, "report").await?;
        let a = acquire("A acquires on three servers", &lock).await?;
        Ok(Self { a, b })
    }

    async fn continue_without(self, killed: &str) -> Result<()> {
        try_acquire(&format!("{killed} is killed; B tries"), &self.b).await?;
        retry(|| self.a.extend(TTL)).await?;
        show("A renews on the other two", state(&self.a));

        let token = self.a.fencing_token();
        self.a.release().await?;
        let b = acquire("A releases; B acquires", &self.b).await?;
        compare_tokens(token, b.fencing_token());
        Ok(b.release().await?)
    }
}
