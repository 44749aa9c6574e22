//! Data written by the released versions is read back whole. `tests/released/README.md` describes
//! the fixtures.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::{
    ErrorKind, FencingToken, Lease, Mode, Status,
    fence::{Claim, Fence},
};
use leasehold_testkit::{
    UnlessBusy,
    servers::{EtcdCluster, MariadbServer, PostgresServer, RedisServer, ZooKeeperEnsemble},
};
use leasehold_tests::{topology::shared, with_fence};
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::common::{connect, until};

mod jobs;
mod restore;

#[tokio::test]
async fn file_store() {
    for format in ["file", "fe9baf5/file", "0436469/file", "8b28fc14/file"] {
        let folder = tempdir().unwrap();
        let path = folder.path().join("locks.db");
        restore::sqlite(&path, format);
        check_locks(&format!("file:{}", path.display()), format).await;
    }
}

#[tokio::test]
async fn redis() {
    let server = [RedisServer::start()];
    restore::redis(&server, "redis");
    check_locks(&server[0].url(), "redis").await;
    check_mark(&server[0].url()).await;

    server[0].cli(&["FLUSHALL"]);
    restore::redis(&server, "0436469/redis");
    check_locks(&server[0].url(), "0436469/redis").await;
    let client = connect(&server[0].url()).await;
    let hashed = client.job(&"x".repeat(500)).await.unwrap();
    assert!(hashed.is_some(), "a long name has the same hash");

    for format in [
        "8b28fc14/redis",
        "d2362da7/redis",
        "a3e4ec07/redis",
        "ee205dfc/redis",
    ] {
        server[0].cli(&["FLUSHALL"]);
        restore::redis(&server, format);
        check_locks(&server[0].url(), format).await;
    }
}

#[tokio::test]
async fn redlock() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    restore::redis(&nodes, "redlock");
    let hosts = nodes.each_ref().map(|node| node.address().to_string());
    let url = format!("redlock://{}?max_ttl=60m", hosts.join(","));
    check_locks(&url, "redlock").await;
}

#[tokio::test]
async fn a_waiter_joins_the_end_of_a_redlock_queue() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    restore::redis(&nodes, "22312aef/redlock");
    let hosts = nodes.each_ref().map(|node| node.address().to_string());
    let client = connect(&format!("redlock://{}", hosts.join(","))).await;
    let queue = || nodes[0].cli(&["ZRANGE", "lock:{0}~queue:~invoices/42", "0", "-1"]);
    let released = queue();
    let lock = client.lock("invoices/42");
    tokio::select! { biased;
        outcome = lock.acquire() => panic!("the lock is held: {outcome:?}"),
        () = until("it has joined", async || queue().lines().count() == 3) => {}
    }
    assert!(queue().starts_with(&released), "{}", queue());
}

#[tokio::test]
async fn paused_jobs() {
    let server = [RedisServer::start()];
    restore::redis(&server, "22312aef/redis");
    jobs::check_pauses(&connect(&server[0].url()).await).await;
}

#[tokio::test]
async fn a_long_pause_and_that_of_a_line_that_never_ran() {
    let (server, restored_at) = ([RedisServer::start()], SystemTime::now());
    restore::redis(&server, "162edf18/redis");
    jobs::check_crontab_and_long_pauses(&connect(&server[0].url()).await, restored_at).await;
}

#[tokio::test]
async fn the_last_failure_of_a_job_that_has_recovered() {
    let server = [RedisServer::start()];
    restore::redis(&server, "bf539bf6/redis");
    jobs::check_last_failures(&connect(&server[0].url()).await).await;
}

#[tokio::test]
async fn overlapping_runs_and_lasting_conflicts() {
    let server = [RedisServer::start()];
    restore::redis(&server, "0.2.0/redis");
    jobs::check_overlaps_and_conflicts(&connect(&server[0].url()).await).await;
}

#[tokio::test]
async fn a_jobs_history_and_the_marker_of_a_period() {
    let (server, format) = ([RedisServer::start()], "0.3.0/redis-jobs");
    restore::redis(&server, format);
    let expected = &restore::fixture(format)["history"];
    jobs::check_history_and_period(&connect(&server[0].url()).await, expected).await;
}

#[tokio::test]
async fn acknowledgements_and_the_notes_of_a_runner() {
    let (server, format) = ([RedisServer::start()], "0.4.0/redis-jobs");
    restore::redis(&server, format);
    let expected = &restore::fixture(format)["history"];
    jobs::check_acknowledgements(&connect(&server[0].url()).await, expected).await;
}

