//! Releases and minimum holds while the only member restarts.

use std::time::Duration;

use leasehold::{Guard, JobCall, JobEnding};
use leasehold_testkit::servers::EtcdCluster;
use leasehold_tests::cluster::LONG;
use tokio::{task::JoinSet, time::sleep};

use crate::common::connect;

/// The store retries a failed release itself. The driver's own retry then finds no key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_during_a_restart_reports_no_loss() {
    let mut cluster = EtcdCluster::start(1);
    let client = connect(&cluster.url()).await;
    let mut guards = Vec::new();
    for name in 0..20 {
        let lock = client.lock(name.to_string()).with_ttl(LONG);
        guards.push(lock.acquire().await.unwrap());
    }
    cluster.kill(0);
    // From here on connections are refused, so no release has been sent.
    client.ping().await.unwrap_err();
    let releases = JoinSet::from_iter(guards.into_iter().map(Guard::release));
    // An outage so long that the driver's backoff exceeds the store's retry interval.
    sleep(Duration::from_secs(2)).await;
    cluster.start_again(0);
    for released in releases.join_all().await {
        released.unwrap();
    }
    assert_eq!(cluster.keys("lock/"), [""; 0]);
}

/// A restart gives every lease its full length again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restart_does_not_cost_a_periodic_job_its_next_period() {
    const PERIOD: Duration = Duration::from_secs(10);
    let mut cluster = EtcdCluster::start(1);
    let url = cluster.url();
    // The client is gone afterwards, as under cron, and cannot remove its own entry.
    let runs = async |name: &str, period: Duration| {
        let client = connect(&url).await;
        let job = client.lock(name).with_ttl(PERIOD / 4).once_per(period);
        let Ok(JobCall::Run(run)) = job.unaligned(name == "unaligned").call().await else {
            return false;
        };
        run.finish(JobEnding::Succeeded).await.is_ok()
    };
    assert!(runs("aligned", PERIOD).await && runs("unaligned", PERIOD).await);
    assert!(runs("longer hold", PERIOD * 100).await);
    cluster.kill(0);
    sleep(PERIOD).await;
    cluster.start_again(0);
    assert_eq!(cluster.keys("lock/").len(), 6, "each job's hold and marker");
    for name in ["aligned", "unaligned"] {
        let (one, other) = tokio::join!(runs(name, PERIOD), runs(name, PERIOD));
        assert_ne!(one, other, "{name}");
    }
    assert!(!runs("longer hold", PERIOD).await);
}
