//! Neon's settings, Aurora's missing functions, Supavisor's refusals, and servers of other makes.

use leasehold::{ErrorKind, backend::health::Verdict};
use leasehold_testkit::servers::PostgresServer;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::finding;
use crate::common::{assert_error, connect, hand_off, logged, patient};

/// The URL of a server that answers every startup message with these messages.
async fn answering(messages: &[(u8, &str)]) -> String {
    let mut reply = Vec::new();
    for (kind, body) in messages {
        reply.push(*kind);
        reply.extend(u32::try_from(body.len() + 4).unwrap().to_be_bytes());
        reply.extend(body.as_bytes());
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let _ = client.read(&mut [0; 1024]).await;
            let _ = client.write_all(&reply).await;
        }
    });
    format!("postgres://app:secret@{address}/app?sslmode=disable")
}

#[tokio::test]
async fn supavisor_s_refusals_are_told_from_its_outages() {
    use ErrorKind::{Denied, Invalid, Unavailable};
    for (text, kind) in [
        ("(ENOTFOUND) tenant/user app.typo not found", Denied),
        ("Tenant or user not found", Denied),
        (
            "(ESSLREQUIRED) SSL connection is required for user: app",
            Denied,
        ),
        ("(EADDRNOTALLOWED) address not in tenant allow_list", Denied),
        ("(ENOIDENTIFIER) no tenant identifier provided", Invalid),
        ("(EMAXCONN) max client connections reached", Unavailable),
    ] {
        let url = answering(&[(b'E', &format!("SFATAL\0CXX000\0M{text}\0\0"))]).await;
        let error = patient().connect(&url).await.unwrap_err();
        assert_error(&error, kind, text);
        assert!(kind == Unavailable || error.hint().is_some(), "{error}");
    }
}

#[tokio::test]
async fn an_unverified_server_gets_no_byte_of_the_password() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "postgres://app:secret@{}/app",
        listener.local_addr().unwrap()
    );
    let serve = async {
        let (mut client, _) = listener.accept().await.unwrap();
        client.read_exact(&mut [0; 8]).await.unwrap();
        // It offers no TLS, and asks for a cleartext password.
        client.write_all(b"NR\0\0\0\x08\0\0\0\x03").await.unwrap();
        let mut received = Vec::new();
        let _ = client.read_to_end(&mut received).await;
        String::from_utf8_lossy(&received).into_owned()
    };
    let (connected, received) = tokio::join!(patient().connect(&url), serve);
    assert!(received.contains("app") && !received.contains("secret"));
    assert_error(&connected.unwrap_err(), ErrorKind::Denied, "cleartext");
}

#[tokio::test]
async fn servers_that_cannot_carry_locks_are_named() {
    for (parameter, name) in [
        ("crdb_version\0CockroachDB CCL v24.1.0\0", "CockroachDB"),
        ("server_version\x0011.2-YB-2.20.0.0-b0\0", "YugabyteDB"),
    ] {
        let url = answering(&[(b'R', "\0\0\0\0"), (b'S', parameter), (b'Z', "I")]).await;
        assert_error(
            &patient().connect(&url).await.unwrap_err(),
            ErrorKind::Unsupported,
            name,
        );
    }
}

#[tokio::test]
async fn postgres_probes_are_optional_and_neon_needs_no_fsync() {
    let server = PostgresServer::start_with(&["fsync=off"]);
    let (client, log) = logged(connect(&server.url())).await;
    assert!(log.contains("fsync is off"), "{log}");
    assert!(
        client
            .diagnose()
            .await
            .iter()
            .all(|it| it.topic != "engine")
    );

    server.sql(
        "ALTER DATABASE postgres SET neon.timeline_id = '0123'; \
         SET allow_system_table_mods = on; \
         ALTER FUNCTION pg_current_wal_lsn RENAME TO hidden_lsn; \
         CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ \
         BEGIN RAISE $m$wal_level must be set to 'logical'$m$ USING errcode = '55000'; END $$; \
         ALTER FUNCTION version RENAME TO hidden_version; \
         CREATE FUNCTION pg_catalog.version() RETURNS text LANGUAGE sql AS $$ SELECT 'PostgreSQL 16' $$; \
         ALTER VIEW pg_stat_replication RENAME TO hidden_replication",
    );
    let (client, log) = logged(connect(&server.url())).await;
    assert!(!log.contains("fsync"), "{log}");
    hand_off(&client, &connect(&server.url()).await).await;
    for (topic, verdict) in [
        ("commits", Verdict::Good),
        ("tokens", Verdict::Unknown),
        ("standbys", Verdict::Unknown),
        ("engine", Verdict::Risk),
    ] {
        assert_eq!(finding(&client, topic).await.verdict, verdict, "{topic}");
    }
}
