//! Open-loop load in virtual time: calls arrive at their rate whatever happens to earlier ones.
//!
//! `cargo test --lib driver::tests::load -- --nocapture` prints each case's figures.
//! `load/floors.md` has what their medians over many seeds must reach.

#![allow(clippy::print_stderr)]

use std::time::Duration;

mod case;
mod cases;
mod floors;
mod goodput;
mod ordinary;
mod releases;
mod service;
mod store;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
