//! `run` on ZooKeeper, where the session bounds the TTL and outlives the process.

use std::process::Command;

use leasehold_testkit::{
    proxy::Proxy,
    servers::{ZooKeeperEnsemble, refusing_address, require},
};
use tokio::runtime::Runtime;

use super::kit::{Store, finish};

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

#[test]
#[ignore = "needs strace"]
fn a_sandbox_that_forbids_listening_is_named_as_the_cause() {
    let mut command = Command::new(require("strace"));
    command.args([
        "-fqq",
        "-o/dev/null",
        "-etrace=listen",
        "-einject=listen:error=EPERM",
    ]);
    command.arg(env!("CARGO_BIN_EXE_leasehold"));
    let url = format!("zookeeper://{}", refusing_address());
    let said = finish(command.args(["--url", &url, "status", "job"]));
    assert_eq!(said.code(), 2, "{said:?}");
    assert!(said.stderr.contains("loopback interface"), "{said:?}");
}
