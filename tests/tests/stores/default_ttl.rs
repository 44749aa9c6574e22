//! The default TTL covers the store's stock failover, as far as a job's schedule allows.

use std::time::Duration;

use leasehold::{Client, Cron, LockRequest, OncePer, backend::health::Verdict};
use leasehold_testkit::{
    proxy::Proxy,
    servers::{PgBouncer, PostgresServer, RedisCluster, RedisServer, SentinelSet},
};

use crate::common::{connect, patient};

async fn ttl_of_lock(client: &Client) -> u64 {
    let guard = client.lock("x").acquire().await.unwrap();
    let ttl = guard.ttl().get().as_secs();
    guard.release().await.unwrap();
    ttl
}

async fn ttl_of_job(job: OncePer) -> u64 {
    let run = job.call_now().await.unwrap();
    run.guard().ttl().get().as_secs()
}

#[tokio::test]
async fn it_is_longer_with_sentinel_and_in_a_cluster() {
    let (server, set, cluster) = (
        RedisServer::start(),
        SentinelSet::of(1, 1),
        RedisCluster::of(1, 0),
    );
    for (url, ttl) in [(server.url(), 30), (set.url(), 90), (cluster.url(), 90)] {
        assert_eq!(ttl_of_lock(&connect(&url).await).await, ttl, "{url}");
    }
}

#[tokio::test]
async fn it_is_longer_behind_a_pooler_but_not_behind_a_tcp_proxy() {
    let server = PostgresServer::start();
    let (pooler, proxy) = (
        PgBouncer::start(&server),
        Proxy::start(server.address()).await,
    );
    for (address, ttl, verdict) in [
        (server.address(), 30, None),
        (proxy.address(), 30, None),
        (pooler.address(), 60, Some(Verdict::Unknown)),
    ] {
        let client = connect(&server.url_at(address)).await;
        assert_eq!(ttl_of_lock(&client).await, ttl);
        let findings = client.diagnose().await;
        let found = findings.iter().find(|it| it.topic == "pooler");
        assert_eq!(found.map(|it| it.verdict), verdict);
    }
}

#[tokio::test]
async fn a_frequent_job_keeps_a_short_one_unless_one_is_chosen() {
    let (set, seconds) = (SentinelSet::of(1, 1), Duration::from_secs);
    let client = connect(&set.url()).await;
    for (period, ttl) in [(60, 30), (300, 75), (3600, 90)] {
        let job = client.lock(format!("{period}")).once_per(seconds(period));
        assert_eq!(ttl_of_job(job).await, ttl, "{period}");
    }
    let cron = |expression| Cron::new(expression, "UTC").unwrap();
    for (name, cron, ttl) in [
        ("minutely", cron("* * * * *"), 30),
        ("daily", cron("@daily"), 90),
        (
            "punctual",
            cron("@daily").with_deadline(seconds(80)).unwrap(),
            40,
        ),
    ] {
        assert_eq!(
            ttl_of_job(client.lock(name).cron(cron)).await,
            ttl,
            "{name}"
        );
    }
    let chosen = patient()
        .ttl(seconds(90))
        .connect(&set.url())
        .await
        .unwrap();
    for lock in [chosen.lock("a"), client.lock("b").with_ttl(seconds(90))] {
        assert_eq!(ttl_of_job(lock.cron(cron("* * * * *"))).await, 90);
    }
}

/// The ShedLock provider passes `lockAtMostFor` in this way.
#[tokio::test]
async fn it_does_not_outlast_a_schedulers_limit() {
    let set = SentinelSet::of(1, 1);
    let client = connect(&set.url()).await;
    for (limit, ttl) in [(10, 30), (50, 50), (90, 90)] {
        let mut request = LockRequest::new([limit.to_string()]);
        request.confirm_expiry = true;
        request.crash_hold = Some(Duration::from_secs(limit));
        let held = client.acquire(&request).await.unwrap();
        assert_eq!(held.ttl().get().as_secs(), ttl);
    }
}
