//! The table of deployments that Leasehold's own tests run on.
//!
//! [`on_deployments!`](crate::on_deployments!) makes a test of a scenario for each deployment that
//! has a capability, so no test lists servers itself.
//!
//! | Capability | Meaning |
//! |---|---|
//! | `any` | every deployment |
//! | `jobs` | It has minimum holds, and so runs jobs and keeps their records. |
//! | `network` | Clients reach it over TCP. |
//! | `proxy` | Clients connect only to the URL's hosts, so each client can have proxies of its own. |
//! | `swap` | Clients write by compare-and-swap, over a pool of connections. |
//! | `quorum` | Clients ask several independent servers. |

use std::{fmt, net::SocketAddr};

use leasehold::blocking::block_on;

use crate::{
    conformance::client::patient,
    servers::{
        EtcdCluster, KubernetesServer, MariadbServer, PostgresServer, RedisCluster, RedisServer,
        S3Server, SentinelSet, ZooKeeperEnsemble,
    },
};

/// Passes the table to the macro `$callback`.
#[doc(hidden)]
#[macro_export]
macro_rules! with_deployments {
    ($callback:ident) => {
        $callback! {
            bucket Bucket [any jobs network proxy swap]
            etcd Etcd [any jobs network proxy]
            file File [any jobs]
            kubernetes Kubernetes [any jobs network proxy swap]
            mysql Mysql [any jobs network proxy swap]
            postgres Postgres [any jobs network proxy swap]
            redis Redis [any jobs network proxy]
            redis_cluster RedisCluster [any jobs network]
            redis_sentinel RedisSentinel [any jobs network]
            redlock Redlock [any network proxy quorum]
            zookeeper ZooKeeper [any network proxy]
        }
    };
}

