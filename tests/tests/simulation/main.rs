//! The seeded simulation: thousands of schedules, kept seeds, and drivers and stores that are
//! broken on purpose.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

use std::ops::Range;

use leasehold_tests::schedules::Simulated;

mod memory;
mod once_per;
mod redis;
mod register;
mod scenarios;

/// As many schedules as a normal run has time for; `LEASEHOLD_DEEP` is how many times as many more.
fn seeds(store: Simulated) -> Range<u64> {
    let deep = std::env::var("LEASEHOLD_DEEP").map_or(0, |more| more.parse().unwrap_or(100));
    0..store.few() * (1 + deep)
}
