//! Failure paths and mixed workloads: the same cases on every store.
//!
//! No case expects a particular outcome of a fault. It compares what a client was told with what a
//! *witness*, a client on a healthy connection, finds in the store. Lock names contain the case, so
//! that a failed assertion identifies it.

#![allow(clippy::large_futures)]

use std::{num::NonZero, sync::LazyLock, thread};

use tokio::{runtime, sync::Semaphore, task::JoinSet};

use self::store::{Site, Store};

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

/// Runs one of these tests per core at a time. Each has dozens of clients with short timeouts on two
/// threads. Starved of CPU time, they time out without a fault, and their retries count as steps.
fn in_turn(store: fn() -> Store, spawn: fn(&Site, &mut JoinSet<()>)) {
    static CORES: LazyLock<Semaphore> =
        LazyLock::new(|| Semaphore::new(thread::available_parallelism().map_or(1, NonZero::get)));
    let waiting = runtime::Builder::new_current_thread().build().unwrap();
    let _core = waiting.block_on(CORES.acquire());
    store().run(spawn);
}

macro_rules! suite {
    ($(#[$tier:meta])? $store:ident) => {
        mod $store {
            use super::*;

            $(#[$tier])?
            #[test]
            fn a_fault_at_any_step_gives_no_false_answer_and_leaves_nothing() {
                in_turn(Store::$store, matrix::each_step);
            }

            $(#[$tier])?
            #[test]
            fn an_outage_confirms_nothing_and_only_a_long_one_ends_a_lock() {
                in_turn(Store::$store, holder::outages);
            }

            $(#[$tier])?
            #[test]
            fn a_mixed_workload_has_no_overlap_and_no_guard_outlasts_its_lease() {
                in_turn(Store::$store, workload::run);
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
    thread::scope(|scope| {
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
