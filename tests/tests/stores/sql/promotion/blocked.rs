//! For how long a free name stays blocked, by a history.

use std::{collections::BTreeMap, time::Duration};

use leasehold_testkit::history::{Record, What};
use leasehold_tests::chaos::MIN_HOLD;

/// For each name, the longest time in which somebody waited for it, and nobody held it or had a
/// minimum hold. That includes the time to notice a failover, and the grace period.
pub(super) fn longest(history: &[Record]) -> BTreeMap<&str, Duration> {
    let mut calls = BTreeMap::new();
    // For each name, when its numbers of waiters and holders change.
    let mut changes = BTreeMap::<_, Vec<(u64, i32, i32)>>::new();
    for record in history {
        let (call, at) = ((&record.process, record.op), record.at);
        if let What::Asked { name, .. } = &record.what {
            calls.insert(call, name.as_str());
        }
        let Some(&name) = calls.get(&call) else {
            continue;
        };
        let changes = changes.entry(name).or_default();
        match record.what {
            What::Asked { .. } => changes.push((at, 1, 0)),
            What::Refused => changes.push((at, -1, 0)),
            What::Granted { .. } if name.starts_with("kept") => {
                changes.extend([(at, -1, 2), (at + MIN_HOLD.as_nanos() as u64, 0, -1)]);
            }
            What::Granted { .. } => changes.push((at, -1, 1)),
            What::Adopted { .. } => changes.push((at, 0, 1)),
            What::Release { .. } => changes.push((at, 0, -1)),
            _ => {}
        }
    }
    let longest = |(name, changes)| (name, longest_gap(changes));
    changes.into_iter().map(longest).collect()
}

fn longest_gap(mut changes: Vec<(u64, i32, i32)>) -> Duration {
    changes.sort_by_key(|(at, ..)| *at);
    let (mut waiters, mut holders, mut since, mut longest) = (0, 0, None, 0);
    for (at, more_waiters, more_holders) in changes {
        longest = longest.max(at - since.unwrap_or(at));
        (waiters, holders) = (waiters + more_waiters, holders + more_holders);
        since = (waiters > 0 && holders == 0).then(|| since.unwrap_or(at));
    }
    Duration::from_nanos(longest)
}
