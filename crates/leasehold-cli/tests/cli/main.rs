//! The command as a user meets it: standard output and error, exit status, processes left behind.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::disallowed_methods,
    clippy::print_stderr,
    missing_docs
)]

#[cfg(feature = "serve")]
mod browser;
mod bucket;
mod crontab;
mod descendants;
mod doctor;
mod fence;
mod file;
mod guard;
mod hold;
mod input;
mod install;
mod jobs;
mod kit;
mod leases;
mod lost;
mod manual;
mod modes;
mod outage;
mod password;
#[cfg(feature = "serve")]
mod pictures;
mod queue;
mod recipes;
mod redis;
mod redlock;
#[cfg(feature = "serve")]
mod released;
mod run;
#[cfg(feature = "serve")]
mod serve;
mod show;
mod signals;
mod terminal;
mod urls;
mod watch;
mod zombies;
mod zookeeper;
