//! TLS: with the right certificate, and never without.

use std::{fs, path::Path};

use leasehold::{
    Error, ErrorKind,
    backend::postgres::{Config, Postgres},
};
use leasehold_testkit::servers::{Authority, PostgresServer};
use sqlx::{
    PgPool,
    postgres::{PgConnectOptions, PgSslMode},
};

use crate::common::{SOON, assert_error, connect, enqueue, patient, retry};

/// A URL by which the server has to prove that it is `localhost`.
fn url(server: &PostgresServer, authority: &Path) -> String {
    let (port, authority) = (server.address().port(), authority.display());
    format!(
        "postgres://postgres@localhost:{port}/postgres?sslmode=verify-full&sslrootcert={authority}"
    )
}

async fn refused(url: &str) -> Error {
    patient().connect(url).await.expect_err("refused")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_carries_locks_and_notifications() {
    let authority = Authority::new();
    let server = PostgresServer::with_tls(&authority.server());
    let url = url(&server, &authority.ca());
    let client = connect(&url).await;
    let guard = client.lock("job").acquire().await.unwrap();
    let waits = connect(&url).await.lock("job");
    let waiter = enqueue(&client, waits.with_wait(SOON)).await;
    let encrypted = "SELECT count(*) FROM pg_stat_ssl WHERE ssl";
    let pool = super::pool(&server, 1).await;
    let encrypted: i64 = sqlx::query_scalar(encrypted)
        .fetch_one(&pool)
        .await
        .unwrap();
    assert!(encrypted >= 2, "{encrypted}");
    guard.release().await.unwrap();
    waiter.await.unwrap().release().await.unwrap();
}

/// `sqlx` has no getters for these settings.
#[tokio::test]
#[ignore = "slow"]
async fn the_password_and_certificates_of_a_pool_are_used() {
    let (server, issuer) = (PostgresServer::start(), Authority::new());
    server.sql(r#"CREATE ROLE "a@b/c" SUPERUSER LOGIN PASSWORD 'p@:%41 /'"#);
    server.set_access("hostssl all all all scram-sha-256 clientcert=verify-ca");
    server.use_certificate(&issuer.server(), &issuer.ca());
    let client = issuer.client("anybody");
    let options = PgConnectOptions::new_without_pgpass()
        .host("127.0.0.1")
        .port(server.address().port())
        .username("a@b/c")
        .password("p@:%41 /")
        .database("postgres")
        .ssl_mode(PgSslMode::VerifyFull)
        .ssl_client_cert(&client.cert)
        .ssl_client_key_from_pem(fs::read(&client.key).unwrap());
    let trusting = |ca: &Authority| {
        let pem = fs::read(ca.ca()).unwrap();
        options.clone().ssl_root_cert_from_pem(pem)
    };
    let pool = PgPool::connect_lazy_with(trusting(&issuer));
    let config = Config::from_pool(&pool);
    let store = retry("connect", || Postgres::connect(config.clone())).await;
    let shown = format!("{store:?}");
    assert!(!shown.contains("p@") && !shown.contains("BEGIN"), "{shown}");
    pool.set_connect_options(trusting(&Authority::new()));
    let config = config.with_connect_timeout(SOON);
    let failure = Postgres::connect(config).await.unwrap_err();
    assert_eq!(failure.kind(), ErrorKind::Denied, "{failure}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b19_a_server_that_cannot_prove_who_it_is_is_refused() {
    let (own, other) = (Authority::new(), Authority::new());
    let server = PostgresServer::with_tls(&own.issue("server", "DNS:elsewhere.example", 2));
    for (authority, words) in [
        (other.ca(), "invalid peer certificate"),
        (own.ca(), "not valid for name \"localhost\""),
        ("/does/not/exist".into(), "/does/not/exist"),
    ] {
        let error = refused(&url(&server, &authority)).await;
        assert!(error.to_string().contains(words), "{error}");
    }
    let plain = PostgresServer::start();
    let error = refused(&url(&plain, &other.ca())).await;
    assert_error(&error, ErrorKind::Denied, "TLS");
}
