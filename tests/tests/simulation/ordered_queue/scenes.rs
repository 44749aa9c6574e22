//! Short scenes for the explorer, which runs each under every fault and every pair of faults.
//!
//! The number of pairs grows with the square of a scene's requests, so add a scene instead of
//! lengthening one.

// A scene runs on one thread.
#![allow(clippy::future_not_send)]

use std::time::Duration;

use leasehold_tests::ordered_queue::{Etcd, ZooKeeper, explorer::explore};

use self::{backend::*, client::*};

mod backend;
mod client;

macro_rules! scenes {
    ($store:ident, $protocol:ident: $($scene:ident)+) => {
        mod $store {$(
            mod $scene {
                use super::super::{$protocol, $scene, explore};

                #[test]
                fn every_fault_is_survived() {
                    println!("{} schedules", explore::<$protocol>(1, $scene));
                }

                #[test]
                #[ignore = "slow"]
                fn every_pair_is_survived() {
                    println!("{} schedules", explore::<$protocol>(2, $scene));
                }
            }
        )+}
    };
}

scenes! {
    etcd, Etcd: hand_off withdrawal note downgrade readers permits two_names
    detach adoption expired_adopter stale_lease min_hold end_of_min_hold job_record
    repeated_attempt ended_session reused_key claim late_create late_renewal former_holder burst
}

scenes! {
    zookeeper, ZooKeeper: hand_off withdrawal extension note downgrade readers permits two_names
    repeated_attempt ended_session racing_tries
}

// These two scenes guard against mistakes that only a pair of faults reveals. So the short tier
// runs their pairs, which include every single fault.

#[test]
fn an_extension_on_etcd_survives_all_pairs() {
    println!("{} schedules", explore::<Etcd>(2, extension));
}

#[test]
fn a_shared_lease_on_etcd_survives_all_pairs() {
    println!("{} schedules", explore::<Etcd>(2, shared_lease));
}

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
