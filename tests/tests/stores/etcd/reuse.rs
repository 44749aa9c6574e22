//! Acquisitions of one client reuse their keys, and never mistake each other for themselves.

use std::collections::BTreeSet;

use leasehold::{
    Guard, Lock,
    backend::{
        Attempt, Backend, CallContext, ClientId, Mode, Name, Owner, Released, Renewal, Renewed,
        Request, Ttl, Wait,
        etcd::{Config, Etcd},
    },
};
use leasehold_core::Label;
use leasehold_testkit::{
    UnlessBusy,
    proxy::{Fault, Proxy},
    servers::EtcdCluster,
};
use leasehold_tests::{cluster::LONG, fence};

use crate::common::{connect, retry};

/// The part of the owner from which the key is derived.
fn key(guard: &Guard) -> String {
    guard.owner().as_str()[..26].into()
}

/// The keys of 30 acquisitions, of which every other is dropped instead of released.
async fn keys_in_use(lock: &Lock) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for round in 0..30 {
        let guard = lock.acquire().await.unwrap();
        keys.insert(key(&guard));
        assert!(lock.try_acquire().await.was_busy());
        if round % 2 == 0 {
            guard.release().await.unwrap();
        }
    }
    keys
}

/// Acquires until the key is `wanted`.
async fn acquire_with(lock: &Lock, wanted: &str) -> Guard {
    retry("the key is reused", || async {
        let guard = lock.acquire().await.unwrap();
        if key(&guard) == wanted {
            return Ok(guard);
        }
        Err(guard.release().await)
    })
    .await
}

#[tokio::test]
async fn a_busy_name_leaves_few_deleted_keys() {
    let cluster = EtcdCluster::start(1);
    let lock = connect(&cluster.url()).await.lock("a").with_ttl(LONG);
    let keys = keys_in_use(&lock).await;
    assert!(keys.len() <= 4, "{keys:?}");
}

#[tokio::test]
async fn a_key_that_a_lease_or_a_fenced_transaction_names_is_not_reused() {
    let cluster = EtcdCluster::start(1);
    let client = connect(&cluster.url()).await;
    let lock = client.lock("a").with_ttl(LONG);

    let guard = lock.acquire().await.unwrap();
    let handed_over = key(&guard);
    // As text, so that nothing refers to the first owner any more.
    let lease = guard
        .into_lease()
        .await
        .unwrap()
        .to_string()
        .parse()
        .unwrap();
    client.adopt(lease).await.unwrap().release().await.unwrap();

    let guard = lock.acquire().await.unwrap();
    let fenced = key(&guard);
    drop(fence::keys(&cluster.url()).await.entry(&guard));
    guard.release().await.unwrap();

    let later = keys_in_use(&lock).await;
    let reused = (
        fenced == handed_over || later.contains(&handed_over),
        later.contains(&fenced),
    );
    assert_eq!(reused, (false, false));
}

#[tokio::test]
async fn a_late_release_spares_the_next_owner_of_its_key() {
    let cluster = EtcdCluster::start(1);
    let proxy = Proxy::start(cluster.address(0)).await;
    let client = connect(&format!("etcd://{}", proxy.address())).await;
    let lock = client.lock("a").with_ttl(LONG);
    // A client prefers its first key, whenever the background thread has finished with it.
    let reused = lock.run(async |guard| key(guard)).await.unwrap();
    let first = acquire_with(&lock, &reused).await;
    proxy.inject(Fault::RequestLate, 0);
    first.release().await.unwrap();
    assert!(proxy.was_hit());
    let second = acquire_with(&lock, &reused).await;
    proxy.deliver_late().await;
    assert_eq!(cluster.keys("lock/a/").len(), 1);
    second.release().await.unwrap();
}

#[tokio::test]
async fn another_owner_of_the_same_key_neither_shares_nor_ends_the_hold() {
    let cluster = EtcdCluster::start(1);
    let url = cluster.url();
    let store = retry(&url, || Etcd::connect(Config::from_url(&url).unwrap())).await;
    let new = |random| Owner::new(random, &ClientId::new(1), "h", 1, &Label::default());
    let (earlier, name) = (new(1), Name::new("a").unwrap());
    let holder = new(2).with_key_of(&earlier);
    let request =
        |owner: &Owner| Request::new(name.clone(), owner.clone(), Mode::Read, Ttl::DEFAULT);
    let Ok(Attempt::Granted(grant)) = store.acquire(CallContext::NORMAL, &request(&holder)).await
    else {
        panic!("the name is free");
    };

    let released = store
        .release(CallContext::NORMAL, &name, &earlier, None)
        .await
        .unwrap();
    assert_eq!(released, Released::NotOurs);
    assert!(
        !store
            .force_release(CallContext::NORMAL, &name, earlier.as_str())
            .await
            .unwrap()
    );
    let mut rival = request(&earlier);
    store
        .acquire(CallContext::NORMAL, &rival)
        .await
        .unwrap_err();
    rival.wait = Some(Wait::new(1, None, LONG));
    let attempt = store.acquire(CallContext::NORMAL, &rival).await;
    std::assert_matches!(attempt, Ok(Attempt::Ended));

    let renewal = |owner| Renewal::new(name.clone(), owner, Mode::Read, grant.token, Ttl::DEFAULT);
    let renewed = store
        .renew(CallContext::NORMAL, &[renewal(earlier), renewal(holder)])
        .await
        .answers;
    assert!(
        matches!(renewed[..], [Ok(Renewed::NotOurs), Ok(Renewed::Renewed(_))]),
        "{renewed:?}"
    );
}
