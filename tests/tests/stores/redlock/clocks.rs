//! Nodes whose wall clocks are stepped.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use leasehold::Renew;
use leasehold_testkit::{
    conformance::client::patient,
    platform::require_linux,
    servers::{RedisServer, require},
};
use leasehold_tests::topology;

use super::{Nodes, SOON, until};

/// Less than the 5 s at which clients exclude a node.
const STEP: Duration = Duration::from_secs(3);

/// Builds a library that steps a server's clock when `trigger` is created.
fn build_stepped_clock(trigger: &Path) -> PathBuf {
    let source = trigger.with_extension("c");
    let library = trigger.with_extension("so");
    fs::write(&source, include_str!("stepped_clock.c")).unwrap();
    let built = Command::new(require("cc"))
        .arg(format!("-DSTEP={}", STEP.as_secs()))
        .arg(format!("-DTRIGGER=\"{}\"", trigger.display()))
        .args(["-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .output()
        .unwrap();
    assert!(built.status.success(), "{built:?}");
    library
}

/// A documented limit: a key's expiry is a wall-clock time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_small_forward_clock_step_gives_two_holders() {
    require_linux();
    let folder = tempfile::tempdir().unwrap();
    let trigger = folder.path().join("step");
    let library = build_stepped_clock(&trigger);
    let stepped = || RedisServer::start_preloaded(&library);
    let nodes = Nodes(topology::Redlock(vec![
        stepped(),
        stepped(),
        RedisServer::start(),
    ]));
    patient().first_start(&nodes.0.url()).await.unwrap();
    let lock = nodes.client().await.lock("stepped").with_ttl(STEP * 4);
    let first = lock.with_renew(Renew::Never).acquire().await.unwrap();
    // A restoration after the step would set a new expiry.
    until("half of the lease is over", async || {
        first.remaining() < STEP * 2
    })
    .await;

    fs::write(&trigger, "").unwrap();
    // A new client compares the clocks, and accepts them.
    let rival = nodes.client().await.lock("stepped").with_wait(SOON);
    let second = rival.acquire().await.unwrap();
    assert!(first.is_held() && second.is_held(), "{first:?}, {second:?}");
    assert!(second.fencing_token() > first.fencing_token());
}
