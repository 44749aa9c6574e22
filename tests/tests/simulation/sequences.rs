//! Random sequences of every call against the reference model, in virtual time with faults.

use leasehold_testkit::spec::seeds;
use leasehold_tests::{
    sequences::{simulate, suite},
    sim_register::Archive,
};

#[test]
fn memory_follows_the_model() {
    simulate("simulated-memory", seeds(150, 20_000));
}

#[test]
fn register_follows_the_model() {
    simulate("simulated-register", seeds(60, 10_000));
}

#[test]
fn the_postgres_profile_follows_the_model() {
    simulate("simulated-postgres", seeds(60, 10_000));
}

#[test]
fn the_mysql_profile_follows_the_model() {
    simulate("simulated-mysql", seeds(30, 5_000));
}

#[test]
fn the_bucket_profile_follows_the_model() {
    simulate("simulated-bucket", seeds(10, 1_000));
}

/// The extended lease looks overdue, because its holder has no need to renew it yet.
#[test]
fn on_a_register_a_waiter_may_poll_after_another_has_given_up() {
    let sequence = "seed 125\n\
        acquire lock=1 client=3 name=a ttl=12000\n\
        extend lock=1 ttl=30000\n\
        acquire lock=6 client=3 name=a ttl=2000 wait=200000\n\
        sleep span=12000\n\
        abort lock=6\n\
        acquire lock=8 client=3 name=a ttl=90000 wait=200000\n\
        sleep span=15000";
    let suite = suite("simulated-register", 0..0).with_sequence(sequence);
    suite.simulate(Archive::plain);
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
