//! Eight processes at once. Run with `cargo test --test stores file::crowd -- --nocapture`.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

use std::time::Duration;

use leasehold::Client;
use leasehold_tests::{
    chaos::{Workload, shares},
    holder::file_url,
};
use tempfile::tempdir;

use crate::common::connect_with_defaults;
use crate::faults::chaos::{check, start};

const CROWD: usize = Workload::CONTENDED.processes;

/// Runs eight processes on `names` names for `seconds`. Returns their cycles, the slowest first.
#[allow(clippy::disallowed_methods)] // the run has a duration
fn crowd(names: u32, seconds: u64) -> Vec<usize> {
    let home = tempdir().unwrap();
    let names: Vec<String> = (0..names).map(|at| format!("n{at}")).collect();
    let workload = Workload {
        names: &names.iter().map(String::as_str).collect::<Vec<_>>(),
        ttl: Duration::from_secs(30),
        ..Workload::CONTENDED
    };
    let actors = start(&file_url(home.path()), workload).without_errors();
    std::thread::sleep(Duration::from_secs(seconds));
    let mut cycles = shares(&check(actors), CROWD);
    cycles.sort_unstable();
    eprintln!("{} names: {cycles:?} cycles in {seconds} s", names.len());
    cycles
}

/// Everybody gets its turns. How many is for the long tier, which runs where nothing else does,
/// since a machine with more to do than it can is not fair itself: there the slowest process makes
/// at least 0.6 of the cycles of the fastest, in one of three tries.
fn assert_fair(names: u32) {
    if std::env::var_os("LEASEHOLD_DEEP").is_none() {
        // A busy machine can stall a process for all of a short run.
        let mut runs = [1, 4, 16].into_iter();
        assert!(runs.any(|it| crowd(names, it)[0] > 0), "one has no turn");
        return;
    }
    let fair = (0..3).any(|_| {
        let cycles = crowd(names, 4);
        cycles[0] * 10 >= cycles[CROWD - 1] * 6
    });
    assert!(fair, "three times in a row");
}

#[test]
fn one_name_is_shared_fairly_without_overlap() {
    assert_fair(1);
}

#[test]
fn ten_thousand_names_are_shared_fairly_without_overlap() {
    assert_fair(10_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn ten_thousand_names_are_held_at_once() {
    let home = tempdir().unwrap();
    let url = file_url(home.path());
    // However long one of them takes on a machine with much else to do.
    let builder = Client::builder().call_timeout(Duration::from_secs(60));
    // If renewals fell behind there, the client would shed the tries.
    let builder = builder.ttl(Duration::from_secs(600));
    let client = builder.connect(&url).await.unwrap();
    let mut guards = Vec::new();
    for number in 0..10_000 {
        let lock = client.lock(format!("n{number:05}"));
        guards.push(lock.try_acquire().await.unwrap());
    }
    let other = connect_with_defaults(&url).await;
    let found = other.list("n").await.unwrap();
    assert_eq!(found.len(), 10_000);
    assert!(
        found
            .iter()
            .zip(0..)
            .all(|(status, number)| status.name == format!("n{number:05}"))
    );
    for guard in &guards {
        guard.check().unwrap();
    }
    drop(client);
    for guard in guards {
        guard.release().await.unwrap();
    }
    assert!(other.list("").await.unwrap().is_empty());
}
