//! A slow etcd gets few logins, lease requests and new connections.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use leasehold::{
    Client, ErrorKind,
    backend::{
        Backend, CallContext, ClientId, Mode, Name, Owner, Request, Ttl,
        etcd::{Config, Etcd},
    },
};
use leasehold_core::Label;
use leasehold_testkit::{
    UnlessBusy,
    proxy::Proxy,
    servers::{EtcdCluster, EtcdOptions},
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    credentials::{enable_auth, set_password},
    filter::Filter,
};
use crate::common::{SOON, cycle, patient, until};

/// No timeout and no renewal falls into a test.
const HOUR: Duration = Duration::from_secs(3600);

/// Sixteen acquires, each with a lease for its TTL and one for waiting.
const LEASE_REQUESTS: usize = 32;

async fn with_login() -> (EtcdCluster, Filter, String) {
    let options = EtcdOptions {
        arguments: vec!["--bcrypt-cost=4".into()],
        ..EtcdOptions::default()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    enable_auth(&cluster);
    let filter = Filter::start(cluster.address(0)).await;
    let url = format!("etcd://app:old@{}", filter.address);
    (cluster, filter, url)
}

async fn connect(url: &str) -> Client {
    let builder = patient().call_timeout(HOUR).ttl(HOUR);
    builder.connect(url).await.unwrap()
}

/// Each caller acquires and releases a lock of its own.
fn callers(client: &Client, count: usize) -> JoinSet<()> {
    let locks = (0..count).map(|at| client.lock(format!("order-{at}")));
    let call = |lock| async move {
        cycle(&lock).await;
    };
    locks.map(call).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_requests_share_one_login_when_the_token_expires() {
    let (cluster, filter, url) = with_login().await;
    for is_holding in [true, false] {
        let client = connect(&url).await;
        let leader = client.lock("leader").acquire().await.unwrap();
        if !is_holding {
            leader.release().await.unwrap();
        }
        set_password(&cluster, "old");
        let before = filter.calls("Authenticate");
        let delay = filter.delay("Authenticate");
        let callers = callers(&client, 200);
        until("the login is repeated", async || delay.in_flight() >= 2).await;
        drop(delay);
        callers.join_all().await;
        // A busy machine may need a few more repeats.
        let logins = filter.calls("Authenticate") - before;
        assert!(logins < 10, "{logins} logins; holding: {is_holding}");
        client.shutdown(HOUR).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_login_is_repeated() {
    let (cluster, filter, url) = with_login().await;
    let client = connect(&url).await;
    set_password(&cluster, "old");
    let delay = filter.delay("Authenticate");
    let mut callers = callers(&client, 1);
    until("a login is sent", async || delay.in_flight() > 0).await;
    delay.take_no_more();
    let has_lock = async || callers.try_join_next().map(Result::unwrap).is_some();
    until("the caller has its lock", has_lock).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_login_is_not_repeated_after_a_refusal() {
    let (cluster, filter, url) = with_login().await;
    let client = connect(&url).await;
    set_password(&cluster, "new");
    let lock = client.lock("a");
    let refusal = async || {
        assert_eq!(
            lock.try_acquire().await.unless_busy().unwrap_err().kind(),
            ErrorKind::Denied
        )
    };
    refusal().await;
    let delay = filter.delay("Authenticate");
    let reads = filter.calls("Range");
    let logins = async {
        // A repeat would be sent before the third probe of the connection.
        until("it is probed", async || filter.calls("Range") >= reads + 3).await;
        assert_eq!(delay.in_flight(), 1);
        drop(delay);
    };
    tokio::join!(refusal(), logins);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_ends_with_its_client() {
    let (_cluster, filter, url) = with_login().await;
    let delay = filter.delay("Authenticate");
    let builder = patient().call_timeout(HOUR).connect_timeout(HOUR);
    tokio::select! { biased;
        client = builder.connect(&url) => panic!("it has not logged in: {client:?}"),
        () = until("a login is sent", async || delay.in_flight() > 0) => {}
    }
    until("the login is cancelled", async || delay.in_flight() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_requests_are_limited_and_a_holder_passes_them() {
    let cluster = EtcdCluster::start(1);
    let filter = Filter::start(cluster.address(0)).await;
    let client = connect(&format!("etcd://{}", filter.address)).await;
    let lock = client.lock("leader");
    let leader = lock.try_acquire().await.unwrap();
    let delay = filter.delay("LeaseGrant");
    let began = Instant::now();
    let callers = callers(&client, 200);
    let is_full = async || delay.in_flight() >= LEASE_REQUESTS;
    until("the limit is reached", is_full).await;

    let extension = async {
        leader.extend(HOUR * 2).await.unwrap();
    };
    let lease_requests = async {
        // Each acquire requests two leases, and the holder one. After a round trip on the same
        // connection, all earlier requests have arrived.
        let has_passed = async || {
            let before = delay.in_flight();
            client.inspect("leader").await.unwrap();
            before % 2 == 1 && delay.in_flight() == before
        };
        until("the holder requests a longer lease", has_passed).await;
        // While no reply comes, one more acquire passes every 250 ms.
        let in_flight = delay.in_flight();
        let passed = usize::try_from(began.elapsed().as_millis() / 250).unwrap();
        assert!(in_flight <= LEASE_REQUESTS + 2 * passed + 1, "{in_flight}");
        drop(delay);
    };
    tokio::join!(extension, lease_requests);
    callers.join_all().await;
}

#[tokio::test]
async fn a_call_that_times_out_in_the_queue_for_leases_sends_nothing() {
    let cluster = EtcdCluster::start(1);
    let filter = Filter::start(cluster.address(0)).await;
    let config = Config::from_url(&format!("etcd://{}", filter.address)).unwrap();
    let config = config.with_connect_timeout(SOON).with_call_timeout(HOUR);
    let store = Arc::new(Etcd::connect(config).await.unwrap());
    let request = |number| {
        let name = Name::new(format!("order-{number}")).unwrap();
        let owner = Owner::new(number, &ClientId::new(1), "h", 1, &Label::default());
        Request::new(name, owner, Mode::Exclusive, Ttl::DEFAULT)
    };
    let delay = filter.delay("LeaseGrant");
    let acquire = |number| {
        let (store, request) = (Arc::clone(&store), request(number));
        async move { store.acquire(CallContext::NORMAL, &request).await }
    };
    let _callers: JoinSet<_> = (1..200).map(acquire).collect();
    let is_full = async || delay.in_flight() >= LEASE_REQUESTS / 2;
    until("the limit is reached", is_full).await;

    let late = request(200);
    // The attempt has joined the queue by the time that a later request is answered.
    tokio::select! { biased;
        attempt = store.acquire(CallContext::NORMAL, &late) => panic!("it has not waited: {attempt:?}"),
        status = store.inspect(CallContext::NORMAL, &late.name) => drop(status.unwrap()),
    }
    let before = filter.calls("Txn");
    // The entry's task notices that before the withdrawal arrives.
    tokio::task::yield_now().await;
    let withdrawal = timeout(
        SOON,
        store.release(CallContext::NORMAL, &late.name, &late.owner, None),
    );
    withdrawal.await.unwrap().unwrap();
    assert_eq!(filter.calls("Txn"), before);
}

/// Makes a listing overdue on a connection that keeps delivering other replies, for two seconds
/// after its probe. Returns whether a new connection was opened meanwhile, or `None` if the machine
/// has stalled. The listing then ends in any case, because the connection falls silent.
async fn dials_while_busy(client: &Client, filter: &Filter) -> Option<bool> {
    let delay = filter.delay("Range");
    delay.spare_new_connections();
    let (connections, reads) = (filter.connections(), filter.calls("Range"));
    let replies = async {
        let start = Instant::now();
        let (mut longest_gap, mut since_probe) = (Duration::ZERO, Duration::ZERO);
        while since_probe < Duration::from_secs(2) {
            let began = Instant::now();
            assert!(start.elapsed() < SOON * 2, "the connection is not probed");
            client.inspect("a").await.unwrap();
            sleep(Duration::from_millis(20)).await;
            longest_gap = longest_gap.max(began.elapsed());
            if filter.calls("Range") >= reads + 2 {
                since_probe += began.elapsed();
            }
        }
        (longest_gap < Duration::from_millis(300)).then(|| filter.connections() > connections)
    };
    let (listing, has_dialled) = tokio::join!(client.list(""), replies);
    listing.unwrap();
    has_dialled
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_lagging_connection_that_delivers_replies_is_replaced_only_once() {
    let cluster = EtcdCluster::start(1);
    let filter = Filter::start(cluster.address(0)).await;
    let is_undisturbed = async || {
        let client = connect(&format!("etcd://{}", filter.address)).await;
        let first = dials_while_busy(&client, &filter).await;
        let second = dials_while_busy(&client, &filter).await;
        let outcome = first.zip(second);
        outcome
            .inspect(|it| assert_eq!(*it, (true, false)))
            .is_some()
    };
    until("a run has no stall", is_undisturbed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_try_that_needs_a_new_lease_outlasts_a_short_outage() {
    let cluster = EtcdCluster::start(1);
    let proxy = Proxy::start(cluster.address(0)).await;
    let client = connect(&format!("etcd://{}", proxy.address())).await;
    proxy.refuse();
    let outage = async {
        sleep(Duration::from_secs(1)).await;
        proxy.recover();
    };
    let lock = client.lock("a");
    drop(tokio::join!(lock.try_acquire(), outage).0.unwrap());
}
