//! A permit whose lease has expired by the wall clocks, on the stores that keep free values.

use std::time::Duration;

use leasehold::{
    Client, ErrorKind,
    backend::{bucket, kubernetes},
};
use leasehold_tests::topology::shared;
use tokio::time::sleep;

use crate::common::patient;

const TTL: Duration = Duration::from_secs(5);

/// These stores round an age down by up to two seconds.
const OVERDUE: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: it waits for longer than a TTL"]
async fn a_late_renewal_brings_back_no_old_token_on_a_bucket() {
    let (server, folder) = shared::s3();
    let config = bucket::Config::from_url(&server.url_at(server.address(), &folder)).unwrap();
    renew_late(async |machine| {
        let store = bucket::Bucket::connect(config.clone().with_machine(machine));
        patient().build(store.await.unwrap()).unwrap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: it waits for longer than a TTL"]
async fn a_late_renewal_brings_back_no_old_token_on_kubernetes() {
    let (server, namespace) = shared::kubernetes();
    let url = server.url_at(server.address(), &namespace);
    let config = kubernetes::Config::from_url(&url).unwrap();
    renew_late(async |machine| {
        let store = kubernetes::Kubernetes::connect(config.clone().with_machine(machine));
        patient().build(store.await.unwrap()).unwrap()
    })
    .await;
}

async fn renew_late(connect_on: impl AsyncFn(&str) -> Client) {
    let mut clients = Vec::new();
    for machine in ["holder", "first", "renewer", "second"] {
        clients.push(connect_on(machine).await);
    }
    let [holder, first, renewer, second] = &clients[..] else {
        unreachable!()
    };
    let join_and_leave = async |client: &Client| {
        let permit = client.semaphore("pool", 3).acquire().await.unwrap();
        let token = permit.fencing_token();
        permit.release().await.unwrap();
        token
    };
    let pool = holder.semaphore("pool", 3).with_ttl(TTL);
    let lease = pool.acquire().await.unwrap().into_lease().await.unwrap();
    sleep(OVERDUE).await;
    let token = join_and_leave(first).await;
    let renewed = renewer.renew(&lease, TTL).await;
    assert!(join_and_leave(second).await > token);
    assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Lost);
}
