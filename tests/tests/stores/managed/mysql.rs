//! MariaDB without some syntax, and a local proxy that asks for a token.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use leasehold::{ErrorKind, backend::health::Verdict};
use leasehold_testkit::servers::MariadbServer;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::finding;
use crate::common::{assert_error, connect, hand_off, patient};

/// A packet's sequence number and payload.
async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Vec<u8>)> {
    let header = stream.read_u32_le().await?;
    let mut payload = vec![0; header as usize & 0xff_ffff];
    stream.read_exact(&mut payload).await?;
    Ok((header.to_le_bytes()[3], payload))
}

fn packet(number: u8, payload: &[u8]) -> Vec<u8> {
    let header = u32::try_from(payload.len()).unwrap() | u32::from(number) << 24;
    [&header.to_le_bytes(), payload].concat()
}

/// The URL of a proxy that replaces every query in which `syntax` occurs with a syntax error.
/// If it `drops_first`, the first such query ends its connection instead.
async fn lacking(server: &MariadbServer, syntax: &'static [&str], drops_first: bool) -> String {
    let drops = Arc::new(AtomicBool::new(drops_first));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = server.url_at(listener.local_addr().unwrap()) + "?ssl-mode=DISABLED";
    let address = server.address();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let drops = Arc::clone(&drops);
            tokio::spawn(async move {
                let (mut requests, mut to_client) = client.into_split();
                let (mut replies, mut to_server) = TcpStream::connect(address).await?.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut replies, &mut to_client).await });
                while let Ok((number, mut payload)) = receive(&mut requests).await {
                    if syntax
                        .iter()
                        .any(|it| String::from_utf8_lossy(&payload).contains(it))
                    {
                        if drops.swap(false, SeqCst) {
                            break;
                        }
                        payload = b"\x03no such syntax".into();
                    }
                    to_server.write_all(&packet(number, &payload)).await?;
                }
                io::Result::Ok(())
            });
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_locks_work_without_the_syntax_that_tidb_and_vitess_lack() {
    let server = MariadbServer::start_with(&["--version=8.0.11-TiDB-v8.5.0"]);
    let missing = &[
        " INTO @",
        " AND NO CHAIN",
        "innodb_flush_log",
        "Slaves_connected",
    ];
    let url = lacking(&server, missing, false).await;
    let client = connect(&url).await;
    hand_off(&client, &connect(&url).await).await;
    for (topic, verdict) in [
        ("engine", Verdict::Risk),
        ("commits", Verdict::Unknown),
        ("replicas", Verdict::Unknown),
    ] {
        assert_eq!(finding(&client, topic).await.verdict, verdict, "{topic}");
    }

    // A bare COMMIT would leave a transaction open here.
    server.sql("SET GLOBAL completion_type = CHAIN");
    let client = connect(&server.url()).await;
    hand_off(&client, &client).await;
    assert!(connect(&url).await.inspect("x").await.unwrap().is_free());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mysql_waiter_assumes_no_syntax_whose_first_use_got_no_answer() {
    let server = MariadbServer::start();
    let waiter = connect(&lacking(&server, &[" INTO @"], true).await).await;
    hand_off(&connect(&server.url()).await, &waiter).await;
}

/// As Cloud SQL's Auth Proxy for an IAM account. It offers no TLS, and its error repeats the token.
#[tokio::test]
async fn a_mysql_token_is_sent_in_clear_only_on_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("mysql://app:token@{}/app", listener.local_addr().unwrap());
    let serve = async |mut client: TcpStream| {
        let greeting: [&[u8]; 4] = [
            b"\x0a8.0.36\0\0\0\0\0aaaaaaaa\0",
            b"\x0f\xa2\x2d\x02\0\x0b\0\x15",
            &[0; 10],
            b"bbbbbbbbbbbb\0mysql_native_password\0",
        ];
        client.write_all(&packet(0, &greeting.concat())).await?;
        receive(&mut client).await?;
        client
            .write_all(&packet(2, b"\xfemysql_clear_password\0"))
            .await?;
        let error = [
            b"\xff\x15\x04#28000received ",
            &receive(&mut client).await?.1[..],
        ]
        .concat();
        client.write_all(&packet(4, &error)).await
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let _: io::Result<()> = serve(client).await;
        }
    });
    for option in ["", "?ssl-mode=REQUIRED", "?allowCleartextPasswords=false"] {
        let error = patient()
            .connect(&format!("{url}{option}"))
            .await
            .unwrap_err();
        assert!(!error.to_string().contains("received"), "{error}");
        assert!(
            error
                .hint()
                .unwrap()
                .contains("enable-cleartext-plugin=true"),
            "{error:?}"
        );
    }
    for option in ["enable-cleartext-plugin", "allowCleartextPasswords"] {
        let error = patient()
            .connect(&format!("{url}?{option}=true"))
            .await
            .unwrap_err();
        assert_error(&error, ErrorKind::Denied, "received token");
    }
}
