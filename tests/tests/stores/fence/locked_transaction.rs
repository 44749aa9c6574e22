//! The call that locks, begins, claims, works, commits and releases.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use anyhow::{Result, bail};
use leasehold::{
    Client, ErrorKind, Guard, Lock,
    fence::{self, Error},
};
use sqlx::{AssertSqlSafe, Executor, MySql, Pool, Postgres, pool::PoolOptions, query_scalar};
use tokio::{task::JoinSet, time::timeout};

use super::fixture::{mariadb, postgres, run};
use crate::common::{connect, force_release, until};

/// Far more than any of this takes, and far less than the TTL.
const PATIENCE: Duration = Duration::from_secs(60);

fn lock(locks: &Client, name: &str) -> Lock {
    locks.lock(name).with_ttl(10 * PATIENCE).with_wait(PATIENCE)
}

fn assert_blocked(outcome: Result<()>) {
    let error: leasehold::Error = outcome.unwrap_err().downcast().unwrap();
    assert_eq!(error.kind(), ErrorKind::Busy);
    assert!(
        error.message().contains("transaction is still open"),
        "{error}"
    );
}

macro_rules! tests {
    ($kind:ident, $database:ty, $server:ident, kill: $kill:literal, abort: $abort:literal, hide: $hide:literal, strict: $strict:literal, own: $own:literal) => {
        mod $kind {
            use super::*;

            /// A table with one balance. The lock has the same name.
            #[derive(Clone)]
            pub(super) struct Account {
                pub(super) name: &'static str,
                pub(super) locks: Client,
                /// One connection each, so that a leaked transaction shows.
                pub(super) pool: Pool<$database>,
                pub(super) other: Pool<$database>,
            }

            impl Account {
                pub(super) async fn create(url: &str, name: &'static str) -> Self {
                    let account = Self::open(url, name, connect("memory:").await).await;
                    let create = format!("CREATE TABLE {name} AS SELECT 0 AS balance");
                    account.pool.execute(AssertSqlSafe(create)).await.unwrap();
                    account
                }

                async fn open(url: &str, name: &'static str, locks: Client) -> Self {
                    let options = PoolOptions::new().max_connections(1);
                    let pool = async || options.clone().connect(url).await.unwrap();
                    Self {
                        name,
                        locks,
                        pool: pool().await,
                        other: pool().await,
                    }
                }

                fn read(&self) -> AssertSqlSafe<String> {
                    AssertSqlSafe(format!("SELECT balance FROM {}", self.name))
                }

                fn write(&self, balance: i32) -> AssertSqlSafe<String> {
                    AssertSqlSafe(format!("UPDATE {} SET balance = {balance}", self.name))
                }

                pub(super) async fn balance(&self) -> i32 {
                    let read = query_scalar(self.read());
                    read.fetch_one(&self.other).await.unwrap()
                }

                pub(super) async fn deposit(&self, pool: &Pool<$database>) -> Result<()> {
                    let lock = lock(&self.locks, self.name);
                    fence::sqlx::transaction(&lock, pool, async |tx, _guard| {
                        let balance: i32 = query_scalar(self.read()).fetch_one(&mut *tx).await?;
                        tx.execute(self.write(balance + 1)).await?;
                        Ok(())
                    })
                    .await
                }

                /// Writes and then runs `rest`. That must fail, store nothing and block nobody.
                async fn fails(
                    &self,
                    rest: impl AsyncFnOnce(
                        &mut <$database as sqlx::Database>::Connection,
                        &Guard,
                    ) -> Result<()>,
                ) -> anyhow::Error {
                    let (lock, before) = (lock(&self.locks, self.name), self.balance().await);
                    let call = fence::sqlx::transaction(&lock, &self.pool, async |tx, guard| {
                        tx.execute(self.write(-1)).await?;
                        rest(tx, guard).await
                    });
                    let error = timeout(PATIENCE, call).await.unwrap().unwrap_err();
                    for pool in [&self.other, &self.pool] {
                        let deposit = timeout(PATIENCE, self.deposit(pool));
                        deposit.await.unwrap().unwrap();
                    }
                    assert_eq!(self.balance().await, before + 2);
                    error
                }
            }

            #[test]
            fn four_callers_store_100_of_100_deposits() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_contended").await;
                    let mut callers = JoinSet::new();
                    for _ in 0..4 {
                        let own = Account::open(&url, account.name, connect(&url).await).await;
                        callers.spawn(async move {
                            for _ in 0..25 {
                                own.deposit(&own.pool).await.unwrap();
                            }
                        });
                    }
                    callers.join_all().await;
                    assert_eq!(account.balance().await, 100);
                });
            }

            #[test]
            fn a_transaction_that_fails_stores_nothing_and_keeps_no_lock() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_failing").await;
                    let own = account.fails(async |_, _| bail!("out of stock")).await;
                    assert_eq!(own.to_string(), "out of stock");
                    // The work ignores an error that has ended its connection or its transaction.
                    for statement in [$kill, $abort] {
                        let ignoring = account.fails(async |tx, _| {
                            let _ = tx.execute(statement).await;
                            Ok(())
                        });
                        ignoring.await;
                    }
                });
            }

            #[test]
            fn opposite_transfers_claim_both_names_and_lose_nothing() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_transfer").await;
                    let mut callers = JoinSet::new();
                    for names in [["transfer/7", "transfer/9"], ["transfer/9", "transfer/7"]] {
                        let own = Account::open(&url, account.name, account.locks.clone()).await;
                        let both = Arc::new(own.locks.lock_all(names).with_wait(PATIENCE));
                        callers.spawn(async move {
                            for _ in 0..10 {
                                let call =
                                    fence::sqlx::transaction(&both, &own.pool, async |tx, all| {
                                        assert_eq!(all.guards().len(), 2);
                                        let old: i32 =
                                            query_scalar(own.read()).fetch_one(&mut *tx).await?;
                                        tx.execute(own.write(old + 1)).await?;
                                        anyhow::Ok(())
                                    });
                                call.await.unwrap();
                            }
                        });
                    }
                    callers.join_all().await;
                    assert_eq!(account.balance().await, 20);

                    let later =
                        "UPDATE fences SET fence = 9007199254740991 WHERE resource = 'transfer/9'";
                    account.pool.execute(later).await.unwrap();
                    let both = account.locks.lock_all(["transfer/7", "transfer/9"]);
                    let call =
                        fence::sqlx::transaction(&both, &account.pool, async |_, _| anyhow::Ok(()));
                    std::assert_matches!(
                        call.await.unwrap_err().downcast(),
                        Ok(Error::Stale { .. })
                    );
                });
            }

            #[test]
            fn the_work_may_hide_the_table_of_marks() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_hiding").await;
                    let lock = lock(&account.locks, account.name);
                    let call = fence::sqlx::transaction(&lock, &account.pool, async |tx, _| {
                        tx.execute(account.write(1)).await?;
                        tx.execute($hide).await?;
                        anyhow::Ok(())
                    });
                    call.await.unwrap();
                    assert_eq!(account.balance().await, 1);
                });
            }

            /// How long a call with this `wait` takes to fail behind an open transaction.
            async fn blocked(account: &Account, wait: Duration) -> Duration {
                let mut connection = account.other.acquire().await.unwrap();
                let token = leasehold::FencingToken::new(1).unwrap();
                let frozen = fence::sqlx::claim(&mut *connection, account.name, token)
                    .await
                    .unwrap();
                let (lock, began) = (
                    account.locks.lock(account.name).with_wait(wait),
                    std::time::Instant::now(),
                );
                let call =
                    fence::sqlx::transaction(&lock, &account.pool, async |_, _| anyhow::Ok(()));
                assert_blocked(timeout(2 * PATIENCE, call).await.unwrap());
                let waited = began.elapsed();
                frozen.rollback().await.unwrap();
                waited
            }

            #[test]
            fn a_stricter_timeout_of_the_database_ends_the_claim_and_applies_to_the_work() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_strict").await;
                    account.pool.execute($strict).await.unwrap();
                    let lock = lock(&account.locks, account.name);
                    let call = fence::sqlx::transaction(&lock, &account.pool, async |tx, _| {
                        anyhow::Ok(query_scalar::<_, bool>($own).fetch_one(tx).await?)
                    });
                    assert!(call.await.unwrap());
                    let unclaimed = Account {
                        name: "account_unclaimed",
                        ..account
                    };
                    assert!(blocked(&unclaimed, Duration::MAX).await >= Duration::from_secs(2));
                });
            }

            #[test]
            #[ignore = "slow"]
            fn a_claim_behind_an_open_transaction_ends_after_the_default_wait() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_frozen").await;
                    assert!(blocked(&account, Duration::ZERO).await >= Duration::from_secs(30));
                    account.deposit(&account.pool).await.unwrap();
                });
            }

            #[test]
            fn a_loss_before_the_commit_stops_the_work_and_rolls_back() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_losing").await;
                    let lost = account.fails(async |_, guard| {
                        force_release(&account.locks, account.name).await;
                        // The renewal finds the lock missing.
                        let _ = guard.extend(PATIENCE).await;
                        std::future::pending().await
                    });
                    std::assert_matches!(lost.await.downcast(), Ok(Error::Lost(_)));
                });
            }

            #[test]
            fn a_call_that_is_dropped_at_any_point_keeps_no_lock_and_no_transaction() {
                let url = $server().place;
                run(async {
                    let account = Account::create(&url, "account_dropped").await;
                    let mut polls = 1;
                    for _ in 0..1000 {
                        let mut call = Box::pin(account.deposit(&account.pool));
                        let mut left = polls;
                        let has_ended = poll_fn(|context| match call.as_mut().poll(context) {
                            Poll::Ready(result) => Poll::Ready(result.map(|()| true)),
                            Poll::Pending if left == 1 => Poll::Ready(Ok(false)),
                            Poll::Pending => {
                                left -= 1;
                                Poll::Pending
                            }
                        });
                        let has_ended = has_ended.await.unwrap();
                        drop(call);
                        let next = timeout(PATIENCE, account.deposit(&account.other));
                        next.await.unwrap().unwrap();
                        account.pool.execute(account.write(-polls)).await.unwrap();
                        assert_eq!(account.balance().await, -polls, "it is in autocommit mode");
                        // On a busy machine, replies can arrive before the call waits for them.
                        match has_ended {
                            true if polls > 3 => return,
                            true => {}
                            false => polls += 1,
                        }
                    }
                    panic!("no call has waited more than three times");
                });
            }
        }
    };
}

