//! Real resources behind one interface, for the tests of the checking side.

use leasehold::{
    FencingToken,
    backend::bucket,
    fence::{Fence, Pass, Result, etcd, object_store::Objects, redis::Redis, zookeeper::Nodes},
};

pub mod actor;
pub mod http;
pub mod mysql;
pub mod postgres;
pub mod sqlite;

/// Calls an async function, generic over [`Fence`], with the resource at `folder:PATH`,
/// `sqlite:PATH`, `etcd://…`, `http://…`, `mysql://…`, `postgres://…`, `redis://…`, `s3://…` or
/// `zookeeper://…`.
#[macro_export]
macro_rules! with_fence {
    ($place:expr, $fence:ident => $then:expr) => {{
        use $crate::fence;
        let url: &str = $place;
        match url.split_once(':').expect("a kind") {
            ("etcd", _) => {
                let $fence = fence::keys(url).await;
                $then
            }
            ("folder", path) => {
                let $fence = leasehold::fence::file::Folder::new(path);
                $then
            }
            ("http", address) => {
                let $fence = fence::http::Remote::new(address.trim_start_matches('/').into());
                $then
            }
            ("mysql", _) => {
                let $fence = fence::mysql::Mysql::open(url).await;
                $then
            }
            ("s3", _) => {
                let $fence = fence::objects(url);
                $then
            }
            ("postgres", _) => {
                let $fence = fence::postgres::Postgres::open(url).await;
                $then
            }
            ("redis", _) => {
                let $fence = fence::redis(url).await;
                $then
            }
            ("sqlite", path) => {
                let $fence = fence::sqlite::Sqlite::open(path.as_ref());
                $then
            }
            ("zookeeper", servers) => {
                let $fence = fence::nodes(servers.trim_start_matches('/')).await;
                $then
            }
            (other, _) => panic!("no resource is called {other}"),
        }
    }};
}

/// The keys of the etcd at `url`.
///
/// # Panics
///
/// If it does not answer.
pub async fn keys(url: &str) -> etcd::Keys {
    let config = etcd::Config::from_url(url).expect("a URL");
    etcd::Keys::connect(&config)
        .await
        .expect("the server answers")
}

/// The nodes of the ZooKeeper at `servers`.
///
/// # Panics
///
/// If it does not answer.
pub async fn nodes(servers: &str) -> Nodes {
    let client = zookeeper_client::Client::connect(servers).await;
    Nodes::new(client.expect("the server answers"), "/fenced").expect("a path")
}

/// The objects of the bucket at `url`.
///
/// # Panics
///
/// If it is no such URL.
#[must_use]
pub fn objects(url: &str) -> Objects {
    let config = bucket::Config::from_url(url).expect("a URL");
    Objects::new(config.store())
}

/// The keys of the server at `url`.
///
/// # Panics
///
/// If it does not answer.
pub async fn redis(url: &str) -> Redis<redis::aio::MultiplexedConnection> {
    let client = redis::Client::open(url).expect("a URL");
    let connection = client.get_multiplexed_async_connection();
    Redis::new(connection.await.expect("the server answers"))
}

/// The same resource without the fence, for comparison: it sees one and the same fencing token
/// from everybody, so it lets everybody in.
#[derive(Clone, Debug)]
pub struct Unfenced<F>(F);

impl<F> Unfenced<F> {
    /// Opens `fence` for everybody.
    pub const fn new(fence: F) -> Self {
        Self(fence)
    }
}

impl<F: Fence> Fence for Unfenced<F> {
    type Claim = F::Claim;

    async fn claim(&self, resource: &str, pass: impl Into<Pass> + Send) -> Result<F::Claim> {
        pass.into().for_resource(resource)?;
        self.0.claim(resource, FencingToken::MAX).await
    }
}
