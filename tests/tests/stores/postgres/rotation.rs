//! Passwords and certificates that change while locks are held.

use std::{
    fs,
    sync::{Arc, Mutex},
};

use leasehold::{Client, ClientBuilder};
use leasehold_testkit::servers::{Authority, Identity, PostgresServer};

use super::LONG;
use crate::common::{enqueue, patient, retry};

fn server(access: &str) -> (PostgresServer, String) {
    let server = PostgresServer::start();
    server.sql("CREATE ROLE app LOGIN PASSWORD 'old'; GRANT CREATE ON DATABASE postgres TO app");
    server.set_access(access);
    let url = server.url().replace("postgres@", "app@");
    (server, url)
}

/// Runs `rotate` under a holder and a waiter, and ends their connections.
async fn survive(server: &PostgresServer, [holder, waiter]: [Client; 2], rotate: impl FnOnce()) {
    let guard = holder.lock("x").with_ttl(LONG).acquire().await.unwrap();
    let waits = enqueue(&holder, waiter.lock("x").with_wait(LONG)).await;
    rotate();
    server.disconnect("app");
    retry("renew", || guard.extend(LONG)).await;
    assert!(!waits.is_finished());
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let next = waits.await.unwrap();
    assert!(next.fencing_token() > token);
    next.release().await.unwrap();
}

async fn connect(builders: [ClientBuilder; 2], url: &str) -> [Client; 2] {
    let [one, other] = builders;
    let one = one.connect(url).await.unwrap();
    [one, other.connect(url).await.unwrap()]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_and_a_waiter_survive_a_password_rotation() {
    let (server, url) = server("host all app all scram-sha-256");
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "old\n").unwrap();
    let secret = Arc::new(Mutex::new("old"));
    let vault = Arc::clone(&secret);
    let callback = move || std::future::ready(Ok::<_, !>(vault.lock().unwrap().to_string()));
    let builders = [
        patient().password_file(file.path()),
        patient().password_callback(callback),
    ];
    survive(&server, connect(builders, &url).await, || {
        server.sql("ALTER ROLE app PASSWORD 'new'");
        fs::write(&file, "new\n").unwrap();
        *secret.lock().unwrap() = "new";
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_holder_and_a_waiter_survive_a_rotation_of_all_certificates() {
    let (server, url) = server("hostssl all app all cert");
    let (old, new) = (Authority::new(), Authority::new());
    server.use_certificate(&old.server(), &old.ca());
    let (ca, client) = (old.ca(), old.client("app"));
    let Identity { cert, key } = &client;
    let [ca_at, cert, key] = [&ca, cert, key].map(|it| it.display());
    let url = format!("{url}?sslmode=verify-full&sslrootcert={ca_at}&sslcert={cert}&sslkey={key}");
    survive(&server, connect([patient(), patient()], &url).await, || {
        server.use_certificate(&new.server(), &new.ca());
        new.client("app").install(&client);
        fs::copy(new.ca(), &ca).unwrap();
    })
    .await;
}
