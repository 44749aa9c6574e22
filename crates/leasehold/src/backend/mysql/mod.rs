//! Locks in a MySQL or MariaDB database.
//!
//! The URL must lead to the primary. The first client creates the tables if its user may.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "mysql://app@db.example/shop?ssl-mode=VERIFY_IDENTITY&ssl-ca=ca.pem";
//! let client = leasehold::Client::connect(url).await?;
//! let guard = client.lock("invoices/42").acquire().await?;
//! println!("token {}", guard.fencing_token());
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! Mutual exclusion holds as long as the server keeps its commits. A restore, a failover to an
//! asynchronous replica, or a former primary that stays writable can admit a second holder.
//! Fencing tokens rise with every grant; across a failover or restore, that depends on the clocks.
//!
//! `docs/stores/mysql.md` in Leasehold's repository has the setup, the options and all limits.

use std::sync::Arc;

pub use self::{config::Config, table::Table};
use crate::backend::{Failure, common::warnings, register::RegisterStore};

mod config;
mod connection;
mod edits;
mod endpoint;
mod epoch;
mod failure;
#[cfg(feature = "mysql")]
mod from_pool;
mod health;
mod jdbc;
mod link;
mod logins;
mod notifications;
mod pool;
mod recent;
mod replication;
mod rows;
mod schema;
mod semi_sync;
mod server;
mod session;
mod statement;
mod sweep;
mod table;

/// Locks in a MySQL or MariaDB database.
pub type Mysql = RegisterStore<Table>;

impl Mysql {
    /// Connects, and makes the tables if they are missing.
    ///
    /// # Errors
    ///
    /// The server cannot be reached, refuses this user, or has no tables and lets this user make
    /// none: then the hint has the statements that make them.
    ///
    /// # Cancel safety
    ///
    /// Safe: the connection is closed. The tables may have been made.
    pub async fn connect(config: Config) -> Result<Self, Failure> {
        config.open(Self::open).await
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        // First, because they may explain why the connection fails.
        (config
            .warnings
            .iter()
            .filter(|it| !config.acknowledged.covers(it)))
        .for_each(|it| warnings::advise(format!("{config}: {it}")));
        let settings = config.settings();
        let link = Arc::new(link::Link::new(config));
        schema::prepare(&link).await?;
        Ok(Self::new(Table::new(link), settings))
    }
}
