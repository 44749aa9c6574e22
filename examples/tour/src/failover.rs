//! A crashed Redis or a promoted replica can lack a lock that was granted. Its holder restores it, if
//! it reaches that server in time.

use anyhow::{Context, Result};
use leasehold_testkit::{
    proxy::Proxy,
    servers::{Data, RedisServer},
};

use crate::steps::{acquire, compare_tokens, connect, show, state, try_acquire, wait_until};

pub(crate) async fn play() -> Result<()> {
    crash().await?;
    failover().await
}

async fn crash() -> Result<()> {
    let mut server = RedisServer::start_with(&["--appendonly", "no"]);
    let lock = connect(&server.url(), "report").await?;
    lock.acquire().await?.release().await?;
    show("Redis saves a snapshot", server.cli(&["SAVE"]));
    let a = acquire("A acquires", &lock).await?;
    server.restart(Data::Kept);
    let lock = connect(&server.url(), "report").await?;
    try_acquire("Redis is killed, and loads the snapshot; B tries", &lock).await?;
    show("A has restored its lock, and checks its guard", state(&a));
    Ok(a.release().await?)
}

async fn failover() -> Result<()> {
    let mut primary = RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]);
    let replica = RedisServer::start();
    let link = Proxy::start(primary.address()).await;
    replica.cli(&["REPLICAOF", "127.0.0.1", &link.port().to_string()]);
    let is_in_sync = || replica.cli(&["INFO"]).contains("master_link_status:up");
    wait_until("the replica is in sync", is_in_sync).await?;

    link.black_hole();
    let lock = connect(&primary.url(), "report").await?;
    let a = acquire("A replica stalls; A acquires on its primary", &lock).await?;
    let exists = ["EXISTS", "lock:report"];
    show("Primary: EXISTS lock:report", primary.cli(&exists));
    show("Replica: EXISTS lock:report", replica.cli(&exists));

    primary.kill();
    let reply = replica.cli(&["REPLICAOF", "NO", "ONE"]);
    show("The primary is killed; the replica is promoted", reply);
    let lock = connect(&replica.url(), "report").await?;
    let b = try_acquire("A cannot reach the new primary; B tries there", &lock).await?;
    let b = b.context("the replica has the lock")?;
    let states = format!("A: {}, B: {}", state(&a), state(&b));
    show("Both check their guards", states);
    compare_tokens(a.fencing_token(), b.fencing_token());
    Ok(b.release().await?)
}
