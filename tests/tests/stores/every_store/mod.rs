//! Failure paths and mixed workloads: the same cases on every store.
//!
//! No case expects a particular outcome of a fault. It compares what a client was told with what a
//! *witness*, a client on a healthy connection, finds in the store. Lock names contain the case, so
//! that a failed assertion identifies it.

#![allow(clippy::large_futures)]

use std::{num::NonZero, sync::LazyLock, thread};

use leasehold_testkit::{deployments::Kind, on_deployments};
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
fn in_turn(kind: Kind, spawn: fn(&Site, &mut JoinSet<()>)) {
    static CORES: LazyLock<Semaphore> =
        LazyLock::new(|| Semaphore::new(thread::available_parallelism().map_or(1, NonZero::get)));
    let waiting = runtime::Builder::new_current_thread().build().unwrap();
    let _core = waiting.block_on(CORES.acquire());
    Store::of(kind).run(spawn);
}

on_deployments! {
    #[ignore = "slow"]
    a_fault_at_any_step_gives_no_false_answer_and_leaves_nothing: proxy
        => |kind| in_turn(kind, matrix::each_step);
    short: bucket etcd mysql postgres redis redlock zookeeper;
}

on_deployments! {
    #[ignore = "slow"]
    an_outage_confirms_nothing_and_only_a_long_one_ends_a_lock: proxy
        => |kind| in_turn(kind, holder::outages);
    short: bucket etcd mysql postgres redis redlock zookeeper;
}

on_deployments! {
    #[ignore = "slow"]
    a_mixed_workload_has_no_overlap_and_no_guard_outlasts_its_lease: any
        => |kind| in_turn(kind, workload::run);
    short: bucket etcd file mysql postgres redis redlock zookeeper;
}

on_deployments! {
    #[ignore = "slow"]
    locks_of_killed_and_stopped_processes_pass_on: any
        => |kind| Store::of(kind).run(process::run);
    short: etcd file postgres redis zookeeper;
}

on_deployments! {
    #[ignore = "slow"]
    the_table_of_deployments_has_the_store_s_capabilities: any => |kind: Kind| {
        Store::of(kind).run(move |site, _| {
            let able = site.witness.capabilities();
            assert_eq!(kind.has("jobs"), able.min_hold);
            assert_eq!(kind.has("network"), able.networked);
            assert_eq!(kind.has("quorum"), able.fresh_owners);
        });
    };
}

/// There is no connection for a proxy to break: the outage is another program's write lock.
mod file {
    use super::*;

    #[test]
    fn a_locked_database_gives_no_false_answer_and_leaves_nothing() {
        Store::of(Kind::File).run(matrix::locked_file);
    }
}