tests!(
    postgres_sqlx, Postgres, postgres,
    kill: "SELECT pg_terminate_backend(pg_backend_pid())",
    abort: "SELECT 1 / 0",
    hide: "SET LOCAL ROLE pg_monitor; SET LOCAL search_path = pg_catalog",
    strict: "SET lock_timeout = '2s'",
    own: "SELECT current_setting('lock_timeout') = '2s'"
);
// A deadlock rolls back in the same way.
tests!(
    mariadb_sqlx, MySql, mariadb,
    kill: "KILL CONNECTION_ID()",
    abort: "ROLLBACK",
    hide: "USE information_schema",
    strict: "SET innodb_lock_wait_timeout = 2",
    own: "SELECT @@innodb_lock_wait_timeout = 2"
);

async fn tokio_postgres(url: &str) -> tokio_postgres::Client {
    let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls)
        .await
        .unwrap();
    tokio::spawn(connection);
    client
}

/// Runs `statement` under the lock, and ignores its error.
async fn execute(lock: &Lock, db: &mut tokio_postgres::Client, statement: &str) -> Result<()> {
    fence::postgres::transaction(lock, db, async |tx, _guard| {
        let _ = tx.batch_execute(statement).await;
        Ok(())
    })
    .await
}

#[test]
fn tokio_postgres_commits_or_else_stores_nothing_and_keeps_no_lock() {
    const WRITE: &str = "UPDATE account_plain SET balance = balance + 10";
    let url = postgres().place;
    run(async {
        let account = postgres_sqlx::Account::create(&url, "account_plain").await;
        let (lock, mut db) = (
            lock(&account.locks, "account_plain"),
            tokio_postgres(&url).await,
        );
        let next = async || {
            let deposit = timeout(PATIENCE, account.deposit(&account.pool));
            deposit.await.unwrap().unwrap();
            account.balance().await
        };
        let failing = fence::postgres::transaction(&lock, &mut db, async |tx, _| -> Result<()> {
            tx.batch_execute(WRITE).await?;
            bail!("out of stock")
        });
        assert_eq!(failing.await.unwrap_err().to_string(), "out of stock");
        assert_eq!(next().await, 1);

        let (written, has_written) = tokio::sync::oneshot::channel();
        let endless = fence::postgres::transaction(&lock, &mut db, async |tx, _| -> Result<()> {
            tx.batch_execute(WRITE).await?;
            written.send(()).unwrap();
            std::future::pending().await
        });
        tokio::select! { biased;
            ended = endless => panic!("{ended:?}"),
            written = has_written => written.unwrap(),
        }
        assert_eq!(next().await, 2);

        for (end, balance) in [("1 / 0", 3), ("pg_terminate_backend(pg_backend_pid())", 4)] {
            let failing = format!("{WRITE}; SELECT {end}");
            execute(&lock, &mut db, &failing).await.unwrap_err();
            assert_eq!(next().await, balance);
        }

        let mut db = tokio_postgres(&url).await;
        let spawned = tokio::spawn(async move { execute(&lock, &mut db, WRITE).await });
        spawned.await.unwrap().unwrap();
        assert_eq!(next().await, 15);
    });
}

