//! Random sequences of every call against the reference model, in virtual time with faults.

use leasehold_testkit::spec::seeds;
use leasehold_tests::sequences::simulate;

#[test]
fn memory_follows_the_model() {
    simulate("simulated-memory", seeds(150, 20_000));
}

#[test]
fn register_follows_the_model() {
    simulate("simulated-register", seeds(60, 10_000));
}

#[test]
fn redis_follows_the_model() {
    simulate("simulated-redis", seeds(20, 2_000));
}

#[test]
fn etcd_follows_the_model() {
    simulate("simulated-etcd", seeds(100, 10_000));
}

#[test]
fn etcd_reports_the_remaining_time_of_a_holder_that_changes_its_lease() {
    for seed in [232, 2156] {
        simulate("simulated-etcd", seed..seed + 1);
    }
}

#[test]
fn the_model_allows_an_outage_to_delay_the_renewal_of_an_adoption() {
    simulate("simulated-etcd", 6797..6798);
}

#[test]
fn zookeeper_follows_the_model() {
    simulate("simulated-zookeeper", seeds(40, 5_000));
}
