//! The stores that the conformance suite runs on, one per backend.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use leasehold::{
    backend::{
        Backend, Failure, bucket, etcd, file, kubernetes, memory, mysql, node::Node, postgres,
        redis, redlock, zookeeper,
    },
    clock::Clock,
};
use leasehold_testkit::{
    conformance::{SOON, Topology, client::patient},
    deployments::Kind,
    servers::redis::RedisServer,
};
use object_store::memory::InMemory;

pub mod shared;

/// `config` with timeouts that a busy machine does not exceed.
macro_rules! patient {
    ($config:expr) => {
        $config.with_connect_timeout(SOON).with_call_timeout(SOON)
    };
}

/// Connects with the timeouts of a [`patient()`] client, which does not pass its own
/// to a backend that it is given.
///
/// # Errors
///
/// If the store cannot be reached.
///
/// # Panics
///
/// If `kind` lacks the capability `proxy`.
pub async fn patient_backend(kind: Kind, url: &str) -> Result<Arc<dyn Backend>, Failure> {
    macro_rules! connect {
        ($store:ident::$type:ident) => {{
            let config = patient!($store::Config::from_url(url)?);
            Box::pin($store::$type::connect(config))
                .await
                .map(|it| Arc::new(it) as Arc<dyn Backend>)
        }};
    }
    match kind {
        Kind::Bucket => connect!(bucket::Bucket),
        Kind::Etcd => connect!(etcd::Etcd),
        Kind::Kubernetes => connect!(kubernetes::Kubernetes),
        Kind::Mysql => connect!(mysql::Mysql),
        Kind::Postgres => connect!(postgres::Postgres),
        Kind::Redis => connect!(redis::Redis),
        Kind::ZooKeeper => connect!(zookeeper::ZooKeeper),
        Kind::Redlock => {
            let config = redlock::Config::from_url(url)?;
            let mut nodes: Vec<Arc<dyn Node>> = Vec::new();
            for url in &config.nodes {
                let node = patient!(redis::Config::from_url(url)?);
                nodes.push(Arc::new(redis::RedisNode::start(node)));
            }
            let settings = config.settings.with_connect_timeout(SOON);
            redlock::Redlock::connect(nodes, settings)
                .await
                .map(|it| Arc::new(it) as Arc<dyn Backend>)
        }
        _ => panic!("{kind:?} has no proxy"),
    }
}

/// The memory store, in paused time.
#[derive(Debug)]
pub struct Memory(memory::Memory);

impl Topology for Memory {
    type Backend = memory::Memory;

    const VIRTUAL: bool = true;

    async fn start() -> Self {
        Self(memory::Memory::new())
    }

    async fn connect(&self) -> Self::Backend {
        self.0.clone()
    }
}

/// The file store, each handle being a process to the others.
#[derive(Debug)]
pub struct File(tempfile::TempDir);

impl Topology for File {
    type Backend = file::File;

    async fn start() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    async fn connect(&self) -> Self::Backend {
        let config = file::Config::new(self.0.path().join("locks.db"));
        let config = config.with_connect_limit(SOON).with_limit(SOON);
        file::File::open(config).await.expect("a new file")
    }
}

/// One Redis server.
#[derive(Debug)]
pub struct Redis(RedisServer);

impl Topology for Redis {
    type Backend = redis::Redis;

    async fn start() -> Self {
        Self(RedisServer::start())
    }

    async fn connect(&self) -> Self::Backend {
        join(&under(&self.0.url(), "lock:")).await
    }
}

/// Redis servers that Sentinels watch, which all cases share, each under a prefix of its own.
#[derive(Debug)]
pub struct Sentinel(redis::Config);

impl Topology for Sentinel {
    type Backend = redis::Redis;

    async fn start() -> Self {
        let (servers, prefix) = shared::sentinel();
        Self(under(&servers.url(), &prefix))
    }

    async fn connect(&self) -> Self::Backend {
        join(&self.0).await
    }
}