/// Makes a module with one test for each deployment that has a capability.
///
/// ```
/// # use leasehold_testkit::{deployments::Kind, on_deployments};
/// on_deployments! {
///     #[ignore = "soak"]
///     the_url_has_a_scheme: jobs => |kind: Kind| assert!(kind.start().url().contains(':'));
///     short: file redis;
///     slow: etcd postgres;
///     except: bucket kubernetes => "the reason why these cannot run it";
/// }
/// # fn main() {}
/// ```
///
/// The tests after `short` have no mark, those after `slow` have that mark, and the others have the
/// attribute. It and all three lists are optional.
/// A last line `also: NAME => EXPRESSION;` adds a test for a variant that only this scenario has.
#[macro_export]
macro_rules! on_deployments {
    (
        $(#[$tier:meta])?
        $name:ident: $capability:ident => $scenario:expr;
        $(short: $($short:ident)+;)?
        $(slow: $($slow:ident)+;)?
        $(except: $($($except:ident)+ => $reason:literal),*;)?
        $(also: $variant:ident => $run_variant:expr;)?
    ) => {
        mod $name {
            use super::*;

            fn run_on(kind: $crate::deployments::Kind) {
                ($scenario)(kind);
            }

            $crate::on_deployments! {
                @define ($) $capability [$(#[$tier])?]
                [$($($short)+)?] [$($($slow)+)?] [$($($($except)+)*)?]
            }
            $crate::with_deployments!(rows);
            $(test_on!($variant $run_variant);)?
        }
    };
    // `$d` is the dollar sign of the inner macros.
    (
        @define ($d:tt) $capability:ident [$($tier:tt)*]
        [$($short:ident)*] [$($slow:ident)*] [$($except:ident)*]
    ) => {
        macro_rules! test_on {
            $(($except $d run:expr) => {};)*
            $(($short $d run:expr) => {
                #[test]
                fn $short() {
                    $d run;
                }
            };)*
            $(($slow $d run:expr) => {
                #[test]
                #[ignore = "slow"]
                fn $slow() {
                    $d run;
                }
            };)*
            ($d name:ident $d run:expr) => {
                #[test]
                $($tier)*
                fn $d name() {
                    $d run;
                }
            };
        }

        macro_rules! rows {
            ($d name:ident $d kind:ident []) => {};
            ($d name:ident $d kind:ident [$capability $d($d rest:ident)*]) => {
                test_on!($d name run_on($crate::deployments::Kind::$d kind));
            };
            ($d name:ident $d kind:ident [$d other:ident $d($d rest:ident)*]) => {
                rows!($d name $d kind [$d($d rest)*]);
            };
            ($d($d name:ident $d kind:ident $d capabilities:tt)+) => {
                $d(rows!($d name $d kind $d capabilities);)+
            };
        }
    };
}

macro_rules! kinds {
    ($($name:ident $kind:ident [$($capability:ident)+])+) => {
        /// A row of the table.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(clippy::exhaustive_enums)] // a test that matches on it must handle a new row
        pub enum Kind {$(
            #[doc = concat!("Its tests are named `", stringify!($name), "`.")]
            $kind,
        )+}

        const TABLE: &[(Kind, &str, &[&str])] =
            &[$((Kind::$kind, stringify!($name), &[$(stringify!($capability)),+])),+];
    };
}

with_deployments!(kinds);

impl Kind {
    /// The deployments that have `capability`.
    pub fn with(capability: &str) -> impl Iterator<Item = Self> {
        let rows = TABLE.iter().filter(move |row| row.2.contains(&capability));
        rows.map(|row| row.0)
    }

    /// Whether it has `capability`.
    #[must_use]
    pub fn has(self, capability: &str) -> bool {
        Self::with(capability).any(|it| it == self)
    }

    /// The name of its tests.
    #[must_use]
    pub fn name(self) -> &'static str {
        TABLE[self as usize].1
    }

    /// Starts new servers, without TLS or a login.
    #[must_use]
    pub fn start(self) -> Servers {
        match self {
            Self::Bucket => {
                let server = S3Server::start();
                Servers::single(server.address(), move |at| server.url_at(at, "app"))
            }
            Self::Etcd => {
                let server = EtcdCluster::start(1);
                Servers::listed("etcd", vec![server.address(0)], server)
            }
            Self::File => {
                let folder = tempfile::tempdir().unwrap();
                let url = move |_: &_| format!("file:{}/locks.db", folder.path().display());
                Servers::new(Vec::new(), url)
            }
            Self::Kubernetes => {
                let server = KubernetesServer::start();
                let namespace = server.namespace();
                Servers::single(server.address(), move |at| server.url_at(at, &namespace))
            }
            Self::Mysql => {
                let server = MariadbServer::start();
                Servers::single(server.address(), move |at| server.url_at(at))
            }
            Self::Postgres => {
                let server = PostgresServer::start();
                Servers::single(server.address(), move |at| server.url_at(at))
            }
            Self::Redis => {
                let server = RedisServer::start();
                Servers::listed("redis", vec![server.address()], server)
            }
            Self::RedisCluster => {
                let cluster = RedisCluster::start();
                Servers::new(Vec::new(), move |_| cluster.url())
            }
            Self::RedisSentinel => {
                let set = SentinelSet::start();
                Servers::new(Vec::new(), move |_| set.url())
            }
            Self::Redlock => {
                let nodes = [(); 3].map(|()| RedisServer::start());
                let addresses = nodes.iter().map(RedisServer::address).collect();
                let servers = Servers::listed("redlock", addresses, nodes);
                let url = servers.url();
                // The caller may be on a runtime, which must not be blocked on.
                let declare = std::thread::spawn(move || block_on(patient().first_start(&url)));
                declare.join().unwrap().expect("new servers");
                servers
            }
            Self::ZooKeeper => {
                let server = ZooKeeperEnsemble::start(1);
                Servers::listed("zookeeper", vec![server.address(0)], server)
            }
        }
    }
}

/// A running deployment. Dropping it stops its servers.
pub struct Servers {
    addresses: Vec<SocketAddr>,
    /// Owns the servers.
    url_at: Box<UrlAt>,
}

type UrlAt = dyn Fn(&[SocketAddr]) -> String + Send + Sync;

impl Servers {
    /// The store's URL.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(&self.addresses)
    }

    /// What proxies can stand in front of. It is empty without the capability `proxy`.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The URL with `addresses` in place of [`Servers::addresses`].
    #[must_use]
    pub fn url_at(&self, addresses: &[SocketAddr]) -> String {
        (self.url_at)(addresses)
    }

    fn new(
        addresses: Vec<SocketAddr>,
        url_at: impl Fn(&[SocketAddr]) -> String + Send + Sync + 'static,
    ) -> Self {
        let url_at = Box::new(url_at);
        Self { addresses, url_at }
    }

    fn single(
        address: SocketAddr,
        url_at: impl Fn(SocketAddr) -> String + Send + Sync + 'static,
    ) -> Self {
        Self::new(vec![address], move |at| url_at(at[0]))
    }

    fn listed(
        scheme: &'static str,
        addresses: Vec<SocketAddr>,
        servers: impl Send + Sync + 'static,
    ) -> Self {
        Self::new(addresses, move |at| {
            let _running = &servers;
            let hosts = Vec::from_iter(at.iter().map(SocketAddr::to_string));
            format!("{scheme}://{}", hosts.join(","))
        })
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Servers").field(&self.url()).finish()
    }
}
