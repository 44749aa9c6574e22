//! PostgreSQL, MySQL, MariaDB and SQLite, with `sqlx`.
//!
//! No driver is chosen here: that is done by the features of your own `sqlx`, which must be 0.9.
//! For another version, or another library, take the statements of [`sql`].
//!
//! ```no_run
//! # #[cfg(feature = "postgres")]
//! # async fn charge(pool: sqlx::PgPool, locks: leasehold::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::fence::sqlx as fence;
//! use sqlx::{query, query_scalar};
//!
//! fence::prepare(&mut *pool.acquire().await?).await?; // once: the table `fences`
//! fence::transaction(&locks.lock("invoices/42"), &pool, async |tx, _guard| {
//!     let read = query_scalar("SELECT total FROM invoices WHERE id = 42");
//!     let total: i64 = read.fetch_one(&mut *tx).await?;
//!     let write = query("UPDATE invoices SET total = $1 WHERE id = 42");
//!     write.bind(total + 1).execute(&mut *tx).await?;
//!     Ok(())
//! })
//! .await
//! # }
//! ```

use std::{
    fmt,
    ops::{Deref, DerefMut},
};

use leasehold_core::FencingToken;
use sqlx::{
    AssertSqlSafe, ColumnIndex, Connection, Database, Decode, Encode, Executor, IntoArguments,
    Pool, Row as _, Transaction, Type, pool::PoolConnection,
};

use super::{
    Error, Lockable, Pass, Result,
    sql::{self, Dialect, IdleTimeout, Row, Statement, Steps, Stop, Value},
    transaction::{Held, failure},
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
    let mut steps = dialect::<C::Database>()?.create_table();
    let mut outcome = Ok(Row::new());
    while let Some(statement) = steps.advance(outcome, describe)? {
        // These have no parameters, and return 1 or nothing.
        let found = (connection.fetch_optional(AssertSqlSafe(statement.sql))).await;
        outcome = found.map(|row| row.map(|_| sql::row(1)).unwrap_or_default());
    }
    Ok(())
}

/// Takes `lock`, begins a transaction, claims the lock's names, runs `work`, commits and releases.
/// `work` gets a [`Guard`](crate::Guard), or for a multi-lock a [`MultiGuard`](crate::MultiGuard).
///
/// The claim waits for an earlier holder's open transaction, and then fails as `Busy`. It waits as
/// long as the lock does, but at least for the default wait, unless the database is stricter.
///
/// If `work` fails, the transaction is rolled back. If the lock is lost before the commit, `work` is
/// dropped as in [`Lock::run`](crate::Lock::run), and the transaction is rolled back too. Once the commit has
/// succeeded, so does the call, even if the lock was lost meanwhile or its release fails.
///
/// It takes a connection from `pool` only once it has the lock, so waiters do not exhaust the pool.
///
/// # Errors
///
/// The work's own, those of [`Lock::acquire`](crate::Lock::acquire) and of [`claim`], and [`Error::Lost`]. After each of
/// them, the transaction is rolled back. The driver's error can come from the commit, whose outcome
/// is unknown if the connection has failed. If the work ignores a deadlock on MySQL, the call fails,
/// but the work's later statements have run outside the transaction.
///
/// # Cancel safety
///
/// The lock is released in the background. The transaction is rolled back, unless its commit was
/// already sent.
#[allow(clippy::future_not_send)] // it is `Send` if its arguments are
pub async fn transaction<L, DB, T, E, F>(lock: &L, pool: &Pool<DB>, work: F) -> Result<T, E>
where
    L: Lockable,
    E: From<crate::Error> + From<Error> + From<sqlx::Error>,
    F: AsyncFnOnce(&mut DB::Connection, &L::Guard) -> Result<T, E>,
    DB: Database<Arguments: IntoArguments<DB>>,
    for<'e> &'e mut DB::Connection: Executor<'e, Database = DB>,
    for<'q> &'q str: Encode<'q, DB> + Type<DB>,
    for<'q> i64: Encode<'q, DB> + Decode<'q, DB> + Type<DB>,
    usize: ColumnIndex<DB::Row>,
{
    let dialect = dialect::<DB>()?;
    let held = Held::acquire(lock).await?;
    let outcome = async {
        let pass = held.pass();
        let begin = begin(dialect, &pass);
        let mut borrowed = Borrowed {
            connection: pool.acquire().await?,
            closes: dialect == Dialect::Mysql,
        };
        let mut claimed = Claimed::<DB>::begin(&mut borrowed.connection, dialect, &pass).await?;
        let tx = &mut *claimed.transaction;
        let steps = held.statements(dialect).claim();
        (held.run(drive(&mut *tx, steps, &begin)).await?).map_err(failure::<E>)?;
        held.check()?;
        let done = match held.run(work(&mut *tx, L::guard_of(&held.guard))).await? {
            Ok(done) => done,
            Err(error) => {
                borrowed.closes &= claimed.rollback().await.is_err();
                return Err(error);
            }
        };
        let steps = held.statements(dialect).check();
        drive(tx, steps, &begin).await.map_err(failure::<E>)?;
        held.check()?;
        claimed.commit().await?;
        borrowed.closes = false;
        Ok(done)
    }
    .await;
    held.release().await;
    outcome
}

/// A pool rolls back a dropped transaction. On MySQL, it would miss one whose `BEGIN` was cancelled,
/// and keep the idle timeout, so that connection is closed unless its transaction has ended.
struct Borrowed<DB: Database> {
    connection: PoolConnection<DB>,
    closes: bool,
}

