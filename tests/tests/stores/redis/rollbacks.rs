//! Processes that contend for every lock type while their server loses writes, again and again.

use std::path::Path;

use leasehold_testkit::{
    checker::{Check, Violation},
    history::{Record, What},
    servers::Data,
    sim::dice::Dice,
};
use leasehold_tests::chaos::{Actors, Workload, assert_none, now};
use tokio::runtime::Runtime;

use super::crash::snapshotting;
use crate::common::{ACTOR, HISTORIES, rounds};

/// The holds are long enough for a crash to meet them.
pub(super) const EVERY_TYPE: Workload = Workload {
    names: &["a", "b", "rw", "pool"],
    processes: 3,
    tasks: 4,
    cycles: 0,
    ttl: std::time::Duration::from_secs(9),
    hold_ms: Some(400),
};

/// Fails on any violation, and prints how many holders were stopped.
pub(crate) fn check_history(actors: Actors) -> Vec<Record> {
    check_history_except(actors, |_| false)
}

pub(super) fn check_history_except(
    mut actors: Actors,
    is_accepted: fn(&Violation) -> bool,
) -> Vec<Record> {
    // A task with timed holds learns of a loss from its release.
    let errors = actors.stop();
    let is_loss = |it: &&String| it.starts_with("error Lost");
    let (failed, stopped) = (errors.len(), errors.iter().filter(is_loss).count());
    let (history, mut violations) = actors.finish(&Runtime::new().unwrap(), now());
    let count = |is: fn(&What) -> bool| history.iter().filter(|it| is(&it.what)).count();
    let holds = count(|it| matches!(it, What::Granted { .. }));
    let overlaps = violations.iter().filter(|it| it.check == Check::Overlap);
    eprintln!(
        "{}: {holds} holds, {stopped} stopped, {failed} failed calls, {} overlaps",
        std::thread::current().name().unwrap_or_default(),
        overlaps.count()
    );
    for accepted in violations.extract_if(.., |it| is_accepted(it)) {
        eprintln!("accepted: {}", accepted.seen);
    }
    assert_none(&violations, &history, Path::new(HISTORIES));
    history
}

fn crash(times: usize, saves: bool, data: Data) {
    let mut server = Runtime::new().unwrap().block_on(snapshotting());
    let mut actors = Actors::start_with(ACTOR, &server.url(), EVERY_TYPE, Dice::new(now()));
    for _ in 0..times {
        let grants = actors.grants();
        actors.wait_for_grants(grants + 10);
        if saves {
            server.cli(&["SAVE"]);
        }
        actors.wait_for_grants(grants + 20);
        server.restart(data);
    }
    check_history(actors);
}

#[test]
#[ignore = "slow"]
fn repeated_crashes_admit_no_second_holder() {
    crash(rounds(8, 50), true, Data::Kept);
}

#[test]
#[ignore = "slow"]
fn repeated_rollbacks_to_one_snapshot_admit_no_second_holder() {
    crash(rounds(4, 20), false, Data::Kept);
}

#[test]
#[ignore = "slow"]
fn emptied_servers_admit_no_second_holder() {
    crash(rounds(4, 20), false, Data::Lost);
}
