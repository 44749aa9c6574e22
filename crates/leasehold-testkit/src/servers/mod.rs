//! Real servers for the time of a test: started on a reserved local port in a temporary directory,
//! and stopped when dropped or when the test's process ends, whichever way it ends.

use std::path::PathBuf;

pub use self::{
    authority::{Authority, Identity},
    cluster::RedisCluster,
    etcd::{EtcdCluster, EtcdOptions, EtcdProxy},
    kubernetes::KubernetesServer,
    mariadb::MariadbServer,
    port::{Port, refusing_address},
    postgres::{PgBouncer, PostgresServer},
    process::pause_client,
    programs::{PREVIOUS_RELEASE, find},
    redis::{Data, RedisServer},
    s3::S3Server,
    sentinel::SentinelSet,
    twemproxy::Twemproxy,
    zookeeper::{ZooKeeperEnsemble, ZooKeeperOptions},
};

pub mod cluster;
pub mod etcd;
pub mod kubernetes;
pub mod mariadb;
pub mod postgres;
pub mod redis;
pub mod s3;
pub mod sentinel;
pub mod zookeeper;

mod account;
mod ask;
mod authority;
mod child_guard;
mod home;
mod links;
mod member;
mod port;
mod process;
mod programs;
mod ready;
mod resp;
mod snapshot;
mod twemproxy;

/// Like [`find`], for a program that the test cannot run without.
///
/// # Panics
///
/// If it is missing. Outside CI, `cargo xtask test` then reports the test as skipped.
#[must_use]
pub fn require(program: &str) -> PathBuf {
    find(program).unwrap_or_else(|| panic!("{}", programs::missing_message(program)))
}

/// The CLI of the previous release, as [`require`] finds it.
#[must_use]
pub fn previous_cli() -> PathBuf {
    require(&format!("leasehold-{PREVIOUS_RELEASE}"))
}
