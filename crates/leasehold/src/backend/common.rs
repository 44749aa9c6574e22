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

pub(crate) mod clients;
pub(crate) mod connection;
pub(crate) mod login;
pub(crate) mod settings;
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) mod sql;
pub(crate) mod text;
pub(crate) mod warnings;
