//! The list of scenes, and the servers that they need.

use std::fmt;

use anyhow::{Context, Result};
use leasehold_testkit::servers::find;

use crate::{basic, failover, pause, quorum};

/// Displays its number and title.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scene {
    Basic = 1,
    Pause,
    Failover,
    Redlock,
    Etcd,
    ZooKeeper,
}

impl Scene {
    pub(crate) const ALL: [Self; 6] = [
        Self::Basic,
        Self::Pause,
        Self::Failover,
        Self::Redlock,
        Self::Etcd,
        Self::ZooKeeper,
    ];

    pub(crate) fn parse(number: &str) -> Result<Self> {
        let mut scenes = Self::ALL.into_iter();
        let last = scenes.len();
        scenes
            .find(|&scene| number.parse() == Ok(scene as usize))
            .with_context(|| format!("there is no scene {number:?}; choose from 1 to {last}"))
    }

    /// What must be installed before it can play.
    pub(crate) fn missing_server(self) -> Option<&'static str> {
        let has = |program| find(program).is_some();
        let (is_installed, server) = match self {
            Self::Basic | Self::Pause | Self::Failover | Self::Redlock => (
                has("redis-server") || has("valkey-server"),
                "Redis or Valkey (Debian: apt-get install redis-server)",
            ),
            Self::Etcd => (has("etcd"), "etcd (Debian: apt-get install etcd-server)"),
            Self::ZooKeeper => (
                has("java") && has("zookeeper.jar"),
                "ZooKeeper (Debian: apt-get install default-jre-headless libzookeeper-java)",
            ),
        };
        (!is_installed).then_some(server)
    }

    pub(crate) async fn play(self) -> Result<()> {
        match self {
            Self::Basic => basic::play().await,
            Self::Pause => pause::play().await,
            Self::Failover => failover::play().await,
            Self::Redlock => quorum::redlock().await,
            Self::Etcd => quorum::etcd().await,
            Self::ZooKeeper => quorum::zookeeper().await,
        }
    }
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let title = match self {
            Self::Basic => "A lock is a key with an owner and a TTL",
            Self::Pause => "A paused holder writes too late, unless the write is fenced",
            Self::Failover => "A lock survives a crash of Redis, unless its holder is cut off",
            Self::Redlock => "Redlock keeps one holder when a server dies",
            Self::Etcd => "etcd keeps one holder when its leader dies",
            Self::ZooKeeper => "ZooKeeper keeps one holder when its leader dies",
        };
        write!(f, "{}. {title}", *self as usize)
    }
}
