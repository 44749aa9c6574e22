//! The command as a user meets it: standard output and error, exit status, processes left behind.
//!
//! Without the feature `system-tests`, tests use only the file store and the system's basic tools.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::disallowed_methods,
    clippy::print_stderr,
    missing_docs
)]
// Some shared helpers serve only the modules that are left out.
#![cfg_attr(not(feature = "system-tests"), allow(dead_code))]

#[cfg(feature = "system-tests")]
mod browser;
#[cfg(feature = "system-tests")]
mod bucket;
#[cfg(feature = "system-tests")]
mod crontab;
#[cfg(feature = "system-tests")]
mod dashboard;
mod descendants;
#[cfg(feature = "system-tests")]
mod doctor;
#[cfg(feature = "system-tests")]
mod fence;
mod file;
#[cfg(feature = "system-tests")]
mod growth;
mod guard;
mod hold;
mod input;
mod install;
#[cfg(feature = "system-tests")]
mod interface;
#[cfg(feature = "system-tests")]
mod jobs;
mod kit;
mod leases;
mod lost;
mod manual;
mod modes;
#[cfg(feature = "system-tests")]
mod outage;
#[cfg(feature = "system-tests")]
mod password;
#[cfg(feature = "system-tests")]
mod pictures;
mod queue;
mod recipes;
#[cfg(feature = "system-tests")]
mod redis;
#[cfg(feature = "system-tests")]
mod redlock;
#[cfg(feature = "system-tests")]
mod released;
mod run;
#[cfg(feature = "system-tests")]
mod serve;
mod show;
mod signals;
mod terminal;
#[cfg(feature = "system-tests")]
mod troubleshooting;
mod urls;
mod watch;
#[cfg(feature = "system-tests")]
mod zombies;
#[cfg(feature = "system-tests")]
mod zookeeper;
