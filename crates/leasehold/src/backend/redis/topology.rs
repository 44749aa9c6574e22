//! Where a server listens, and who knows which server it is.

use std::{
    fmt,
    path::PathBuf,
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use crate::backend::common::login::password::Password;

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Address {
    Tcp { host: String, port: u16, tls: bool },
    Unix(PathBuf),
}

/// Which servers have the locks.
#[derive(Clone, Debug)]
pub(super) enum Topology {
    /// The one at the address.
    Alone,
    /// The primary that Sentinels name.
    Sentinel(Sentinels),
    /// The primaries of the cluster that these are members of.
    Cluster(Vec<Address>),
    /// The one at the address, which is a primary of a cluster.
    Member,
}

/// What a cluster's slot map knows of one primary. The default stands for a server that has all slots.
#[derive(Debug, Default)]
pub(super) struct Shard {
    pub(super) lowest_slot: AtomicU16,
}

impl Shard {
    /// The slot of its epoch key.
    pub(super) fn slot(&self) -> u16 {
        self.lowest_slot.load(Ordering::SeqCst)
    }
}

/// Those that watch a primary and its replicas.
#[derive(Clone)]
pub(super) struct Sentinels {
    pub(super) addresses: Vec<Address>,
    /// What they call the primary.
    pub(super) service: String,
    pub(super) username: Option<String>,
    pub(super) password: Option<Password>,
}

impl Topology {
    /// The default TTL where a replica takes over. By default, Sentinel waits 30 s before it replaces
    /// a primary, and a cluster 15 s.
    pub(super) const FAILOVER_TTL: Duration = Duration::from_secs(90);

    pub(super) fn failover_ttl(&self) -> Option<Duration> {
        matches!(self, Self::Sentinel(_) | Self::Cluster(_)).then_some(Self::FAILOVER_TTL)
    }
}

impl Address {
    /// The same kind of address elsewhere.
    pub(super) fn with_host(&self, host: &str, port: u16) -> Self {
        Self::Tcp {
            host: host.into(),
            port,
            tls: self.has_tls(),
        }
    }

    /// The same host at another port.
    pub(super) fn with_port(&self, port: u16) -> Self {
        match self {
            Self::Tcp { host, .. } => self.with_host(host, port),
            Self::Unix(_) => self.with_host("127.0.0.1", port),
        }
    }

    pub(super) fn host(&self) -> Option<String> {
        match self {
            Self::Tcp { host, .. } => Some(host.clone()),
            Self::Unix(_) => None,
        }
    }

    pub(super) const fn scheme(&self) -> &'static str {
        match self {
            Self::Tcp { tls: false, .. } => "redis",
            Self::Tcp { tls: true, .. } => "rediss",
            Self::Unix(_) => "redis+unix",
        }
    }

    pub(super) fn write_url(&self, f: &mut fmt::Formatter<'_>, database: u32) -> fmt::Result {
        let scheme = self.scheme();
        match self {
            Self::Tcp { .. } => write!(f, "{scheme}://{self}/{database}"),
            Self::Unix(_) => write!(f, "{scheme}://{self}?db={database}"),
        }
    }

    pub(super) const fn has_tls(&self) -> bool {
        matches!(self, Self::Tcp { tls: true, .. })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port, .. } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp { host, port, .. } => write!(f, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(f),
        }
    }
}

/// Their addresses and the name of what they watch.
impl fmt::Display for Sentinels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", listed(&self.addresses), self.service)
    }
}

impl fmt::Debug for Sentinels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// `host:port,host:port`.
pub(super) fn listed(addresses: &[Address]) -> String {
    let all: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    all.join(",")
}