#[test]
fn tokio_postgres_explains_a_caught_error_and_an_open_transaction() {
    let url = postgres().place;
    run(async {
        let (mut db, mut other) = (tokio_postgres(&url).await, tokio_postgres(&url).await);
        let locks = connect("memory:").await;
        let lock = lock(&locks, "explained");
        let caught = execute(&lock, &mut db, "SELECT 1 / 0").await.unwrap_err();
        assert!(
            caught.to_string().contains("a query of the work"),
            "{caught}"
        );

        db.batch_execute("SET lock_timeout = '1500ms'")
            .await
            .unwrap();
        let token = leasehold::FencingToken::new(1).unwrap();
        let frozen = fence::postgres::claim(&mut other, "explained", token)
            .await
            .unwrap();
        assert_blocked(
            timeout(PATIENCE, execute(&lock, &mut db, ""))
                .await
                .unwrap(),
        );
        frozen.commit().await.unwrap();

        let both = locks.lock_all(["explained", "explained too"]);
        let call = fence::postgres::transaction(&both, &mut db, async |tx, all| {
            tx.batch_execute("SET LOCAL search_path = pg_catalog")
                .await?;
            anyhow::Ok(all.guards().len())
        });
        assert_eq!(call.await.unwrap(), 2);
    });
}

