//! Users who may not do everything.

use leasehold::ErrorKind;
use leasehold_testkit::{UnlessBusy, servers::PostgresServer};

use super::pool;
use crate::common::{connect, patient};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_printed_statement_makes_the_table_for_a_user_who_may_not() {
    let server = PostgresServer::start();
    let admin = pool(&server, 1).await;
    let make = "CREATE ROLE app LOGIN; REVOKE CREATE ON DATABASE postgres FROM PUBLIC";
    sqlx::raw_sql(make).execute(&admin).await.unwrap();
    let url = server.url().replace("postgres@", "app@");
    let error = patient().connect(&url).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error:?}");
    let (_, statement) = error.hint().unwrap().split_once('\n').unwrap();
    sqlx::raw_sql(sqlx::AssertSqlSafe(statement))
        .execute(&admin)
        .await
        .unwrap();

    let client = connect(&url).await;
    let guard = client.lock("x").acquire().await.unwrap();
    assert!(client.lock("x").try_acquire().await.was_busy());
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_no_table_of_ours_stays_as_it_is() {
    let server = PostgresServer::start();
    let admin = pool(&server, 1).await;
    sqlx::raw_sql("CREATE SCHEMA shop CREATE TABLE locks (door text, brand text)")
        .execute(&admin)
        .await
        .unwrap();
    let error = patient()
        .connect(&format!("{}?schema=shop", server.url()))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("shop.locks"), "{error}");
}
