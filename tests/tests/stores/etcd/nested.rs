//! Names whose keys lie in the range of another name.

use leasehold_testkit::{UnlessBusy, proxy::Proxy, servers::EtcdCluster};
use tokio::{task::JoinSet, time::Duration};

use crate::common::{connect, cycle, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_free_name_is_granted_while_names_below_it_are_busy() {
    let cluster = EtcdCluster::start(1);
    let (busy, mut workers) = (connect(&cluster.url()).await, JoinSet::new());
    for worker in 0..4 {
        let lock = busy.lock(format!("invoices/{worker}"));
        workers.spawn(async move {
            loop {
                let guard = lock.acquire().await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
                guard.release().await.unwrap();
            }
        });
    }
    until("they hold", async || {
        !busy.list("").await.unwrap().is_empty()
    })
    .await;
    let far = Proxy::start(cluster.address(0)).await;
    let client = connect(&format!("etcd://{}", far.address())).await;
    far.delay(Duration::from_millis(15));
    for _ in 0..2 {
        let guard = client.lock("invoices").try_acquire().await.unwrap();
        assert!(busy.lock("invoices").try_acquire().await.was_busy());
        guard.release().await.unwrap();
    }
    let both = client
        .lock_all(["invoices", "orders"])
        .try_acquire()
        .await
        .unless_busy();
    both.unwrap().unwrap().release().await.unwrap();
    cycle(&busy.lock("invoices")).await;
    assert!(workers.try_join_next().is_none(), "a worker has failed");
}
