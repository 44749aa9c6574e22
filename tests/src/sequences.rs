//! Random sequences of calls on this project's stores, and how each differs from the model.

use std::{ops::Range, time::Duration};

use leasehold_testkit::spec::{Differences, Suite};

use crate::{
    ordered_queue::{Cluster, Etcd, ZooKeeper},
    sim_register::{Archive, Profile},
    simulated::Shore,
};

/// The stores that run in virtual time with faults.
pub const SIMULATED: [&str; 8] = [
    "simulated-memory",
    "simulated-register",
    "simulated-postgres",
    "simulated-mysql",
    "simulated-bucket",
    "simulated-redis",
    "simulated-etcd",
    "simulated-zookeeper",
];

/// The sequences of `seeds` for `store`.
pub fn suite(store: &str, seeds: Range<u64>) -> Suite<'_> {
    let mut differences = Differences::default();
    match store.trim_start_matches("simulated-") {
        "bucket" | "s3" | "kubernetes" | "mysql" | "postgres" | "register" => {
            (differences.clients_time_expiry, differences.waiters_yield) = (true, true);
        }
        "etcd" => (differences.coarse_leases, differences.deletion_is_revoked) = (true, true),
        "zookeeper" => {
            let seconds = if store == "zookeeper" {
                [100, 300]
            } else {
                [20, 25]
            };
            differences.session = Some(seconds.map(Duration::from_secs).into());
        }
        _ => {}
    }
    let suite = Suite::new(store, seeds).with_differences(differences);
    suite.with_known_failures(include_str!("../known-failures.txt"))
}

/// Runs the sequences of `seeds` on one of [`SIMULATED`].
pub fn simulate(store: &str, seeds: Range<u64>) {
    let suite = suite(store, seeds);
    match store {
        "simulated-memory" => suite.simulate_memory(),
        "simulated-register" => suite.simulate(Archive::plain),
        "simulated-postgres" => suite.simulate(|it| Profile::Postgres.stage(it)),
        "simulated-mysql" => suite.simulate(|it| Profile::MySql.stage(it)),
        "simulated-bucket" => suite.simulate(|it| Profile::Bucket.stage(it)),
        "simulated-redis" => suite.simulate(Shore::plain),
        "simulated-etcd" => suite.simulate(Cluster::<Etcd>::new),
        _ => suite.simulate(Cluster::<ZooKeeper>::new),
    }
}
