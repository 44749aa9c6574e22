//! TLS: with the right certificate, and never without.

use leasehold::{Error, ErrorKind};
use leasehold_testkit::servers::PostgresServer;
use leasehold_tests::certificate::Certificate;

use crate::common::{SOON, assert_error, connect, enqueue, patient};

/// A URL by which the server has to prove that it is `localhost`.
fn url(server: &PostgresServer, authority: &str) -> String {
    let port = server.address().port();
    format!(
        "postgres://postgres@localhost:{port}/postgres?sslmode=verify-full&sslrootcert={authority}"
    )
}

async fn refused(url: &str) -> Error {
    patient().connect(url).await.expect_err("refused")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_carries_locks_and_notifications() {
    let certificate = Certificate::of("localhost");
    let server = PostgresServer::with_tls(certificate.folder());
    let url = url(&server, &certificate.authority());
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b19_a_server_that_cannot_prove_who_it_is_is_refused() {
    let certificate = Certificate::of("elsewhere.example");
    let server = PostgresServer::with_tls(certificate.folder());
    let other = Certificate::of("localhost");
    for (authority, words) in [
        (other.authority(), "invalid peer certificate"),
        (certificate.authority(), "not valid for name \"localhost\""),
        ("/does/not/exist".into(), "/does/not/exist"),
    ] {
        let error = refused(&url(&server, &authority)).await;
        assert!(error.to_string().contains(words), "{error}");
    }
    let plain = PostgresServer::start();
    let error = refused(&url(&plain, &other.authority())).await;
    assert_error(&error, ErrorKind::Denied, "TLS");
}
