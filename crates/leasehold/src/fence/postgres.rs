//! PostgreSQL, with `tokio-postgres`.
//!
//! ```no_run
//! # async fn book(db: &mut tokio_postgres::Client, locks: &leasehold::Client)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::fence::postgres;
//!
//! postgres::prepare(db).await?; // once: the table `fences`
//! postgres::transaction(&locks.lock("invoices/42"), db, async |tx, _guard| {
//!     let row = tx.query_one("SELECT total FROM invoices WHERE id = 42", &[]).await?;
//!     let total: i64 = row.get(0);
//!     tx.execute("UPDATE invoices SET total = $1 WHERE id = 42", &[&(total + 1)]).await?;
//!     Ok(())
//! })
//! .await
//! # }
//! ```

use std::ops::{Deref, DerefMut};

use leasehold_core::FencingToken;
use tokio_postgres::{
    Client, GenericClient, Transaction,
    types::{ToSql, Type},
};

use super::{
    Error, Lockable, Pass, Result,
    sql::{self, Dialect, Row, Statement, Steps, Stop, Value},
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
pub async fn prepare(client: &(impl GenericClient + Sync)) -> Result<()> {
    Ok(drive(client, Dialect::Postgres.create_table()).await?)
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
/// # Errors
///
/// The work's own, those of [`Lock::acquire`](crate::Lock::acquire) and of [`claim`], and [`Error::Lost`]. After each of
/// them, nothing was committed. The driver's error can come from the commit, whose outcome is
/// unknown if the connection has failed.
///
/// # Cancel safety
///
/// The lock is released in the background. The transaction is rolled back, unless its commit was
/// already sent.
#[allow(clippy::future_not_send)] // it is `Send` if its arguments are
pub async fn transaction<L, T, E, F>(lock: &L, client: &mut Client, work: F) -> Result<T, E>
where
    L: Lockable,
    E: From<crate::Error> + From<Error> + From<tokio_postgres::Error>,
    F: AsyncFnOnce(&mut Transaction<'_>, &L::Guard) -> Result<T, E>,
{
    let held = Held::acquire(lock).await?;
    let outcome = async {
        let statements = || held.statements(Dialect::Postgres);
        let mut tx = client.transaction().await.map_err(Error::store)?;
        let claimed = held.run(drive(&tx, statements().claim())).await?;
        claimed.map_err(failure::<E>)?;
        held.check()?;
        let done = held.run(work(&mut tx, L::guard_of(&held.guard))).await??;
        (drive(&tx, statements().check()).await).map_err(failure::<E>)?;
        held.check()?;
        tx.commit().await?;
        Ok(done)
    }
    .await;
    held.release().await;
    outcome
}

/// Begins a transaction, claims `resource` as its first act, and answers it for reading and
/// writing. Other claims of the resource wait until it ends. With the pass of a [`Guard`](crate::Guard), the
/// server ends it, and the connection, when it hears nothing for the pass's
/// [idle timeout](Pass::with_idle_timeout).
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
    let transaction = client.transaction().await.map_err(Error::store)?;
    for _ in 0..sql::ATTEMPTS {
        // This replaces the transaction of a failed attempt, and costs the first no round trip.
        let begun = async {
            let begun = transaction.batch_execute("ROLLBACK; BEGIN").await;
            begun.map_err(Stop::Failed)
        };
        let steps = sql::claim(Dialect::Postgres, resource, &pass);
        match tokio::try_join!(biased; begun, drive(&transaction, steps)) {
            Ok(_) => {
                pass.check()?;
                return Ok(Claimed { transaction, token });
            }
            Err(Stop::Failed(error))
                if error.code().is_some_and(|it| sql::begins_again(it.code())) => {}
            Err(stop) => return Err(stop.into()),
        }
    }
    Err(sql::crowded(resource))
}

/// A transaction in which the resource is claimed; rolled back when dropped.
#[must_use = "if unused, the transaction is rolled back at once, and nothing is fenced"]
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

async fn drive(
    client: &(impl GenericClient + Sync),
    mut steps: Steps,
) -> Result<(), Stop<tokio_postgres::Error>> {
    let mut outcome = Ok(Row::new());
    while let Some(statement) = steps.advance(outcome, describe)? {
        outcome = run(client, statement).await;
    }
    Ok(())
}

async fn run(
    client: &(impl GenericClient + Sync),
    statement: Statement,
) -> Result<Row, tokio_postgres::Error> {
    if statement.restarts {
        let restart = format!("{}; BEGIN", statement.sql);
        return client.batch_execute(&restart).await.map(|()| Row::new());
    }
    // With the types given, the statement needs no round trip to prepare it.
    let values: Vec<_> = statement.values.iter().map(typed).collect();
    let rows = client.query_typed(&statement.sql, &values).await?;
    let mark = rows.first().map(|row| row.try_get(0)).transpose()?;
    Ok(mark.map(sql::row).unwrap_or_default())
}

fn typed(value: &Value) -> (&(dyn ToSql + Sync), Type) {
    match value {
        Value::Text(text) | Value::Bytes(text) => (text, Type::TEXT),
        Value::Number(number) => (number, Type::INT8),
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    let reply = error.as_db_error();
    reply.map_or_else(String::new, |it| format!("{} {it}", it.code().code()))
}
