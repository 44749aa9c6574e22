//! A holder learns that somebody has flushed its database.

use std::time::Duration;

use leasehold::{Client, Guard, Loss};
use leasehold_testkit::servers::{RedisCluster, RedisServer, SentinelSet};
use tokio::time::timeout;

use super::{
    access::{documented, user},
    cost::calls_of,
    peer::{is_redis_6, require_redis_7},
};
use crate::common::{SOON, connect, cycle, patient, until};

/// No regular renewal falls into a test.
const HOUR: Duration = Duration::from_secs(3600);

async fn hold(client: &Client) -> Guard {
    client.lock("a").with_ttl(HOUR).acquire().await.unwrap()
}

fn tracking_clients(server: &RedisServer) -> usize {
    let clients = server.cli(&["CLIENT", "LIST"]);
    let fields = clients.split_whitespace();
    let flags = fields.filter_map(|it| it.strip_prefix("flags="));
    flags.filter(|it| it.contains('t')).count()
}

/// Redis 6.2 cannot say whether a user may track, so clients do not ask there.
pub(crate) async fn assert_is_noticed(client: &Client, server: &RedisServer, command: &str) {
    let guard = hold(client).await;
    if is_redis_6(server) {
        guard.extend(HOUR).await.unwrap();
        return assert_eq!(tracking_clients(server), 0);
    }
    until("it tracks", async || tracking_clients(server) > 0).await;
    server.cli(&[command]);
    assert_eq!(timeout(SOON, guard.lost()).await, Ok(Loss::Missing));
}

#[tokio::test]
async fn a_holder_notices_a_flush_also_after_a_reconnect() {
    let server = RedisServer::start();
    let client = connect(&user(&server, &documented())).await;
    assert_is_noticed(&client, &server, "FLUSHDB").await;
    server.cli(&["CLIENT", "KILL", "USER", "locks"]);
    assert_is_noticed(&client, &server, "FLUSHALL").await;
    assert_eq!(server.cli(&["ACL", "LOG"]), "");
}

#[tokio::test]
async fn a_holder_notices_a_flush_behind_sentinel() {
    let set = SentinelSet::of(1, 1);
    assert_is_noticed(&connect(&set.url()).await, set.server(0), "FLUSHDB").await;
}

#[tokio::test]
async fn a_holder_notices_a_flush_of_its_shard() {
    let cluster = RedisCluster::of(2, 0);
    let shard = cluster.server(cluster.primary("lock:a"));
    assert_is_noticed(&connect(&cluster.url()).await, shard, "FLUSHALL").await;
}

#[tokio::test]
async fn a_flush_of_another_database_costs_no_lock() {
    let server = RedisServer::start();
    require_redis_7(&server, "to report a flush");
    let guard = hold(&connect(&(server.url() + "/1")).await).await;
    until("it tracks", async || tracking_clients(&server) > 0).await;
    let scripts = || calls_of(&server, &["evalsha"]);
    let before = scripts();
    server.cli(&["FLUSHDB"]);
    until("it renews", async || scripts() > before).await;
    guard.release().await.unwrap();
}

#[tokio::test]
async fn nobody_tracks_without_the_permission_with_resp2_or_on_redlock() {
    let server = RedisServer::start();
    let mut released = documented();
    released.retain(|it| *it != "+client|tracking");
    let redlock = server.url().replace("redis:", "redlock:");
    patient().first_start(&redlock).await.unwrap();
    for url in [user(&server, &released), server.url() + "?resp=2", redlock] {
        let client = connect(&url).await;
        for _ in 0..2 {
            cycle(&client.lock("a")).await;
        }
        assert_eq!(tracking_clients(&server), 0, "{url}");
    }
    assert_eq!(calls_of(&server, &["client|tracking"]), 0);
    assert_eq!(server.cli(&["ACL", "LOG"]), "");
}
