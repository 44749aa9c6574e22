//! Processes at one file.

mod crash;
mod crowd;
mod fork;
mod refused;
mod signals;
mod users;
