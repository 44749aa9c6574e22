//! The rules of progress, on every networked store.

use std::time::Duration;

use leasehold::{Client, ClientBuilder};
use leasehold_testkit::{
    deployments::Kind,
    progress::{self, Condition, Network, Routes, Symptom, Waiters},
    proxy::Proxy,
    servers::S3Server,
};

use super::deployment::{self, Deployment};

mod serial_writes;

table!(holders_reconnect calls_survive_a_dropped_connection a_stall_causes_little_traffic);
table!(driver releases_are_confirmed a_slow_store_keeps_its_connections);
table!(driver a_second_outage_costs_no_lock every_call_survives_a_dropped_connection);
table!(driver a_timed_call_ends_on_time a_multi_lock_rolls_back_on_time);
table!(driver a_slow_store_reports_a_held_lock_as_busy);
table!(driver a_late_release_is_no_loss: proxy);
table!(a_free_lock_does_not_lie_idle: network, except bucket => "it has its own test, with serialized writes");
table!(driver a_distant_waiter_gets_its_turn: proxy);

// Its waiters and server need most of a core. With less, the server is overloaded, and so cannot renew.
leasehold_testkit::on_deployments! {
    #[ignore = "soak"]
    a_full_queue_costs_no_lock: proxy => |kind| deployment::run_alone(deployment::start(kind), a_full_queue_costs_no_lock);
    also: zookeeper_plain => deployment::run_alone(deployment::zookeeper_plain(), a_full_queue_costs_no_lock);
}

async fn a_free_lock_does_not_lie_idle(store: Deployment) {
    progress::a_free_lock_does_not_lie_idle(&Proxied::new(&store)).await;
}

async fn a_distant_waiter_gets_its_turn(store: Deployment) {
    progress::a_distant_waiter_gets_its_turn(&Proxied::new(&store)).await;
}

#[test]
#[ignore = "slow"]
fn a_free_lock_does_not_lie_idle_behind_a_pooler() {
    deployment::run(deployment::pgbouncer(), a_free_lock_does_not_lie_idle);
}

#[test]
#[ignore = "slow"]
fn a_distant_waiter_gets_its_turn_behind_a_pooler() {
    deployment::run(deployment::pgbouncer(), a_distant_waiter_gets_its_turn);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_free_lock_does_not_lie_idle_in_a_file() {
    let store = Kind::File.start();
    let network = Proxied {
        url: &store.url(),
        proxies: Vec::new(),
        apart: &Default::default(),
    };
    progress::a_free_lock_does_not_lie_idle(&network).await;
}

#[test]
#[ignore = "slow"]
fn a_free_lock_does_not_lie_idle_in_a_bucket() {
    deployment::block_on(Box::pin(async {
        let server = S3Server::start();
        let proxy = serial_writes::proxy(server.address()).await;
        let network = Proxied {
            url: &(server.url_at(proxy, "app") + "&look_every=100ms"),
            proxies: Vec::new(),
            apart: &Default::default(),
        };
        progress::a_free_lock_does_not_lie_idle(&network).await;
    }));
}

async fn a_second_outage_costs_no_lock(store: Deployment) {
    progress::a_second_outage_costs_no_lock(&Proxied::new(&store)).await;
}

async fn a_timed_call_ends_on_time(store: Deployment) {
    progress::a_timed_call_ends_on_time(&Proxied::new(&store)).await;
}

async fn a_multi_lock_rolls_back_on_time(store: Deployment) {
    progress::a_multi_lock_rolls_back_on_time(&Proxied::new(&store)).await;
}

async fn a_slow_store_reports_a_held_lock_as_busy(store: Deployment) {
    progress::a_slow_store_reports_a_held_lock_as_busy(&Proxied::new(&store)).await;
}

async fn a_late_release_is_no_loss(store: Deployment) {
    progress::a_late_release_is_no_loss(&Proxied::new(&store)).await;
}

async fn a_full_queue_costs_no_lock(store: Deployment) {
    let (ttl, waiters) = (Duration::from_secs(30), Waiters::patient(256));
    progress::waiters_cost_no_lock(&Proxied::new(&store), ttl, waiters).await;
}

async fn releases_are_confirmed(store: Deployment) {
    progress::releases_are_confirmed(&Proxied::new(&store)).await;
}

async fn holders_reconnect(store: Deployment) {
    // A silent login to MySQL stays pending, and delays the next, so that the host is not blocked.
    let count = if store.url.starts_with("mysql") { 1 } else { 2 };
    let symptoms = &[Symptom::Reset, Symptom::Silence][..count];
    progress::holders_reconnect(&Proxied::new(&store), symptoms).await;
}

async fn calls_survive_a_dropped_connection(store: Deployment) {
    progress::calls_survive_a_dropped_connection(&Proxied::new(&store)).await;
}

async fn every_call_survives_a_dropped_connection(store: Deployment) {
    progress::every_call_survives_a_dropped_connection(&Proxied::new(&store)).await;
}

async fn a_stall_causes_little_traffic(store: Deployment) {
    progress::a_stall_causes_little_traffic(&Proxied::new(&store)).await;
}

async fn a_slow_store_keeps_its_connections(store: Deployment) {
    progress::a_slow_store_keeps_its_connections(&Proxied::new(&store)).await;
}

struct Proxied<'a> {
    url: &'a str,
    proxies: Vec<&'a Proxy>,
    /// Proxies for one client, and the URL that leads through them.
    apart: &'a (Vec<Proxy>, String),
}

impl<'a> Proxied<'a> {
    fn new(store: &'a Deployment) -> Self {
        let (url, proxies) = (&store.url, store.proxies().collect());
        let apart = &store.apart;
        Self {
            url,
            proxies,
            apart,
        }
    }
}

impl Routes for Proxied<'_> {
    async fn connect_apart(&self, builder: ClientBuilder) -> (Client, impl Fn(Duration) + Send) {
        let (proxies, url) = self.apart;
        let client = builder.connect(url).await.unwrap();
        (client, move |round_trip| {
            proxies.iter().for_each(|it| it.delay(round_trip / 2));
        })
    }
}

impl Network for Proxied<'_> {
    async fn connect(&self, builder: ClientBuilder) -> Client {
        builder.connect(self.url).await.unwrap()
    }

    fn set(&self, condition: Condition) {
        self.proxies.iter().for_each(|proxy| match condition {
            Condition::Healthy => proxy.recover(),
            Condition::Slow(round_trip) => proxy.delay(round_trip / 2),
            Condition::Dropped(Symptom::Reset) => proxy.forget(),
            Condition::Dropped(Symptom::Silence) => proxy.lose_server(),
            Condition::Outage(symptom) => proxy.strand(symptom == Symptom::Reset),
            Condition::Stalled => proxy.swallow_replies(),
        });
    }

    fn traffic(&self) -> (u64, u64) {
        let all = self.proxies.iter().map(|it| it.traffic());
        all.fold((0, 0), |most, it| (most.0.max(it.0), most.1.max(it.1)))
    }
}
