//! The rules of progress, on every simulated store.

use leasehold_testkit::progress::{self, Simulated, Symptom};
use leasehold_tests::{
    line::{Cluster, Etcd, ZooKeeper},
    registered::Archive,
    simulated::Shore,
};

macro_rules! rules {
    ($($store:ident: $stage:expr;)+) => {$(
        mod $store {
            use super::*;

            rules!($stage, releases_are_confirmed);
            rules!($stage, holders_reconnect, &[Symptom::Silence]);
            rules!($stage, calls_survive_a_dropped_connection);
            rules!($stage, a_stall_causes_little_traffic);
        }
    )+};
    ($stage:expr, $rule:ident $(, $argument:expr)?) => {
        #[tokio::test(start_paused = true)]
        async fn $rule() {
            for seed in 0..3 {
                Box::pin(progress::$rule(&Simulated::new(seed, $stage) $(, $argument)?)).await;
            }
        }
    };
}

rules! {
    etcd: Cluster::<Etcd>::new;
    redis: Shore::plain;
    register: Archive::plain;
    zookeeper: Cluster::<ZooKeeper>::new;
}
