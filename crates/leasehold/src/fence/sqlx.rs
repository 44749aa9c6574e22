//! PostgreSQL, MySQL, MariaDB and SQLite, with `sqlx`.
//!
//! No driver is chosen here: that is done by the features of your own `sqlx`, which must be 0.9.
//! For another version, or another library, take the statements of [`sql`].
//!
//! ```no_run
//! # #[cfg(feature = "postgres")]
//! # async fn charge(pool: sqlx::PgPool, guard: leasehold::Guard) -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::fence::sqlx as fence;
//! use sqlx::{query, query_scalar};
//!
//! let mut connection = pool.acquire().await?;
//! fence::prepare(&mut *connection).await?; // once: the table `fences`
//! let mut tx = fence::claim(&mut *connection, "invoices/42", &guard).await?;
//! let read = query_scalar("SELECT total FROM invoices WHERE id = 42");
//! let total: i64 = read.fetch_one(&mut **tx).await?;
//! let write = query("UPDATE invoices SET total = $1 WHERE id = 42");
//! write.bind(total + 1).execute(&mut **tx).await?;
//! tx.commit().await?;
//! # Ok(())
//! # }
//! ```

use std::{
    fmt,
    ops::{Deref, DerefMut},
};

use leasehold_core::FencingToken;
use sqlx::{
    AssertSqlSafe, ColumnIndex, Connection, Database, Decode, Encode, Executor, IntoArguments,
    Transaction, Type,
};

use super::{
    Error, Pass, Result,
    sql::{self, MYSQL, POSTGRES, SQLITE, Statements},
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
pub async fn prepare<C: Connection>(connection: &mut C) -> Result<()>
where
    for<'e> &'e mut C: Executor<'e, Database = C::Database>,
{
    let mut has_plpgsql = C::Database::NAME == "PostgreSQL";
    for probe in sql::HAS_PLPGSQL {
        has_plpgsql = has_plpgsql && matches!(connection.fetch_optional(probe).await, Ok(Some(_)));
    }
    let table = match has_plpgsql {
        true => sql::concurrent_postgres_table(),
        false => statements::<C::Database>()?.table.into(),
    };
    let created = connection.execute(AssertSqlSafe(table)).await;
    created.map_err(failed::<C::Database>)?;
    Ok(())
}

/// Begins a transaction, claims `resource` as its first act, and answers it for reading and
/// writing. Other claims of the resource wait until it ends. With the pass of a [`Guard`], the
/// server ends it, and the connection, when it hears nothing for the pass's
/// [idle timeout](Pass::with_idle_timeout); not so SQLite.
///
/// [`Guard`]: crate::Guard
///
/// # Errors
///
/// [`Error::Stale`] when a larger fencing token has been seen: the transaction is rolled back.
/// [`Error::Lost`], [`Error::OtherLock`], [`Error::Invalid`] when there is no table `fences` or
/// `connection` is in a transaction, [`Error::Store`].
///
/// # Cancel safety
///
/// Safe: the transaction is rolled back.
pub async fn claim<'c, C>(
    connection: &'c mut C,
    resource: &str,
    pass: impl Into<Pass> + Send,
) -> Result<Claimed<'c, C::Database>>
where
    C: Connection<Database: Database<Connection = C>>,
    for<'e> &'e mut C: Executor<'e, Database = C::Database>,
    <C::Database as Database>::Arguments: IntoArguments<C::Database>,
    for<'q> &'q str: Encode<'q, C::Database> + Type<C::Database>,
    for<'q> i64: Encode<'q, C::Database> + Decode<'q, C::Database> + Type<C::Database>,
    usize: ColumnIndex<<C::Database as Database>::Row>,
{
    let pass = pass.into();
    let token = pass.for_resource(resource)?;
    let statements = statements::<C::Database>()?;
    let begin = statements.begin(pass.idle_timeout());
    let begun = connection.begin_with(AssertSqlSafe(begin.clone())).await;
    let mut claimed = Claimed {
        transaction: begun.map_err(failed::<C::Database>)?,
        token,
        lift: pass.idle_timeout().and(statements.lift),
    };
    for _ in 0..sql::ATTEMPTS {
        let raised = raise(&mut *claimed.transaction, statements, resource, token).await;
        let outcome = match raised {
            Err(error) if begins_again(&error) => {
                let begin = AssertSqlSafe(format!("ROLLBACK; {begin}"));
                let begun = claimed.transaction.execute(begin).await;
                begun.map_err(failed::<C::Database>)?;
                continue;
            }
            Err(error) => Err(failed::<C::Database>(error)),
            Ok(kept) => sql::check_claim(resource, token, kept).and_then(|()| pass.check()),
        };
        return match outcome {
            Ok(()) => Ok(claimed),
            Err(refused) => {
                // Dropped, it would keep the row until the connection is used again. Where this
                // fails, the connection has ended, and the server rolls back.
                let _ = claimed.rollback().await;
                Err(refused)
            }
        };
    }
    Err(sql::crowded(resource))
}

