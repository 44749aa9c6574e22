//! MariaDB, and its own named locks.

use std::sync::Arc;

use anyhow::{Result, ensure};
use leasehold_testkit::servers::MariadbServer;
use sqlx::{Connection, MySqlConnection};
use tokio::sync::Mutex;

use crate::cycles::Subject;

/// With MariaDB's default durability.
pub(crate) fn server() -> MariadbServer {
    let server = MariadbServer::start();
    server.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 1, GLOBAL max_connections = 1000");
    server
}

/// Occupies a connection while it waits or holds, and writes nothing to disk.
#[derive(Clone)]
pub(crate) struct GetLock(Arc<Mutex<MySqlConnection>>);

impl GetLock {
    /// One for each of `count` tasks.
    pub(crate) async fn connect(url: &str, count: usize) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        for _ in 0..count {
            all.push(Self(Arc::new(MySqlConnection::connect(url).await?.into())));
        }
        Ok(all)
    }

    async fn call(&self, statement: &'static str, name: &str) -> Result<()> {
        let query = sqlx::query_scalar(statement).bind(name);
        let done: i64 = query.fetch_one(&mut *self.0.lock().await).await?;
        ensure!(done == 1, "{statement} returned {done}");
        Ok(())
    }
}

impl Subject for GetLock {
    type Held = ();

    async fn acquire(&self, name: &str) -> Result<()> {
        self.call("SELECT GET_LOCK(?, 600)", name).await
    }

    async fn release(&self, name: &str, (): ()) -> Result<()> {
        self.call("SELECT RELEASE_LOCK(?)", name).await
    }
}