/// A Redis cluster that all cases share, each under a prefix of its own.
#[derive(Debug)]
pub struct Cluster(redis::Config);

impl Topology for Cluster {
    type Backend = redis::Redis;

    async fn start() -> Self {
        let (servers, prefix) = shared::cluster();
        Self(under(&servers.url(), &prefix))
    }

    async fn connect(&self) -> Self::Backend {
        join(&self.0).await
    }
}

fn under(url: &str, prefix: &str) -> redis::Config {
    let config = redis::Config::from_url(url).expect("the URL of servers");
    config.with_prefix(prefix).expect("a prefix")
}

async fn join(config: &redis::Config) -> redis::Redis {
    let joined = redis::Redis::connect(patient!(config.clone()));
    joined.await.expect("servers that run")
}

/// Three Redis servers that vote.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs)] // tests stop and start its servers
pub struct Redlock(pub Vec<RedisServer>);

impl Redlock {
    /// So many servers, which nobody has told that they have just been started.
    #[must_use]
    pub fn unknown(nodes: usize) -> Self {
        Self((0..nodes).map(|_| RedisServer::start()).collect())
    }

    /// So many servers that can be used at once.
    ///
    /// # Panics
    ///
    /// If they cannot.
    #[must_use]
    pub fn of(nodes: usize) -> Self {
        let this = Self::unknown(nodes);
        let url = this.url();
        // On a thread of its own: callers may be on a runtime, which cannot be blocked.
        let declared = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let declared = patient().first_start(&url);
            runtime.expect("a runtime").block_on(declared)
        });
        declared.join().expect("no panic").expect("new servers");
        this
    }

    /// Nodes that begin to connect to the servers.
    ///
    /// # Panics
    ///
    /// Outside of a runtime.
    #[must_use]
    pub fn nodes(&self) -> Vec<Arc<dyn Node>> {
        let node = |server: &RedisServer| -> Arc<dyn Node> {
            let config = redis::Config::from_url(&server.url()).expect("the URL of a server");
            Arc::new(redis::RedisNode::start(config))
        };
        self.0.iter().map(node).collect()
    }

    /// Where they are, as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        let addresses: Vec<String> = self.0.iter().map(|it| it.address().to_string()).collect();
        format!("redlock://{}", addresses.join(","))
    }
}

impl Topology for Redlock {
    type Backend = redlock::Redlock;

    async fn start() -> Self {
        Self::of(3)
    }

    async fn connect(&self) -> Self::Backend {
        let settings = redlock::Settings::new().with_max_ttl(Duration::from_secs(600));
        redlock::Redlock::connect(self.nodes(), settings.with_connect_timeout(SOON))
            .await
            .expect("servers that run")
    }
}

/// An etcd that all cases share, each under a prefix of its own.
#[derive(Debug)]
pub struct Etcd(etcd::Config);

impl Topology for Etcd {
    type Backend = etcd::Etcd;

    async fn start() -> Self {
        let (cluster, prefix) = shared::etcd();
        let config = etcd::Config::from_url(&cluster.url()).expect("the URL of a cluster");
        Self(config.with_prefix(&prefix).expect("a prefix"))
    }

    async fn connect(&self) -> Self::Backend {
        etcd::Etcd::connect(patient!(self.0.clone()))
            .await
            .expect("members that run")
    }
}

/// Objects in memory, in paused time.
#[derive(Debug)]
pub struct Bucket(bucket::Config);

impl Topology for Bucket {
    type Backend = bucket::Bucket;

    const VIRTUAL: bool = true;

    async fn start() -> Self {
        let config = bucket::Config::from_store(Arc::new(InMemory::new()), "locks");
        let config = config.expect("a folder").with_look_every(LOOK_EVERY);
        Self(config.with_clock(Clock::virtual_time()))
    }

    async fn connect(&self) -> Self::Backend {
        let connected = bucket::Bucket::connect(self.0.clone());
        connected.await.expect("objects in memory")
    }
}

