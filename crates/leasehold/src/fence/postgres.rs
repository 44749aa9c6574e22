//! PostgreSQL, with `tokio-postgres`.
//!
//! ```no_run
//! # async fn book(client: &mut tokio_postgres::Client, guard: &leasehold::Guard)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::fence::postgres;
//!
//! postgres::prepare(client).await?; // once: the table `fences`
//! let tx = postgres::claim(client, "invoices/42", guard).await?;
//! let row = tx.query_one("SELECT total FROM invoices WHERE id = 42", &[]).await?;
//! let total: i64 = row.get(0);
//! tx.execute("UPDATE invoices SET total = $1 WHERE id = 42", &[&(total + 1)]).await?;
//! tx.commit().await?;
//! # Ok(())
//! # }
//! ```

use std::ops::{Deref, DerefMut};

use leasehold_core::FencingToken;
use tokio_postgres::{Client, GenericClient, Transaction, error::SqlState, types::Type};

use super::{
    Error, Pass, Result,
    sql::{self, POSTGRES},
};

/// Creates the table `fences` unless it is there. Several processes may call it at the same time.
///
/// # Errors
///
/// [`Error::Store`], for example because this user may not.
///
/// # Cancel safety
///
/// Safe: the table may have been created.
pub async fn prepare(client: &(impl GenericClient + Sync)) -> Result<()> {
    for probe in sql::HAS_PLPGSQL {
        if !client
            .query_typed(probe, &[])
            .await
            .is_ok_and(|rows| !rows.is_empty())
        {
            return client.batch_execute(POSTGRES.table).await.map_err(failed);
        }
    }
    let table = sql::concurrent_postgres_table();
    client.batch_execute(&table).await.map_err(failed)
}

/// Begins a transaction, claims `resource` as its first act, and answers it for reading and
/// writing. Other claims of the resource wait until it ends. With the pass of a [`Guard`], the
/// server ends it, and the connection, when it hears nothing for the pass's
/// [idle timeout](Pass::with_idle_timeout).
///
/// [`Guard`]: crate::Guard
///
/// # Errors
///
/// [`Error::Stale`] when a larger fencing token has been seen: the transaction is rolled back.
/// [`Error::Lost`], [`Error::OtherLock`], [`Error::Invalid`] when there is no table `fences`,
/// [`Error::Store`].
///
/// # Cancel safety
///
/// Safe: the transaction is rolled back.
pub async fn claim<'c>(
    client: &'c mut Client,
    resource: &str,
    pass: impl Into<Pass> + Send,
) -> Result<Claimed<'c>> {
    let pass = pass.into();
    let token = pass.for_resource(resource)?;
    // Over the one that the library begins, which has no limit, and over one that was in vain.
    let begin = format!("ROLLBACK; {}", POSTGRES.begin(pass.idle_timeout()));
    let transaction = client.transaction().await.map_err(failed)?;
    for _ in 0..sql::ATTEMPTS {
        let begun = transaction.batch_execute(&begin);
        // Sent together, and in this order.
        match tokio::try_join!(biased; begun, raise(&transaction, resource, token)) {
            Ok(((), kept)) => {
                sql::check_claim(resource, token, kept)?;
                pass.check()?;
                return Ok(Claimed { transaction, token });
            }
            Err(error) if error.code().is_some_and(|it| sql::begins_again(it.code())) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Err(sql::crowded(resource))
}

/// Raises the mark unless it is higher, and answers it.
async fn raise(
    transaction: &Transaction<'_>,
    resource: &str,
    token: FencingToken,
) -> Result<Option<i64>, tokio_postgres::Error> {
    let number = token.get().cast_signed(); // at most 2^53
    // With the types given, the statement needs no round trip to prepare it.
    let claimed = transaction
        .query_typed_opt(
            POSTGRES.claim,
            &[(&resource, Type::TEXT), (&number, Type::INT8)],
        )
        .await?;
    let row = match claimed {
        Some(row) => Some(row),
        None => transaction.query_opt(POSTGRES.seen, &[&resource]).await?,
    };
    row.map(|row| row.try_get(0)).transpose()
}

/// A transaction in which the resource is claimed; rolled back when dropped.
pub struct Claimed<'t> {
    transaction: Transaction<'t>,
    token: FencingToken,
}

impl Claimed<'_> {
    /// The fencing token it is claimed with, for rows that keep their own.
    #[must_use]
    pub const fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// Commits.
    ///
    /// # Errors
    ///
    /// The database's own; then it may or may not have been committed.
    ///
    /// # Cancel safety
    ///
    /// Not safe: it may or may not have been committed.
    pub async fn commit(self) -> Result<(), tokio_postgres::Error> {
        self.transaction.commit().await
    }
}

impl<'t> Deref for Claimed<'t> {
    type Target = Transaction<'t>;

    fn deref(&self) -> &Transaction<'t> {
        &self.transaction
    }
}

impl DerefMut for Claimed<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.transaction
    }
}

impl std::fmt::Debug for Claimed<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Claimed")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}

fn failed(error: tokio_postgres::Error) -> Error {
    if error.code() == Some(&SqlState::UNDEFINED_TABLE) {
        return Error::no_table(POSTGRES.table);
    }
    Error::store(error)
}