#[tokio::test]
async fn an_adoption_marker_and_the_epoch_of_a_restarted_redis() {
    let server = [RedisServer::start()];
    restore::redis(&server, "0.2.0/redis");
    let epoch = || server[0].cli(&["GET", "lock:{3560}~fence:epoch"]);
    let restored = epoch();
    let client = connect(&server[0].url()).await;
    let fixture = restore::fixture("0.2.0/redis");
    let lease: Lease = fixture["lease"].as_str().unwrap().parse().unwrap();
    let error = client.adopt(lease).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Busy, "{error}");
    jobs::check_unconfirmed(&client).await;
    assert_eq!(epoch(), restored);
}

/// The server tells its run id now, and the key still describes the same first use.
#[tokio::test]
async fn the_epoch_of_a_redis_that_told_no_run_id() {
    let (server, format) = ([RedisServer::start()], "0.3.0/redis-no-run-id");
    restore::redis(&server, format);
    let epoch = || server[0].cli(&["GET", "lock:{3560}~fence:epoch"]);
    let restored = epoch();
    check_locks(&server[0].url(), format).await;
    assert_eq!(epoch().split_once('@').unwrap().1, &restored["0@".len()..]);
}

#[tokio::test]
async fn a_redis_semaphore_whose_expiry_marks_its_holders_as_plain() {
    let (server, format) = ([RedisServer::start()], "0.2.0/redis-semaphore");
    restore::redis(&server, format);
    let client = connect(&server[0].url()).await;
    let locks = client.list("").await.unwrap();
    let fixture = restore::fixture(format);
    assert_eq!(
        Value::from_iter(locks.iter().map(summary)),
        fixture["locks"]
    );

    let exports = client.semaphore("exports", 3);
    let third = exports.try_acquire().await.unless_busy().unwrap();
    assert!(third.is_some() && exports.try_acquire().await.was_busy());
}

#[test]
fn a_fencing_token_converts_to_integers() {
    let token = FencingToken::new(7).unwrap();
    assert_eq!((u64::from(token), i64::from(token)), (7, 7));
}

#[tokio::test]
async fn postgres() {
    let server = PostgresServer::start();
    let url = |at| format!("postgres://postgres@{}/release_{at}", server.address());
    let formats = [
        "postgres",
        "fe9baf5/postgres",
        "0b86c38/postgres",
        "0436469/postgres",
        "8b28fc14/postgres",
    ];
    for (at, format) in formats.into_iter().enumerate() {
        server.sql(&format!("CREATE DATABASE release_{at}"));
        restore::postgres(&url(at), format).await;
        check_locks(&url(at), format).await;
    }
    check_mark(&url(0)).await;
}

#[tokio::test]
async fn mysql() {
    let server = MariadbServer::start();
    let url = |at| format!("mysql://root@{}/release_{at}", server.address());
    let formats = [
        "mysql",
        "fe9baf5/mysql",
        "0b86c38/mysql",
        "0436469/mysql",
        "8b28fc14/mysql",
    ];
    for (at, format) in formats.into_iter().enumerate() {
        server.sql(&format!("CREATE DATABASE release_{at}"));
        restore::mysql(&url(at), format).await;
        check_locks(&url(at), format).await;
    }
    check_mark(&url(0)).await;
}

#[tokio::test]
async fn a_sql_store_after_a_failover() {
    let (postgres, mysql) = (PostgresServer::start(), MariadbServer::start());
    let restored_at = SystemTime::now();
    restore::postgres(&postgres.url(), "0.3.0/postgres").await;
    restore::mysql(&mysql.url(), "0.3.0/mysql").await;
    for (url, format) in [
        (postgres.url(), "0.3.0/postgres"),
        (mysql.url(), "0.3.0/mysql"),
    ] {
        let client = connect(&url).await;
        let locks = client.list("").await.unwrap();
        let summaries = Value::from_iter(locks.iter().map(summary));
        assert_eq!(summaries, restore::fixture(format)["locks"]);
        assert!(client.lock("invoices").try_acquire().await.was_busy());

        let since = client.job_scheduled_since("yearly", "0 3 1 6 * UTC", restored_at, false);
        assert_eq!(
            since.await.unwrap(),
            UNIX_EPOCH + Duration::from_secs(1_790_000_000)
        );
        let markers = client.inspect("leasehold-run.yearly").await.unwrap();
        let loss = UNIX_EPOCH + markers.lost_before.expect(format);
        assert!(loss > restored_at - Duration::from_secs(7), "{format}");
    }
}

#[tokio::test]
async fn kubernetes() {
    for format in [
        "0b86c38/kubernetes",
        "0436469/kubernetes",
        "8b28fc14/kubernetes",
    ] {
        let (server, namespace) = shared::kubernetes();
        restore::kubernetes(server, &namespace, format);
        check_locks(&server.url_at(server.address(), &namespace), format).await;
    }
}

#[tokio::test]
async fn bucket() {
    let (server, _) = shared::s3();
    for (folder, format) in [
        ("released", "bucket"),
        ("fe9baf5", "fe9baf5/bucket"),
        ("0436469", "0436469/bucket"),
        ("8b28fc14", "8b28fc14/bucket"),
    ] {
        restore::bucket(&server.url(""), format).await;
        check_locks(&server.url(folder), format).await;
    }
    check_mark(&server.url("")).await;
}

