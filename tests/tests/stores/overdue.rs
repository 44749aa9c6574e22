//! A permit whose lease has expired by the wall clocks, on the stores that keep free values.

use std::time::Duration;

use leasehold::{Client, ErrorKind};
use leasehold_testkit::conformance::Topology;
use leasehold_tests::topology::{Kubernetes, S3};
use tokio::time::sleep;

use crate::common::patient;

const TTL: Duration = Duration::from_secs(10);

/// These stores round an age down by up to two seconds.
const OVERDUE: Duration = Duration::from_secs(13);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_late_renewal_brings_back_no_old_token_on_a_bucket() {
    renew_late(S3::start().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_late_renewal_brings_back_no_old_token_on_kubernetes() {
    renew_late(Kubernetes::start().await).await;
}

/// Each client is on another machine.
async fn renew_late(store: impl Topology) {
    let connect = async || patient().build(store.connect().await).unwrap();
    let (holder, renewer) = (connect().await, connect().await);
    let (first, second) = (connect().await, connect().await);
    let join_and_leave = async |client: &Client| {
        let permit = client.semaphore("pool", 3).acquire().await.unwrap();
        let token = permit.fencing_token();
        permit.release().await.unwrap();
        token
    };
    let pool = holder.semaphore("pool", 3).with_ttl(TTL);
    let lease = pool.acquire().await.unwrap().into_lease().await.unwrap();
    sleep(OVERDUE).await;
    let token = join_and_leave(&first).await;
    let renewed = renewer.renew(&lease, TTL).await;
    assert!(join_and_leave(&second).await > token);
    assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Lost);
}
