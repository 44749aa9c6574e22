//! Redis replicates asynchronously, so a promoted replica can lack a lock that was granted.

use anyhow::{Context, Result};
use leasehold_testkit::{proxy::Proxy, servers::RedisServer};

use crate::steps::{acquire, compare_tokens, connect, show, state, try_acquire, wait_until};

pub(crate) async fn play() -> Result<()> {
    let mut primary = RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]);
    let replica = RedisServer::start();
    let link = Proxy::start(primary.address()).await;
    replica.cli(&["REPLICAOF", "127.0.0.1", &link.port().to_string()]);
    let is_in_sync = || replica.cli(&["INFO"]).contains("master_link_status:up");
    wait_until("the replica is in sync", is_in_sync).await?;

    link.black_hole();
    let lock = connect(&primary.url(), "report").await?;
    let a = acquire("Replication stalls; A acquires on the primary", &lock).await?;
    let exists = ["EXISTS", "lock:report"];
    show("Primary: EXISTS lock:report", primary.cli(&exists));
    show("Replica: EXISTS lock:report", replica.cli(&exists));

    primary.kill();
    let reply = replica.cli(&["REPLICAOF", "NO", "ONE"]);
    show("The primary is killed; the replica is promoted", reply);
    let lock = connect(&replica.url(), "report").await?;
    let b = try_acquire("B tries on the new primary", &lock).await?;
    let b = b.context("the replica has the lock")?;
    let states = format!("A: {}, B: {}", state(&a), state(&b));
    show("Both check their guards", states);
    compare_tokens(a.fencing_token(), b.fencing_token());
    Ok(b.release().await?)
}
