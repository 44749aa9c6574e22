//! What several stores share: URLs, settings, credentials, connecting, foreign text, notifications.

// Each store uses its own subset.
#![cfg_attr(
    not(all(
        unix,
        feature = "bucket",
        feature = "etcd",
        feature = "file",
        feature = "kubernetes",
        feature = "mysql-store",
        feature = "postgres-store",
        feature = "redis-tls",
        feature = "redlock",
        feature = "zookeeper"
    )),
    allow(dead_code, unused_imports, unused_macros)
)]

pub(crate) mod activity;
pub(crate) mod address;
pub(crate) mod clients;
pub(crate) mod dials;
pub(crate) mod duration;
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) mod epoch;
pub(crate) mod fetcher;
pub(crate) mod files;
pub(crate) mod gate;
pub(crate) mod graceful;
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) mod jdbc;
pub(crate) mod listeners;
pub(crate) mod net;
pub(crate) mod password;
pub(crate) mod prefix;
pub(crate) mod refusals;
pub(crate) mod releases;
pub(crate) mod setters;
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) mod skew;
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) mod sql;
pub(crate) mod ssl;
pub(crate) mod stall;
pub(crate) mod text;
pub(crate) mod tls;
pub(crate) mod url;
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) mod user;
pub(crate) mod warnings;
pub(crate) mod wire;
