//! What Prometheus reads: sums, and no series for single locks, of which there may be a million.

use std::{
    fmt::{Display, Write as _},
    time::Duration,
};

use leasehold::{JobRecord, Status};

use crate::{
    reader::What,
    records::{self, State},
};

const STATES: [State; 5] = [
    State::Held,
    State::Kept,
    State::Running,
    State::Finished,
    State::Crashed,
];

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
            What::Held | What::Waits | What::Finished | What::Crashed => {}
        }
    }

    /// The store's metrics in Prometheus's text format.
    pub(super) fn text(&self, locks: &[Status], jobs: &[JobRecord], answers: bool) -> String {
        let held = locks.iter().filter(|lock| !lock.is_free()).count();
        let waiting = || locks.iter().map(Status::waiting);
        let holders = locks.iter().flat_map(|lock| {
            let job = records::find(jobs, &lock.name);
            lock.holders
                .iter()
                .map(move |it| (State::of(it, job), it.held_for))
        });
        let active = holders.clone().filter(|it| it.0.is_active());
        let longest = active.filter_map(|it| it.1).max();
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
                "Age of the oldest hold that has neither finished nor crashed",
                longest,
            ),
        ];
        let mut text = String::new();
        // While the store is unavailable the others are unknown.
        let known = if answers { &gauges[..] } else { &gauges[..1] };
        for (name, help, value) in known {
            text += &gauge(name, help, [(String::new(), value)]);
        }
        if answers {
            let counts = STATES.map(|state| {
                let count = holders.clone().filter(|it| it.0 == state).count();
                (format!("{{state=\"{}\"}}", state.word()), count)
            });
            text += &gauge("store_holders", "Holders by state", counts);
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

/// One gauge. Each series is its labels, in braces, and its value.
pub(super) fn gauge(
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (String, impl Display)>,
) -> String {
    let mut text = format!("# HELP leasehold_{name} {help}.\n# TYPE leasehold_{name} gauge\n");
    for (labels, value) in series {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "leasehold_{name}{labels} {value}");
    }
    text
}
