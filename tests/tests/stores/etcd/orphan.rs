//! A key on a lease that its client does not know, as after a move whose reply was lost.

use leasehold::backend::{
    Attempt, Backend, CallContext, ClientId, Mode, Name, Owner, Request, Ttl, Wait,
    etcd::{Config, Etcd},
};
use leasehold_core::Label;
use leasehold_testkit::servers::EtcdCluster;
use leasehold_tests::cluster::{Cluster, LONG};

use crate::common::retry;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_whose_key_is_on_an_unknown_lease_starts_over() {
    let cluster = EtcdCluster::start(1);
    let url = format!("etcd://{}", Cluster::address(&cluster, 0));
    let connect = || Etcd::connect(Config::from_url(&url).unwrap());
    let (store, other) = (retry(&url, connect).await, retry(&url, connect).await);
    let owner = |number| Owner::new(number, &ClientId::new(1), "h", 1, &Label::default());
    let name = Name::new("a").unwrap();
    let mut request = Request::new(name.clone(), owner(1), Mode::Exclusive, Ttl::DEFAULT);
    request.wait = Some(Wait::new(1, None, LONG));
    other.acquire(CallContext::NORMAL, &request).await.unwrap();

    let attempt = store.acquire(CallContext::NORMAL, &request).await;
    std::assert_matches!(attempt, Ok(Attempt::Ended));
    store
        .release(CallContext::NORMAL, &name, &request.owner, None)
        .await
        .unwrap();
    request.owner = owner(2);
    let attempt = store.acquire(CallContext::NORMAL, &request).await;
    std::assert_matches!(attempt, Ok(Attempt::Granted(_)));
}