/// Raises the mark unless it is higher, and answers it.
async fn raise<C>(
    connection: &mut C,
    statements: &Statements,
    resource: &str,
    token: FencingToken,
) -> Result<Option<i64>, sqlx::Error>
where
    C: Connection<Database: Database<Connection = C>>,
    for<'e> &'e mut C: Executor<'e, Database = C::Database>,
    <C::Database as Database>::Arguments: IntoArguments<C::Database>,
    for<'q> &'q str: Encode<'q, C::Database> + Type<C::Database>,
    for<'q> i64: Encode<'q, C::Database> + Decode<'q, C::Database> + Type<C::Database>,
    usize: ColumnIndex<<C::Database as Database>::Row>,
{
    let number = token.get().cast_signed(); // at most 2^53
    let claim = sqlx::query_scalar(statements.claim)
        .bind(resource)
        .bind(number);
    let kept = claim.fetch_optional(&mut *connection).await?;
    if kept.is_some() {
        return Ok(kept);
    }
    let seen = sqlx::query_scalar(statements.seen).bind(resource);
    seen.fetch_optional(connection).await
}

/// A transaction in which the resource is claimed; rolled back when dropped.
pub struct Claimed<'c, DB: Database> {
    transaction: Transaction<'c, DB>,
    token: FencingToken,
    /// What lifts the limit on silence, where it would outlast the transaction.
    lift: Option<&'static str>,
}

impl<DB: Database> Claimed<'_, DB>
where
    for<'e> &'e mut DB::Connection: Executor<'e, Database = DB>,
{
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
    pub async fn commit(self) -> Result<(), sqlx::Error> {
        match self.lift {
            Some(lift) => self.end(format!("COMMIT; {lift}")).await,
            None => self.transaction.commit().await,
        }
    }

    /// Rolls back at once; dropped, it does so when the connection is used again or goes back to
    /// its pool. On MySQL and MariaDB, the limit on silence then stays until the next claim ends.
    ///
    /// # Errors
    ///
    /// The database's own; then the connection has ended, and the server rolls back.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn rollback(self) -> Result<(), sqlx::Error> {
        match self.lift {
            Some(lift) => self.end(format!("ROLLBACK; {lift}")).await,
            None => self.transaction.rollback().await,
        }
    }

    /// Ends the transaction and lifts the limit in one message: between two, a holder could be
    /// stopped without any. The library does not know, and rolls back once more, in vain.
    async fn end(mut self, both: String) -> Result<(), sqlx::Error> {
        let ended = self.transaction.execute(AssertSqlSafe(both)).await;
        ended.map(drop)
    }
}

impl<'c, DB: Database> Deref for Claimed<'c, DB> {
    type Target = Transaction<'c, DB>;

    fn deref(&self) -> &Transaction<'c, DB> {
        &self.transaction
    }
}

impl<DB: Database> DerefMut for Claimed<'_, DB> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.transaction
    }
}

impl<DB: Database> fmt::Debug for Claimed<'_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claimed")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}

/// Told apart by name, so that no driver needs to be compiled here.
fn statements<DB: Database>() -> Result<&'static Statements> {
    match DB::NAME {
        "PostgreSQL" => Ok(&POSTGRES),
        "MySQL" => Ok(&MYSQL),
        "SQLite" => Ok(&SQLITE),
        other => Err(Error::invalid(
            format!("there are no statements for {other}"),
            "begin with those of leasehold::fence::sql",
        )),
    }
}

fn begins_again(error: &sqlx::Error) -> bool {
    let error = error.as_database_error();
    error.is_some_and(|error| error.code().is_some_and(|code| sql::begins_again(&code)))
}

fn failed<DB: Database>(error: sqlx::Error) -> Error {
    if matches!(error, sqlx::Error::InvalidSavePointStatement) {
        let hint = "commit it first: a claim begins a transaction, so that nothing is read before";
        return Error::invalid("the connection is in a transaction", hint);
    }
    let missing = error.as_database_error().is_some_and(|error| {
        let code = error.code();
        ["42P01", "42S02"].contains(&code.as_deref().unwrap_or_default())
            || error.message().contains("no such table: fences")
    });
    match statements::<DB>() {
        Ok(statements) if missing => Error::no_table(statements.table),
        _ => Error::store(error),
    }
}