#[test]
fn a_loss_during_the_commit_is_no_failed_transaction() {
    // Each commit waits for the advisory lock.
    const SLOW_COMMITS: &str = "
        CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql
          AS 'BEGIN PERFORM pg_advisory_xact_lock(4711); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER wait AFTER UPDATE ON account_late INITIALLY DEFERRED
          FOR EACH ROW EXECUTE FUNCTION wait()";
    const WAITING: &str = "SELECT FROM pg_locks WHERE objid = 4711 AND NOT granted";
    let url = postgres().place;
    run(async {
        let account = postgres_sqlx::Account::create(&url, "account_late").await;
        let (admin, mut db) = (tokio_postgres(&url).await, tokio_postgres(&url).await);
        admin.batch_execute(SLOW_COMMITS).await.unwrap();
        let lock = lock(&account.locks, "account_late");
        let calls: [std::pin::Pin<&mut dyn Future<Output = Result<()>>>; 2] = [
            pin!(account.deposit(&account.pool)),
            pin!(execute(
                &lock,
                &mut db,
                "UPDATE account_late SET balance = 2"
            )),
        ];
        for call in calls {
            let hold = "BEGIN; SELECT pg_advisory_xact_lock(4711)";
            admin.batch_execute(hold).await.unwrap();
            let lose = async {
                let is_waiting = async || !admin.query(WAITING, &[]).await.unwrap().is_empty();
                until("the commit waits", is_waiting).await;
                force_release(&account.locks, "account_late").await;
                admin.batch_execute("COMMIT").await.unwrap();
            };
            let both = async { tokio::join!(call, lose).0 };
            timeout(PATIENCE, both).await.unwrap().unwrap();
        }
        assert_eq!(account.balance().await, 2);
    });
}
