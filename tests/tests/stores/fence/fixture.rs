//! A resource of each kind, alive for as long as the test that uses it.

use std::{any::Any, sync::Once};

use leasehold::{
    FencingToken,
    fence::{Claim, Fence},
};
use leasehold_testkit::servers::RedisServer;
use leasehold_tests::{
    fence::{self, mysql::Mysql, postgres::Postgres, sqlite::Sqlite},
    topology::shared,
    with_fence,
};
use tempfile::{TempDir, tempdir};
use tokio::runtime::Runtime;

/// Where a resource is, and what keeps it there.
pub(crate) struct Fixture {
    pub(crate) place: String,
    _keep: Box<dyn Any + Send + Sync>,
}

impl Fixture {
    fn new(place: impl Into<String>, keep: impl Any + Send + Sync) -> Self {
        Self {
            place: place.into(),
            _keep: Box::new(keep),
        }
    }

    fn in_folder(kind: &str, folder: TempDir) -> Self {
        let path = folder.path().to_str().unwrap().to_owned();
        Self::new(format!("{kind}:{path}"), folder)
    }

    /// What a resource contains in the end.
    pub(crate) async fn content(&self, resource: &str) -> String {
        let content = with_fence!(&self.place, fence => {
            let mut last = fence.claim(resource, FencingToken::MAX).await.unwrap();
            last.read().await.unwrap()
        });
        String::from_utf8(content).unwrap()
    }
}

pub(crate) fn folder() -> Fixture {
    Fixture::in_folder("folder", tempdir().unwrap())
}

pub(crate) fn objects() -> Fixture {
    Fixture::new(shared::s3().0.url(""), ())
}

pub(crate) fn sqlite() -> Fixture {
    let folder = tempdir().unwrap();
    let path = folder.path().join("cells.db");
    Sqlite::open(&path).prepare();
    Fixture::new(format!("sqlite:{}", path.display()), folder)
}

pub(crate) fn http() -> Fixture {
    let runtime = Runtime::new().unwrap();
    let address = runtime.block_on(fence::http::serve());
    Fixture::new(format!("http://{address}"), runtime)
}

pub(crate) fn redis() -> Fixture {
    let server = RedisServer::start();
    Fixture::new(server.url(), server)
}

pub(crate) fn postgres() -> Fixture {
    static TABLES: Once = Once::new();
    let url = shared::postgres().0.url();
    TABLES.call_once(|| run(async { Postgres::open(&url).await.prepare().await }));
    Fixture::new(url, ())
}

pub(crate) fn mariadb() -> Fixture {
    static TABLES: Once = Once::new();
    let url = shared::mariadb().0.url();
    TABLES.call_once(|| run(async { Mysql::open(&url).await.prepare().await }));
    Fixture::new(url, ())
}

pub(crate) fn etcd() -> Fixture {
    Fixture::new(shared::etcd().0.url(), ())
}

pub(crate) fn zookeeper() -> Fixture {
    Fixture::new(shared::zookeeper().0.url(), ())
}

pub(crate) fn run<T>(work: impl Future<Output = T>) -> T {
    Runtime::new().unwrap().block_on(work)
}

pub(crate) fn token(number: u64) -> FencingToken {
    FencingToken::new(number).unwrap()
}
