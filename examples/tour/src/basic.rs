//! The usual Redis lock in plain commands (A and B), beside Leasehold on the same key.

use anyhow::Result;
use leasehold_testkit::servers::RedisServer;

use crate::steps::{acquire, connect, show, state, try_acquire};

/// Compares the owner and deletes the key in one step, so that the lock cannot pass on in between.
const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

pub(crate) async fn play() -> Result<()> {
    let redis = RedisServer::start();
    let lock = connect(&redis.url(), "report").await?;

    set(&redis, "A");
    set(&redis, "B");
    try_acquire("Leasehold tries the lock `report`", &lock).await?;
    let guard = acquire("Leasehold waits until A's TTL expires", &lock).await?;
    set(&redis, "B");
    release(&redis, "A");
    show("Leasehold checks its guard", state(&guard));
    guard.release().await?;
    let exists = redis.cli(&["EXISTS", "lock:report"]);
    show("Leasehold releases; EXISTS lock:report", exists);
    set(&redis, "B");
    release(&redis, "B");
    Ok(())
}

fn set(redis: &RedisServer, owner: &str) {
    let command = ["SET", "lock:report", owner, "NX", "EX", "5"];
    let action = format!("{owner}: {}", command.join(" "));
    show(&action, redis.cli(&command));
}

fn release(redis: &RedisServer, owner: &str) {
    let deleted = redis.cli(&["EVAL", RELEASE, "1", "lock:report", owner]);
    let action = format!("{owner} releases: delete the key if its owner is {owner}");
    show(&action, format!("{deleted} deleted"));
}
