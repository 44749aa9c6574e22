//! The rules of progress, on every simulated store.

use std::time::Duration;

use leasehold_testkit::progress::{self, Simulated, Symptom, Waiters};
use leasehold_tests::{
    is_deep,
    ordered_queue::{Cluster, Etcd, ZooKeeper},
    sim_register::{Archive, Profile},
    simulated::{Shore, redlock::Quorum},
};

const TTL: Duration = Duration::from_secs(30);

/// A long queue, frequent heartbeats, and waiters that keep leaving and joining.
const QUEUES: [Waiters; 3] = [
    Waiters::patient(48),
    Waiters {
        ttl: Duration::from_millis(600),
        ..Waiters::patient(6)
    },
    Waiters {
        wait: Duration::from_millis(330),
        ..Waiters::patient(6)
    },
];

macro_rules! rules {
    ($($store:ident: $network:expr, $seeds:expr;)+) => {$(
        mod $store {
            use super::*;

            fn network(seed: u64) -> impl progress::Routes {
                let network: fn(u64) -> _ = $network;
                network(seed)
            }

            rules!(releases_are_confirmed);
            rules!(holders_reconnect, &[Symptom::Silence]);
            rules!(calls_survive_a_dropped_connection);
            rules!(a_stall_causes_little_traffic);
            rules!(a_timed_call_ends_on_time);
            rules!(a_multi_lock_rolls_back_on_time);
            rules!(a_call_for_any_name_survives_a_stall);
            rules!(only_one_of_two_grants_starts_its_minimum_hold);
            rules!(a_multi_lock_finishes_on_a_slow_store);
            rules!(a_slow_store_reports_a_held_lock_as_busy);
            rules!(a_stall_after_a_grant_is_not_reported_as_busy);
            rules!(a_late_release_is_no_loss);
            rules!(a_second_outage_costs_no_lock);
            rules!(a_free_lock_does_not_lie_idle);
            rules!(a_distant_waiter_gets_its_turn);

            #[tokio::test(start_paused = true)]
            async fn short_waits_starve_no_waiter() {
                for seed in 0..$seeds {
                    Box::pin(progress::short_waits_starve_no_waiter(&network(seed), seed)).await;
                }
            }

            #[tokio::test(start_paused = true)]
            async fn brief_tries_cost_no_waiter_its_turn() {
                for seed in 0..$seeds {
                    let network = network(seed);
                    Box::pin(progress::brief_tries_cost_no_waiter_its_turn(&network, seed)).await;
                }
            }

            #[tokio::test(start_paused = true)]
            #[ignore = "soak"]
            async fn no_queue_costs_a_lock() {
                for waiters in QUEUES.into_iter().chain([Waiters::patient(256)]) {
                    let network = network(1);
                    Box::pin(progress::waiters_cost_no_lock(&network, TTL, waiters)).await;
                }
            }
        }
    )+};
    ($rule:ident $(, $argument:expr)?) => {
        #[tokio::test(start_paused = true)]
        async fn $rule() {
            for seed in 0..3 {
                Box::pin(progress::$rule(&network(seed) $(, $argument)?)).await;
            }
        }
    };
}

// Each store has a network, and a number of seeds for the order of its waiters. Only on Redlock does
// that order depend on races.
rules! {
    bucket: |seed| Simulated::new(seed, |it| Profile::Bucket.stage(it)), 1;
    etcd: |seed| Simulated::new(seed, Cluster::<Etcd>::new), 1;
    mysql: |seed| Simulated::new(seed, |it| Profile::MySql.stage(it)), 1;
    postgres: |seed| Simulated::new(seed, |it| Profile::Postgres.stage(it)), 1;
    redis: |seed| Simulated::new(seed, Shore::plain), 1;
    redlock: |seed| Quorum::new(seed, 3, TTL * 2), if is_deep() { 20 } else { 4 };
    register: |seed| Simulated::new(seed, Archive::plain), 1;
    zookeeper: |seed| Simulated::new(seed, Cluster::<ZooKeeper>::new), 1;
}

/// Only there do waiters and holders write the same value.
#[tokio::test(start_paused = true)]
async fn waiters_cost_no_lock_on_a_register() {
    for waiters in QUEUES {
        let network = Simulated::new(0, Archive::plain);
        Box::pin(progress::waiters_cost_no_lock(&network, TTL, waiters)).await;
    }
}

/// The simulated etcd and ZooKeeper replace no connection, so they cannot repeat a lost release.
#[tokio::test(start_paused = true)]
async fn every_call_survives_a_dropped_connection_in_virtual_time() {
    let (redis, register) = (
        Simulated::new(0, Shore::plain),
        Simulated::new(0, Archive::plain),
    );
    Box::pin(progress::every_call_survives_a_dropped_connection(&redis)).await;
    Box::pin(progress::every_call_survives_a_dropped_connection(
        &register,
    ))
    .await;
}