impl<DB: Database> Drop for Borrowed<DB> {
    fn drop(&mut self) {
        if self.closes {
            self.connection.close_on_drop();
        }
    }
}

/// Begins a transaction, claims `resource` as its first act, and answers it for reading and
/// writing. Other claims of the resource wait until it ends. With the pass of a [`Guard`](crate::Guard), the
/// server ends it, and the connection, when it hears nothing for the pass's
/// [idle timeout](Pass::with_idle_timeout); not so SQLite.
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
    pass.for_resource(resource)?;
    let dialect = dialect::<C::Database>()?;
    let begin = begin(dialect, &pass);
    let mut claimed = Claimed::<C::Database>::begin(connection, dialect, &pass).await?;
    for _ in 0..sql::ATTEMPTS {
        let steps = sql::claim(dialect, resource, &pass);
        let outcome = match drive(&mut *claimed.transaction, steps, &begin).await {
            Err(Stop::Failed(error)) if begins_again(&error) => {
                let begin = AssertSqlSafe(format!("ROLLBACK; {begin}"));
                let begun = claimed.transaction.execute(begin).await;
                begun.map_err(Error::store)?;
                continue;
            }
            Err(stop) => Err(stop.into()),
            Ok(()) => pass.check(),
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

/// On MySQL it also sets the idle timeout, for the session, so the transaction's end must lift it.
fn begin(dialect: Dialect, pass: &Pass) -> String {
    let statements = dialect.statements();
    match pass.idle_limit().filter(|_| dialect == Dialect::Mysql) {
        Some(IdleTimeout::AtMost(span)) => {
            let seconds = span.as_secs();
            let stricter = format!("CAST(LEAST(@@global.wait_timeout, {seconds}) AS UNSIGNED)");
            format!("BEGIN; SET SESSION wait_timeout = {stricter}")
        }
        timeout => statements.begin(timeout.map(IdleTimeout::span)),
    }
}

/// Runs `steps`. A restart sends `begin`.
async fn drive<C>(
    connection: &mut C,
    mut steps: Steps,
    begin: &str,
) -> Result<(), Stop<sqlx::Error>>
where
    C: Connection<Database: Database<Connection = C>>,
    for<'e> &'e mut C: Executor<'e, Database = C::Database>,
    <C::Database as Database>::Arguments: IntoArguments<C::Database>,
    for<'q> &'q str: Encode<'q, C::Database> + Type<C::Database>,
    for<'q> i64: Encode<'q, C::Database> + Decode<'q, C::Database> + Type<C::Database>,
    usize: ColumnIndex<<C::Database as Database>::Row>,
{
    let mut outcome = Ok(Row::new());
    while let Some(Statement {
        sql,
        values,
        restarts,
    }) = steps.advance(outcome, describe)?
    {
        let found = if restarts {
            let restart = AssertSqlSafe(format!("{sql}; {begin}"));
            connection.execute(restart).await.map(|_| None)
        } else if values.is_empty() {
            // As text, because MySQL cannot prepare every statement.
            connection.fetch_optional(AssertSqlSafe(sql)).await
        } else {
            let mut query = sqlx::query(AssertSqlSafe(sql));
            for value in &values {
                query = match value {
                    Value::Text(text) | Value::Bytes(text) => query.bind(text.as_str()),
                    Value::Number(number) => query.bind(*number),
                };
            }
            query.fetch_optional(&mut *connection).await
        };
        let number = found.and_then(|row| row.map(|it| it.try_get(0)).transpose());
        outcome = number.map(|it| it.map(sql::row).unwrap_or_default());
    }
    Ok(())
}

/// A transaction in which the resource is claimed; rolled back when dropped.
#[must_use = "if unused, the transaction is rolled back at once, and nothing is fenced"]
pub struct Claimed<'c, DB: Database> {
    transaction: Transaction<'c, DB>,
    token: FencingToken,
    /// What lifts the limit on silence, where it would outlast the transaction.
    lift: Option<&'static str>,
}

impl<'c, DB: Database> Claimed<'c, DB> {
    /// Begins the transaction in which the caller then claims.
    async fn begin(
        connection: &'c mut DB::Connection,
        dialect: Dialect,
        pass: &Pass,
    ) -> Result<Self> {
        let begun = connection
            .begin_with(AssertSqlSafe(begin(dialect, pass)))
            .await;
        Ok(Self {
            transaction: begun.map_err(cannot_begin)?,
            token: pass.fencing_token(),
            lift: pass.idle_timeout().and(dialect.statements().lift),
        })
    }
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
fn dialect<DB: Database>() -> Result<Dialect> {
    match DB::NAME {
        "PostgreSQL" => Ok(Dialect::Postgres),
        "MySQL" => Ok(Dialect::Mysql),
        "SQLite" => Ok(Dialect::Sqlite),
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

fn describe(error: &sqlx::Error) -> String {
    let code = error.as_database_error().and_then(|it| it.code());
    format!("{} {error}", code.unwrap_or_default())
}

fn cannot_begin(error: sqlx::Error) -> Error {
    if matches!(error, sqlx::Error::InvalidSavePointStatement) {
        let hint = "commit it first: a claim begins a transaction, so that nothing is read before";
        return Error::invalid("the connection is in a transaction", hint);
    }
    Error::store(error)
}
