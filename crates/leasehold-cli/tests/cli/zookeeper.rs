//! `run` on ZooKeeper, where the session bounds the TTL and outlives the process.

use std::process::Command;

use leasehold_testkit::{
    proxy::Proxy,
    servers::{ZooKeeperEnsemble, ZooKeeperOptions, require},
};
use tokio::runtime::Runtime;

use super::kit::{Running, Store, wait_until};

#[test]
fn a_grace_period_that_the_granted_ttl_rules_out_leaves_no_lock() {
    let server = ZooKeeperEnsemble::start(1);
    let options = "session_timeout=300s&sync_window=282s";
    let store = Store::at(&format!("zookeeper://{}?{options}", server.address(0)));
    let said = store.ask(["run", "job", "--grace", "8s", "--", "true"]);
    assert!(said.stderr.contains("--grace"), "{said:?}");
    assert_eq!(said.code(), 125);
    assert!(!store.is_held("job"));
}

#[test]
fn the_warning_of_an_unconfirmed_release_counts_the_session_timeout() {
    let (server, runtime) = (ZooKeeperEnsemble::start(1), Runtime::new().unwrap());
    let proxy = runtime.block_on(Proxy::start(server.address(0)));
    let store = Store::at(&format!(
        "zookeeper://{}?session_timeout=300s",
        proxy.address()
    ));
    let running = store.start(["run", "job", "--", "sh", "-c", &store.script()]);
    store.wait_begun();
    proxy.black_hole();
    store.let_end();
    let said = running.end();
    assert!(said.stderr.contains("stay taken for about 5 m"), "{said:?}");
}

/// Without the relay, the client learns the new timeout only after the server has applied it.
#[test]
#[ignore = "deep: it needs strace"]
fn a_direct_session_that_is_shortened_stops_its_command_at_once() {
    let mut server = ZooKeeperEnsemble::start(1);
    let runtime = Runtime::new().unwrap();
    let proxy = runtime.block_on(Proxy::start(server.address(0)));
    let store = Store::at(&format!(
        "zookeeper://{}?session_timeout=300s",
        proxy.address()
    ));
    let mut command = Command::new(require("strace"));
    command.args([
        "-fqq",
        "-o/dev/null",
        "-etrace=listen",
        "-einject=listen:error=EPERM",
    ]);
    command.arg(env!("CARGO_BIN_EXE_leasehold"));
    command.args(["--url", &store.url(), "run", "job", "--ttl", "290s", "--"]);
    let mut running = Running::start(command.args(["sh", "-c", &store.script()]));
    store.wait_begun();
    // A server that is starting can leave a connection unanswered, and the session with its old
    // timeout. Without the relay, the client would wait two minutes for that answer.
    proxy.refuse();
    server.restart_with(&ZooKeeperOptions {
        max_session: 20_000,
        ..ZooKeeperOptions::default()
    });
    proxy.recover();
    wait_until("the command is stopped", || running.has_ended());
    let said = running.end();
    assert_eq!(said.code(), 123, "{said:?}");
    assert!(said.stderr.contains("shortened the session"), "{said:?}");
}
