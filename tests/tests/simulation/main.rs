//! The seeded simulation: thousands of schedules, kept seeds, and drivers and stores that are
//! broken on purpose.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

use std::ops::Range;

use leasehold_tests::schedules::Simulated;

mod cron;
mod job_records;
mod memory;
mod metrics;
mod once_per;
mod ordered_queue;
mod progress;
mod reclaim;
mod redis;
mod redlock;
mod register;
mod scenarios;
mod sequences;

/// The short tier plays a quarter of a batch of schedules; `LEASEHOLD_DEEP` adds batches to a whole one.
fn seeds(store: Simulated) -> Range<u64> {
    match std::env::var("LEASEHOLD_DEEP") {
        Ok(more) => 0..store.few() * (1 + more.parse().unwrap_or(100)),
        Err(_) => 0..store.few() / 4,
    }
}
