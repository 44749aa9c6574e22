//! Failure paths and mixed workloads: the same cases on every store.
//!
//! No case expects a particular outcome of a fault. It compares what a client was told with what a
//! *witness*, a client on a healthy connection, finds in the store. Lock names contain the case, so
//! that a failed assertion identifies it.

#![allow(clippy::large_futures)]

use self::store::Store;

mod batch;
mod bounds;
mod call;
mod holder;
mod matrix;
mod operation;
mod partial;
mod process;
mod store;
mod workload;

macro_rules! suite {
    ($(#[$tier:meta])? $store:ident) => {
        mod $store {
            use super::*;

            $(#[$tier])?
            #[test]
            fn a_fault_at_any_step_gives_no_false_answer_and_leaves_nothing() {
                Store::$store().run(matrix::each_step);
            }

            $(#[$tier])?
            #[test]
            fn an_outage_confirms_nothing_and_only_a_long_one_ends_a_lock() {
                Store::$store().run(holder::outages);
            }

            $(#[$tier])?
            #[test]
            fn a_mixed_workload_has_no_overlap_and_no_guard_outlasts_its_lease() {
                Store::$store().run(workload::run);
            }
        }
    };
    ($($store:ident)+) => {$(suite!($store);)+};
}

suite!(bucket etcd mysql postgres redis redlock zookeeper);
suite!(
    #[ignore = "deep: each client needs TLS handshakes"]
    kubernetes
);

#[test]
fn locks_of_killed_and_stopped_processes_pass_on() {
    std::thread::scope(|scope| {
        for store in [
            Store::etcd,
            Store::file,
            Store::postgres,
            Store::redis,
            Store::zookeeper,
        ] {
            scope.spawn(move || store().run(process::run));
        }
    });
}

/// There is no connection for a proxy to break: the outage is another program's write lock.
mod file {
    use super::*;

    #[test]
    fn a_locked_database_gives_no_false_answer_and_leaves_nothing() {
        Store::file().run(matrix::locked_file);
    }

    #[test]
    fn a_mixed_workload_has_no_overlap_and_no_guard_outlasts_its_lease() {
        Store::file().run(workload::run);
    }
}
