//! The Redis store against real servers.

#![allow(clippy::unwrap_used, clippy::print_stderr, clippy::disallowed_methods)]

mod access;
mod cluster;
mod cold;
mod commands;
pub(crate) mod cost;
mod crash;
mod crowd;
mod differential;
mod failover;
mod faults;
pub(crate) mod flush;
mod full;
mod health;
mod loading;
mod losses;
mod moved;
mod newcomers;
mod notes;
mod odd_names;
pub(crate) mod peer;
mod refused;
mod releases;
mod replicas;
pub(crate) mod rollbacks;
mod rotation;
mod scripts;
mod sentinel;
mod strangers;
mod tls;
mod together;
mod wrapped;
