//! Which rustls provider the stores use, as their `ClientHello` shows.

use std::{env, process::Command, thread};

use rustls::{
    NamedGroup::{self, X25519, secp256r1, secp384r1},
    crypto::{CryptoProvider, ring},
    server::Acceptor,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::common::patient;

const CHILD: &str = "LEASEHOLD_TEST_OWN_PROCESS";

/// Each URL, and the group that it prefers in a process without a provider.
const STORES: [(&str, NamedGroup); 5] = [
    ("rediss://ADDRESS", X25519),
    ("postgres://app@ADDRESS/db?sslmode=require", secp256r1),
    ("etcds://ADDRESS", X25519),
    ("zookeepers://ADDRESS", X25519),
    (
        "s3://locks?endpoint=https://ADDRESS&skip_signature=true",
        X25519,
    ),
];

async fn offered_groups(url: &str, listener: &TcpListener) -> Vec<NamedGroup> {
    let url = url.replace("ADDRESS", &listener.local_addr().unwrap().to_string());
    let hello = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        if url.starts_with("postgres") {
            socket.read_u64().await.unwrap();
            socket.write_u8(b'S').await.unwrap();
        }
        let mut acceptor = Acceptor::default();
        loop {
            let byte = socket.read_u8().await.unwrap();
            acceptor.read_tls(&mut &[byte][..]).unwrap();
            if let Some(accepted) = acceptor.accept().unwrap() {
                return accepted.client_hello().named_groups().unwrap().to_vec();
            }
        }
    };
    let connect = async { patient().connect(&url).await };
    tokio::select! { biased;
        groups = hello => groups,
        ended = connect => panic!("{url}: {ended:?}"),
    }
}

#[tokio::test]
async fn the_provider_of_the_process_is_used_unchanged_and_none_is_installed() {
    let Some(case) = env::var_os(CHILD) else {
        for case in ["none", "own"] {
            let mut child = Command::new(env::current_exe().unwrap());
            child.args(["--exact", thread::current().name().unwrap()]);
            let output = child.env_clear().env(CHILD, case).output().unwrap();
            let report = String::from_utf8_lossy(&output.stdout);
            assert!(report.contains("ok. 1 passed"), "{report}");
        }
        return;
    };
    // They stay open, because a dropped client may still dial.
    let mut listeners = Vec::new();
    let mut offered = async |url: &str| {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
        offered_groups(url, listeners.last().unwrap()).await
    };
    if case == "none" {
        for (url, first) in STORES {
            assert_eq!(offered(url).await[0], first, "{url}");
            assert!(CryptoProvider::get_default().is_none(), "{url}");
        }
        return;
    }
    #[allow(deprecated, reason = "the library uses ring too")]
    let mut provider = ring::default_provider();
    provider.kx_groups = vec![ring::kx_group::SECP384R1, ring::kx_group::SECP256R1];
    provider.install_default().unwrap();
    for (url, _) in STORES {
        assert_eq!(offered(url).await, [secp384r1, secp256r1], "{url}");
    }
}
