//! Processes at one file.

mod crash;
mod crowd;
mod fork;
mod readers;
mod refused;
mod signals;
mod users;
