//! What Prometheus reads: sums, and no series for single locks, of which there may be a million.

use std::{fmt::Write as _, time::Duration};

use leasehold::Status;

use crate::reader::What;

/// What has been seen to happen.
#[derive(Debug, Default)]
pub(super) struct Metrics {
    acquired: u64,
    released: u64,
    expired: u64,
    gave_up: u64,
}

impl Metrics {
    pub(super) const fn count(&mut self, what: What) {
        match what {
            What::Acquired => self.acquired += 1,
            What::Released => self.released += 1,
            What::Expired => self.expired += 1,
            What::GaveUp => self.gave_up += 1,
            What::Held | What::Waits => {}
        }
    }

    /// All metrics in Prometheus's text format.
    pub(super) fn text(&self, locks: &[&Status], answers: bool) -> String {
        let held = locks.iter().filter(|lock| !lock.is_free()).count();
        let waiting = || locks.iter().map(|lock| lock.waiting());
        let spans = locks.iter().flat_map(|lock| &lock.holders);
        let longest = spans.filter_map(|holder| holder.held_for).max();
        let longest = longest.unwrap_or(Duration::ZERO).as_secs();
        let gauges = [
            (
                "store_answers",
                "Whether the last poll of the store succeeded",
                u64::from(answers),
            ),
            ("store_locks_held", "Locks that are held", held as u64),
            (
                "store_waiting",
                "Waiters across all locks",
                waiting().sum::<usize>() as u64,
            ),
            (
                "store_longest_queue",
                "Waiters in the longest queue",
                waiting().max().unwrap_or(0) as u64,
            ),
            (
                "store_longest_hold_seconds",
                "Age of the oldest current hold",
                longest,
            ),
        ];
        let mut text = String::new();
        // While the store is unavailable the others are unknown.
        let known = if answers { &gauges[..] } else { &gauges[..1] };
        for (name, help, value) in known {
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                "# HELP leasehold_{name} {help}.\n# TYPE leasehold_{name} gauge\n\
                 leasehold_{name} {value}\n"
            );
        }
        let name = "leasehold_store_events_total";
        let _ = write!(
            text,
            "# HELP {name} Lock events observed.\n# TYPE {name} counter\n"
        );
        let counts = [
            (What::Acquired, self.acquired),
            (What::Released, self.released),
            (What::Expired, self.expired),
            (What::GaveUp, self.gave_up),
        ];
        for (what, count) in counts {
            let _ = writeln!(text, "{name}{{event=\"{}\"}} {count}", what.word());
        }
        text
    }
}