#[tokio::test]
async fn etcd() {
    let mut server = EtcdCluster::start(1);
    restore::etcd(
        &server,
        &["etcd", "0b86c38/etcd", "0436469/etcd", "8b28fc14/etcd"],
    );
    check_locks(&server.url(), "etcd").await;
    check_locks(&format!("{}?prefix=0b86c38/", server.url()), "0b86c38/etcd").await;
    check_mark(&server.url()).await;
    let url = format!("{}?prefix=8b28fc14/", server.url());
    check_locks(&url, "8b28fc14/etcd").await;
    let url = format!("{}?prefix=0436469/", server.url());
    check_locks(&url, "0436469/etcd").await;

    // The stored end of a minimum hold counts once a restart has prolonged its lease.
    server.restart(0);
    let status = connect(&url).await.inspect("kept").await.unwrap();
    assert_eq!(status.holders[0].remaining, Some(Duration::ZERO));
}

#[tokio::test]
async fn zookeeper() {
    let server = ZooKeeperEnsemble::start(1);
    let _session = restore::zookeeper(&server).await;
    check_locks(&server.url(), "zookeeper").await;
    check_mark(&server.url()).await;
}

#[tokio::test]
async fn fence_marks_in_files_and_sqlite() {
    let folder = tempdir().unwrap();
    restore::files(folder.path());
    check_mark(&format!("folder:{}", folder.path().display())).await;
    let path = folder.path().join("cells.db");
    restore::sqlite(&path, "fence-sqlite");
    check_mark(&format!("sqlite:{}", path.display())).await;
}

/// Every holder, waiter and job record is there and is respected, and a printed lease still works.
async fn check_locks(url: &str, format: &str) {
    let fixture = restore::fixture(format);
    let client = connect(url).await;
    let locks = client.list("").await.unwrap();
    let summaries: Value = locks.iter().map(summary).collect();
    assert_eq!(summaries, fixture["locks"], "{format}");
    for lock in &locks {
        let guard = client
            .lock(&lock.name)
            .try_acquire()
            .await
            .unless_busy()
            .unwrap();
        assert!(guard.is_none(), "{} is taken", lock.name);
    }
    if fixture["jobs"].is_array() {
        return jobs::check(&client, &fixture["jobs"], format).await;
    }
    if fixture["notes"].is_array() {
        return jobs::check_notes(&client, &fixture["notes"], format).await;
    }
    // ZooKeeper has no leases that outlive a process.
    let Some(printed) = fixture["lease"].as_str() else {
        return assert_eq!(format, "zookeeper");
    };
    let lease: Lease = printed.parse().unwrap();
    assert_eq!(lease.to_string(), printed);
    let renewed = client.renew(&lease, Duration::from_secs(3600)).await;
    let renewed = renewed.unwrap();
    assert_eq!(renewed.to_string(), printed);
    client.release(renewed).await.unwrap();
    let lock = client.lock(lease.name().as_str());
    let next = lock.with_wait(Duration::from_secs(60)).acquire().await;
    let (last, next) = (lease.fencing_token(), next.unwrap().fencing_token());
    // A SQL store that does not recognise its epoch jumps by 2^32.
    let is_next = last < next && next.get() - last.get() < 1 << 32;
    assert!(is_next, "{format}: {next} follows {last}");
}

/// The fields of `leasehold list --json` that do not change with time.
fn summary(status: &Status) -> Value {
    let mode = |mode: Mode| match mode {
        Mode::Permit { limit, weight } => json!({ "permits": weight, "of": limit }),
        _ => json!(format!("{mode:?}").to_lowercase()),
    };
    let holders = status.holders.iter().map(|it| {
        let kind = format!("{:?}", it.kind).to_lowercase();
        let token = it.token.map(FencingToken::get);
        json!({
            "owner": it.value, "kind": kind, "mode": mode(it.mode),
            "fencing_token": token, "note": it.note,
        })
    });
    let waiters = status.waiters.iter();
    let waiters = waiters.map(|it| json!({ "owner": it.value, "mode": mode(it.mode) }));
    json!({
        "name": status.name,
        "holders": holders.collect::<Value>(),
        "waiters": waiters.collect::<Value>(),
    })
}

/// The resource `ledger` was written with fencing token 34.
async fn check_mark(place: &str) {
    let token = |number| FencingToken::new(number).unwrap();
    with_fence!(place, fence => {
        let stale = fence.claim("ledger", token(33)).await;
        assert!(stale.is_err_and(|error| error.is_stale()));
        let mut claim = fence.claim("ledger", token(34)).await.unwrap();
        assert_eq!(claim.read().await.unwrap(), b"balance 150");
    });
}
