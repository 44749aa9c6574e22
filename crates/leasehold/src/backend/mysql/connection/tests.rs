//! Logins with a pool's settings, on a scripted server.

use std::{env, fs, process::Command, thread};

use sqlx::mysql::{
    MySqlConnectOptions,
    MySqlSslMode::{self, Disabled, Preferred, Required, VerifyIdentity},
};
use tokio::net::TcpListener;

use super::*;
use crate::backend::common::connection::tls::Tls;

fn options(mode: MySqlSslMode) -> MySqlConnectOptions {
    MySqlConnectOptions::new().password("secret").ssl_mode(mode)
}

fn endpoint(options: &MySqlConnectOptions) -> Endpoint {
    Endpoint::from_pool(options, Tls::default())
}

/// Reruns this test in a process without other tests that log.
fn is_own_process() -> bool {
    const CHILD: &str = "LEASEHOLD_TEST_OWN_PROCESS";
    if env::var_os(CHILD).is_none() {
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--exact", thread::current().name().unwrap()]);
        let output = child.env(CHILD, "1").output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("ok. 1 passed"), "{report}");
        return false;
    }
    true
}

/// The server offers TLS and aborts the handshake. Without TLS it sends `reply`, and then accepts.
async fn log_in(options: MySqlConnectOptions, reply: &[u8]) -> Result<Connection, Error> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let greeting = [&b"\x0a5.7\0"[..], &[1; 13], &[0xff; 2], &[0; 30]].concat();
    let serve = async {
        let mut handshakes = 0;
        loop {
            let stream = listener.accept().await.unwrap().0;
            let mut client = Packets {
                stream,
                sequence: 0,
            };
            client.send(&greeting).await.unwrap();
            let asks_for_tls = client.receive().await.unwrap().len() == 32;
            handshakes += u32::from(asks_for_tls);
            if !asks_for_tls {
                assert_ne!(handshakes, 1, "one failure turned TLS off");
                client.send(reply).await.unwrap();
                let _ = client.receive().await;
                let _ = client.send(&[OK]).await;
            }
        }
    };
    let endpoint = endpoint(&options);
    let ticket = Ticket::new(&Default::default(), listener.local_addr().unwrap(), false);
    tokio::select! { biased;
        opened = Connection::open(&endpoint, Some(&ticket)) => opened,
        never = serve => never,
    }
}

#[tokio::test]
async fn only_optional_tls_falls_back_and_never_to_a_cleartext_password() {
    log_in(options(Preferred), &[OK]).await.unwrap();
    log_in(options(Required), &[OK]).await.unwrap_err();
    let cleartext = |mode| {
        log_in(
            options(mode).enable_cleartext_plugin(true),
            b"\xfemysql_clear_password\0",
        )
    };
    cleartext(Disabled).await.unwrap();
    let error = cleartext(Preferred).await.unwrap_err();
    assert!(error.failure.is_transient(), "{error:?}");
    let unknown_database = log_in(options(Preferred), b"\xff\x19\x04#42000no").await;
    assert!(!unknown_database.unwrap_err().failure.is_transient());
}

#[tokio::test]
async fn a_pool_warns_once_that_it_fetches_the_servers_key() {
    const NOT_CACHED: &[u8] = &[1, 4];
    if !is_own_process() {
        return;
    }
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap());
    let _default = tracing::subscriber::set_default(subscriber.finish());
    for _ in 0..2 {
        log_in(options(Disabled), NOT_CACHED).await.unwrap_err();
    }
    let log = fs::read_to_string(log).unwrap();
    assert_eq!(log.matches("unverified RSA key").count(), 1, "{log}");
}

#[test]
fn a_pool_without_the_cleartext_plugin_needs_a_pinned_ca_for_it() {
    for (options, is_allowed) in [
        (options(Required), false),
        (options(Required).ssl_ca("ca.pem"), true),
        (options(VerifyIdentity), false),
        (options(VerifyIdentity).ssl_ca("ca.pem"), true),
    ] {
        assert_eq!(endpoint(&options).allows_cleartext, is_allowed);
    }
}
