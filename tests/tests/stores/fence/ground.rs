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
pub(crate) struct Ground {
    pub(crate) place: String,
    _keep: Box<dyn Any + Send + Sync>,
}

impl Ground {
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

pub(crate) fn folder() -> Ground {
    Ground::in_folder("folder", tempdir().unwrap())
}

pub(crate) fn objects() -> Ground {
    Ground::new(shared::s3().0.url(""), ())
}

pub(crate) fn sqlite() -> Ground {
    let folder = tempdir().unwrap();
    let path = folder.path().join("cells.db");
    Sqlite::open(&path).prepare();
    Ground::new(format!("sqlite:{}", path.display()), folder)
}

pub(crate) fn http() -> Ground {
    let runtime = Runtime::new().unwrap();
    let address = runtime.block_on(fence::http::serve());
    Ground::new(format!("http://{address}"), runtime)
}

pub(crate) fn redis() -> Ground {
    let server = RedisServer::start();
    Ground::new(server.url(), server)
}

pub(crate) fn postgres() -> Ground {
    static TABLES: Once = Once::new();
    let url = shared::postgres().0.url();
    TABLES.call_once(|| run(async { Postgres::open(&url).await.prepare().await }));
    Ground::new(url, ())
}

pub(crate) fn mariadb() -> Ground {
    static TABLES: Once = Once::new();
    let url = shared::mariadb().0.url();
    TABLES.call_once(|| run(async { Mysql::open(&url).await.prepare().await }));
    Ground::new(url, ())
}

pub(crate) fn etcd() -> Ground {
    Ground::new(shared::etcd().0.url(), ())
}

pub(crate) fn zookeeper() -> Ground {
    Ground::new(shared::zookeeper().0.url(), ())
}

pub(crate) fn run<T>(work: impl Future<Output = T>) -> T {
    Runtime::new().unwrap().block_on(work)
}

pub(crate) fn token(number: u64) -> FencingToken {
    FencingToken::new(number).unwrap()
}
