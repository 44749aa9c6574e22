//! One lock name on a simulated store whose faults a test scripts.

use std::time::Duration;

use leasehold::backend::{Backend, CallContext, Event, Events, Failure, ordered_queue::Entry};
use leasehold_core::{
    Attempt, ClientId, Label, Mode, Name, Owner, Renewal, Renewed, Request, Ttl, Wait,
};
use leasehold_tests::ordered_queue::{Cluster, Etcd, Handle, Protocol};

pub(super) const TTL: Duration = Ttl::DEFAULT.get();

pub(super) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn etcd() -> (Cluster, Handle<Etcd>) {
    start()
}

pub(super) fn start<P: Protocol>() -> (Cluster<P>, Handle<P>) {
    let cluster = Cluster::calm();
    let handle = cluster.handle(1);
    (cluster, handle)
}

pub(super) fn request(number: u128, mode: Mode) -> Request {
    let owner = Owner::new(number, &ClientId::new(1), "h", 1, &Label::default());
    Request::new(Name::new("n").unwrap(), owner, mode, Ttl::DEFAULT)
}

pub(super) fn writer(number: u128) -> Request {
    request(number, Mode::Exclusive)
}

pub(super) fn waiter(number: u128) -> Request {
    let mut request = writer(number);
    request.wait = Some(Wait::new(0, None, TTL));
    request
}

pub(super) async fn take(store: &impl Backend, request: &Request) -> Renewal {
    let Attempt::Granted(grant) = store.acquire(CallContext::NORMAL, request).await.unwrap() else {
        panic!("not granted")
    };
    let (name, owner) = (request.name.clone(), request.owner.clone());
    Renewal::new(name, owner, request.mode, grant.token, grant.ttl)
}

/// Waits until an exclusive waiter is told to make its next attempt.
pub(super) async fn woken(events: &mut Events, waiter: &Request) {
    let owner = waiter.owner.clone();
    assert_eq!(events.recv().await, Some(Event::Again { owner }));
}

pub(super) async fn renew(store: &impl Backend, lease: &Renewal) -> Result<Renewed, Failure> {
    store
        .renew(CallContext::NORMAL, std::slice::from_ref(lease))
        .await
        .answers
        .remove(0)
}

pub(super) async fn assert_renews(store: &impl Backend, lease: &Renewal) {
    assert_eq!(
        renew(store, lease).await.unwrap(),
        Renewed::Renewed(lease.ttl)
    );
}

/// Renews for a second more than the entry's lease has, which moves it to another.
pub(super) async fn extend(store: &impl Backend, lease: &Renewal) -> Result<Renewed, Failure> {
    let mut longer = lease.clone();
    longer.ttl = Ttl::clamped(lease.ttl.get() + secs(1));
    renew(store, &longer).await
}

pub(super) fn entries<P: Protocol>(cluster: &Cluster<P>) -> Vec<Entry> {
    cluster.server.with(|it| it.queue("n").entries)
}

/// The remaining time of the only entry's lease.
pub(super) fn remaining(cluster: &Cluster) -> Duration {
    let [entry] = &entries(cluster)[..] else {
        panic!("{:?}", entries(cluster))
    };
    cluster.server.with(|it| it.lease(entry.session)).unwrap().1
}

pub(super) fn delete_first<P: Protocol>(cluster: &Cluster<P>) {
    let first = entries(cluster).remove(0);
    cluster.server.with(|it| it.delete(&first));
}
