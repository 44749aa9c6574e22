//! Locks in a PostgreSQL database.
//!
//! The URL follows libpq. The first client creates the schema `leasehold` if its role may.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "postgres://app@db.example/shop?sslmode=verify-full&sslrootcert=ca.pem";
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
//! `docs/stores/postgres.md` in Leasehold's repository has the setup, the options and all limits.

use std::sync::Arc;

use tokio::sync::mpsc;

#[doc(hidden)]
pub use self::connection::environment::{Influence, influence};
pub use self::{config::Config, table::Table};
use crate::{
    backend::{Failure, common::warnings, register::RegisterStore},
    task::spawn,
};

mod backlog;
mod batch;
mod config;
mod connection;
mod edits;
mod executor;
mod failure;
mod health;
mod hints;
mod notify_probe;
mod schema;
mod sequence;
mod session;
mod table;
mod takeover;
mod writers;
mod writes;

/// Locks in a PostgreSQL database.
pub type Postgres = RegisterStore<Table>;

impl Postgres {
    /// Connects, and makes the table if it is missing.
    ///
    /// # Errors
    ///
    /// The server cannot be reached, refuses this user, or has no table and lets this user make
    /// none: then the hint is the statement that makes it.
    ///
    /// # Cancel safety
    ///
    /// Safe: the connection is closed. The table may have been made.
    pub async fn connect(config: Config) -> Result<Self, Failure> {
        config::check_schema(&config.schema)?;
        for finding in &config.server(0).security.findings {
            if !config.acknowledged.covers(finding) {
                warnings::advise(finding.to_string());
            }
        }
        config.open(Self::open).await
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        let (orders, received) = mpsc::unbounded_channel();
        let settings = config.settings();
        let session = session::Session::open(Arc::new(config), received).await?;
        let table = Table::new(session.config(), orders, session.bounds(), session.hints());
        spawn(session.run());
        Ok(Self::new(table, settings))
    }
}