/// Cases wait for as many looks as in earnest, and not for as long.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A server with the API of S3 that all cases share, each in a folder of its own. Each handle is on
/// another machine.
#[derive(Debug)]
pub struct S3(bucket::Config, AtomicU32);

impl Topology for S3 {
    type Backend = bucket::Bucket;

    async fn start() -> Self {
        let (server, prefix) = shared::s3();
        let url = server.url(prefix.trim_end_matches('/'));
        let config = bucket::Config::from_url(&url).expect("the URL of a server");
        Self(config.with_look_every(LOOK_EVERY), AtomicU32::new(0))
    }

    async fn connect(&self) -> Self::Backend {
        let machine = format!("machine-{}", self.1.fetch_add(1, Ordering::Relaxed));
        bucket::Bucket::connect(patient!(self.0.clone()).with_machine(&machine))
            .await
            .expect("a server that runs")
    }
}

/// A Kubernetes API server that all cases share, each in a namespace of its own. Each handle is on
/// another machine.
#[derive(Debug)]
pub struct Kubernetes(kubernetes::Config, AtomicU32);

impl Topology for Kubernetes {
    type Backend = kubernetes::Kubernetes;

    async fn start() -> Self {
        let (server, namespace) = shared::kubernetes();
        let config = kubernetes::Config::from_url(&server.url_at(server.address(), &namespace));
        Self(config.expect("the URL of a server"), AtomicU32::new(0))
    }

    async fn connect(&self) -> Self::Backend {
        let machine = format!("machine-{}", self.1.fetch_add(1, Ordering::Relaxed));
        kubernetes::Kubernetes::connect(patient!(self.0.clone()).with_machine(&machine))
            .await
            .expect("a server that runs")
    }
}

/// A MariaDB that all cases share, each under a prefix of its own. Each handle is on another
/// machine, so no clock is common.
#[derive(Debug)]
pub struct Mysql(mysql::Config, AtomicU32);

impl Topology for Mysql {
    type Backend = mysql::Mysql;

    async fn start() -> Self {
        let (server, prefix) = shared::mariadb();
        let config = mysql::Config::from_url(&server.url()).expect("the URL of a server");
        let config = config.with_prefix(&prefix).expect("a prefix");
        Self(config, AtomicU32::new(0))
    }

    async fn connect(&self) -> Self::Backend {
        let machine = format!("machine-{}", self.1.fetch_add(1, Ordering::Relaxed));
        mysql::Mysql::connect(patient!(self.0.clone()).with_machine(&machine))
            .await
            .expect("a server that runs")
    }
}

/// A PostgreSQL that all cases share, each with a schema of its own.
#[derive(Debug)]
pub struct Postgres(postgres::Config);

impl Topology for Postgres {
    type Backend = postgres::Postgres;

    async fn start() -> Self {
        let (server, schema) = shared::postgres();
        let config = postgres::Config::from_url(&server.url()).expect("the URL of a server");
        Self(config.with_schema(&schema).expect("a schema"))
    }

    async fn connect(&self) -> Self::Backend {
        postgres::Postgres::connect(patient!(self.0.clone()))
            .await
            .expect("a server that runs")
    }
}

/// A ZooKeeper that all cases share, each under a prefix of its own.
#[derive(Debug)]
pub struct ZooKeeper(String);

impl Topology for ZooKeeper {
    type Backend = zookeeper::ZooKeeper;

    async fn start() -> Self {
        let (servers, prefix) = shared::zookeeper();
        // Leases of some cases are long; what is left of a session must be longer.
        let options = "session_timeout=300s&sync_window=5s";
        Self(format!("{}/?{options}&prefix={prefix}", servers.url()))
    }

    async fn connect(&self) -> Self::Backend {
        let config = zookeeper::Config::from_url(&self.0).expect("the URL of a server");
        zookeeper::ZooKeeper::connect(patient!(config))
            .await
            .expect("a server that runs")
    }
}
