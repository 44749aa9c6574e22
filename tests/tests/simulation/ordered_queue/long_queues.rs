//! Hundreds of waiters for one name, most of which do not read its queue.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use leasehold::{
    Client,
    backend::{Backend, CallContext},
    random::Random,
};
use leasehold_core::{Attempt, Mode, Request, Wait};
use leasehold_tests::ordered_queue::{
    Cluster, Costs, Etcd, Fault, Handle, Protocol, Rpc, ZooKeeper,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::fixture::*;

const MILLI: Duration = Duration::from_millis(1);

/// A process whose requests take a millisecond.
fn handle<P: Protocol>(cluster: &Cluster<P>) -> Handle<P> {
    let store = cluster.handle(1);
    store.link.script(|_| Some(Fault::Delayed(MILLI)));
    store
}

fn clients<P: Protocol>(cluster: &Cluster<P>, count: u32) -> Vec<Client> {
    let builders = (0..count).map(|it| Client::builder().random(Random::seeded(it.into())));
    builders
        .map(|it| it.build(handle(cluster)).unwrap())
        .collect()
}

fn keys_read<P: Protocol>(cluster: &Cluster<P>) -> u32 {
    cluster.server.with(|it| it.keys_read())
}

async fn attempt_all(store: &impl Backend, requests: &[Request]) {
    for request in requests {
        store.acquire(CallContext::NORMAL, request).await.unwrap();
    }
}

async fn leave(store: &impl Backend, request: &Request) {
    let release = store.release(CallContext::NORMAL, &request.name, &request.owner, None);
    release.await.unwrap();
}

/// A holder and 79 waiters of one client.
async fn long_queue<P: Protocol>() -> (Cluster<P>, Handle<P>, Vec<Request>) {
    let cluster = Cluster::calm();
    let store = handle(&cluster);
    let requests = Vec::from_iter((0..80).map(waiter));
    attempt_all(&store, &requests).await;
    sleep(secs(1)).await;
    (cluster, store, requests)
}

#[tokio::test(start_paused = true)]
async fn joining_waiting_and_leaving_do_not_read_the_queue() {
    async fn on<P: Protocol>() {
        let (cluster, store, mut requests) = long_queue::<P>().await;
        let mut before = keys_read(&cluster);
        let mut assert_cheap = async |what: &str, calls: u32| {
            sleep(secs(3)).await;
            let each = (keys_read(&cluster) - before) / calls;
            assert!(each <= 10, "{what} read {each} keys");
            before = keys_read(&cluster);
        };
        requests.extend((80..120).map(waiter));
        attempt_all(&store, &requests[80..]).await;
        assert_cheap("joining", 40).await;
        for _ in 0..8 {
            attempt_all(&store, &requests).await;
            assert_cheap("a heartbeat", 120).await;
        }
        for pair in requests[10..].chunks(2) {
            leave(&store, &pair[0]).await;
            sleep(MILLI * 5).await;
            store.acquire(CallContext::NORMAL, &pair[1]).await.unwrap();
        }
        assert_cheap("leaving", 55).await;
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

/// Every fifth gives up first. A missed wake-up would cost a heartbeat.
#[tokio::test(start_paused = true)]
async fn waiters_of_several_clients_are_served_promptly_and_in_order() {
    async fn on<P: Protocol>() {
        let cluster = Cluster::<P>::calm();
        let clients = clients(&cluster, 3);
        let first = clients[0].lock("n").acquire().await.unwrap();
        let mut tasks = JoinSet::new();
        for number in 0..120 {
            let wait = if number % 5 == 0 { secs(2) } else { TTL };
            let lock = clients[number % 7 % 3].lock("n").with_wait(wait);
            tasks.spawn(async move {
                let guard = lock.acquire().await.ok()?;
                sleep(MILLI * 5).await;
                guard.release().await.unwrap();
                Some(number)
            });
            sleep(MILLI * 10).await;
        }
        sleep(secs(3)).await;
        first.release().await.unwrap();
        let served = timeout(MILLI * 1500, tasks.join_all()).await.unwrap();
        let served = Vec::from_iter(served.into_iter().flatten());
        assert_eq!(served, Vec::from_iter((0..120).filter(|it| it % 5 != 0)));
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

#[tokio::test(start_paused = true)]
async fn permits_are_handed_on_without_a_heartbeat() {
    async fn on<P: Protocol>() {
        let cluster = Cluster::<P>::calm();
        let stores = [handle(&cluster), handle(&cluster)];
        let store = |at: usize| &stores[at % 3 % 2];
        let permit = Mode::permits(3, 1).unwrap();
        let mut requests = Vec::from_iter((0..100).map(|it| request(it, permit)));
        for (at, request) in requests.iter_mut().enumerate() {
            request.wait = Some(Wait::new(0, None, TTL));
            store(at)
                .acquire(CallContext::NORMAL, request)
                .await
                .unwrap();
        }
        for (at, request) in requests[..97].iter().enumerate() {
            leave(store(at), request).await;
            sleep(MILLI * 10).await;
            // A permit that has waited writes its token when it is granted.
            let queue = entries(&cluster);
            let granted = queue
                .iter()
                .filter(|it| it.value().unwrap().phase.is_some());
            assert_eq!(granted.count(), 3, "after release {at}");
        }
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_costs_no_place() {
    async fn on<P: Protocol>() {
        let (cluster, store, _) = long_queue::<P>().await;
        store.link.fail_next(Rpc::Create, Fault::ReplyLost);
        store
            .acquire(CallContext::NORMAL, &waiter(80))
            .await
            .unwrap_err();
        store
            .acquire(CallContext::NORMAL, &waiter(81))
            .await
            .unwrap();
        let before = entries(&cluster);
        let attempt = store
            .acquire(CallContext::NORMAL, &waiter(80))
            .await
            .unwrap();
        std::assert_matches!(attempt, Attempt::Queued(_));
        assert_eq!(entries(&cluster), before);
        assert!(before[80].is_of(&waiter(80).owner));
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_overtakes_its_burst_gets_a_free_lock() {
    async fn on<P: Protocol>() {
        let (cluster, store) = start::<P>();
        let store = Arc::new(store);
        store
            .link
            .script(|rpc| (rpc == Rpc::Create).then_some(Fault::RequestLost));
        let mut burst = JoinSet::new();
        for number in 0..8 {
            let store = Arc::clone(&store);
            burst.spawn(async move { store.acquire(CallContext::NORMAL, &waiter(number)).await });
        }
        sleep(MILLI).await;
        store.link.script(|_| None);
        let lease = take(&*store, &waiter(8)).await;
        assert_renews(&*store, &lease).await;
        let next = store
            .acquire(CallContext::NORMAL, &waiter(9))
            .await
            .unwrap();
        std::assert_matches!(next, Attempt::Queued(_));
        sleep(TTL - secs(1)).await;
        assert!(entries(&cluster)[0].is_of(&lease.owner));
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

#[tokio::test(start_paused = true)]
async fn each_caller_of_a_burst_learns_the_holder() {
    async fn on<P: Protocol>() {
        let (cluster, other) = start::<P>();
        let held = take(&other, &writer(100)).await;
        let store = Arc::new(handle(&cluster));
        let mut burst = JoinSet::new();
        for number in 0..60 {
            let store = Arc::clone(&store);
            burst.spawn(async move { store.acquire(CallContext::NORMAL, &waiter(number)).await });
        }
        for attempt in timeout(MILLI * 10, burst.join_all()).await.unwrap() {
            let Ok(Attempt::Queued(queued)) = attempt else {
                panic!("{attempt:?}")
            };
            assert_eq!(queued.holder.unwrap().owner().unwrap(), held.owner);
        }
        assert!(keys_read(&cluster) < 600, "{}", keys_read(&cluster));
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

/// Their tasks do not know of it, so they still seem to be ahead.
#[tokio::test(start_paused = true)]
async fn deleted_waiters_cause_no_busy_loop() {
    async fn on<P: Protocol>() {
        let (cluster, store, requests) = long_queue::<P>().await;
        for entry in &entries(&cluster)[..79] {
            cluster.server.with(|it| it.delete(entry));
        }
        sleep(MILLI * 10).await;
        take(&store, &requests[79]).await;
        sleep(secs(1)).await;
        let before = keys_read(&cluster);
        sleep(secs(1)).await;
        assert_eq!(keys_read(&cluster), before);
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_learns_its_place_and_the_holder() {
    async fn on<P: Protocol>() {
        let (_, store, requests) = long_queue::<P>().await;
        let assert_last_sees = async |place: u32, holder: &Request| {
            let Attempt::Queued(queued) = store
                .acquire(CallContext::NORMAL, &requests[79])
                .await
                .unwrap()
            else {
                panic!("not queued")
            };
            assert_eq!(queued.place, place);
            assert_eq!(queued.holder.unwrap().owner().unwrap(), holder.owner);
        };
        assert_last_sees(78, &requests[0]).await;
        for request in &requests[..5] {
            leave(&store, request).await;
        }
        for _ in 0..8 {
            sleep(secs(3)).await;
            attempt_all(&store, &requests[5..]).await;
        }
        assert_last_sees(73, &requests[5]).await;
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

/// The store has time for all heartbeats, but not for a read of the queue by each waiter.
#[tokio::test(start_paused = true)]
async fn waiters_on_a_slow_store_cost_no_lock_and_no_place() {
    queue_on_a_slow_store::<Etcd>(secs(3) / 256).await;
    queue_on_a_slow_store::<ZooKeeper>(secs(3) / 256).await;
}

#[tokio::test(start_paused = true)]
async fn a_burst_on_a_slow_store_costs_no_lock_and_no_place() {
    queue_on_a_slow_store::<Etcd>(Duration::ZERO).await;
    queue_on_a_slow_store::<ZooKeeper>(Duration::ZERO).await;
}

async fn queue_on_a_slow_store<P: Protocol>(gap: Duration) {
    let cluster = Cluster::<P>::calm().with_timeout(secs(5));
    cluster.server.limit(Costs {
        request: Duration::from_micros(500),
        key: Duration::from_micros(500),
    });
    let clients = clients(&cluster, 7);
    let guard = clients[0].lock("n").acquire().await.unwrap();
    let mut tasks = JoinSet::new();
    for client in clients[1..].iter().cycle().take(256) {
        let lock = client.lock("n").with_wait(TTL * 10);
        tasks.spawn(async move { lock.acquire().await });
        if !gap.is_zero() {
            sleep(gap).await;
        }
    }
    let mut queue = Vec::new();
    let mut has_lost_a_place = false;
    for second in 0..60 {
        sleep(secs(1)).await;
        let left = guard.remaining();
        assert!(left > TTL / 4, "{left:?} was left after {second} s");
        let current = Vec::from_iter(entries(&cluster).iter().map(|it| it.created));
        has_lost_a_place |= !current.starts_with(&queue);
        queue = current;
    }
    assert!(!has_lost_a_place);
    assert_eq!(queue.len(), 257);
}

/// The grants in ten seconds, once the first waits have expired.
async fn grants_among<P: Protocol>(waiters: u32) -> u32 {
    let cluster = Cluster::<P>::calm().with_timeout(secs(5));
    cluster.server.limit(Costs {
        request: Duration::from_micros(100),
        key: Duration::from_micros(20),
    });
    let client = clients(&cluster, 1).remove(0);
    let grants = Arc::new(AtomicU32::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..waiters {
        let lock = client.lock("n").with_wait(secs(5));
        let grants = Arc::clone(&grants);
        tasks.spawn(async move {
            loop {
                if let Ok(guard) = lock.acquire().await {
                    grants.fetch_add(1, Ordering::Relaxed);
                    sleep(MILLI * 20).await;
                    let _ = guard.release().await;
                }
            }
        });
        sleep(secs(1) / waiters).await;
    }
    sleep(secs(5)).await;
    grants.store(0, Ordering::Relaxed);
    sleep(secs(10)).await;
    grants.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn waits_that_expire_do_not_stop_a_lock() {
    async fn on<P: Protocol>() {
        let few = grants_among::<P>(50).await;
        let many = grants_among::<P>(500).await;
        // etcd scans the queue twice for a hand-off, which here takes as long as the hold.
        assert!(many > few / 3, "{many} grants, and {few} in a short queue");
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}
