//! The options of `leasehold fence`.

use clap::{Args, ValueEnum};

#[derive(Args, Debug)]
pub(crate) struct Fence {
    /// The kind of resource to protect
    pub(crate) resource: Fenced,
    /// SQL dialect
    #[arg(long, value_name = "NAME", default_value = "postgres")]
    pub(crate) database: Database,
}

/// The kind of resource to protect
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Fenced {
    /// Statements for a transaction in a database.
    Sql,
    /// A script for Redis and Valkey.
    Redis,
    /// The contract between a client and a service.
    Http,
    /// A shell script using curl, for S3-compatible storage.
    S3,
    /// The table's model for `sqlalchemy` and Alembic.
    Sqlalchemy,
    /// The table's model for Prisma.
    Prisma,
    /// The table's model for Drizzle.
    Drizzle,
}

/// Whose dialect.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Database {
    /// MySQL and MariaDB.
    Mysql,
    /// PostgreSQL.
    Postgres,
    /// SQLite.
    Sqlite,
}
