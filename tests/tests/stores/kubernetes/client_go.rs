//! client-go's leader election and this store on one Lease, each candidate in its own process.

use std::{
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};

use leasehold_testkit::servers::require;
use leasehold_tests::holder::Holder;
use serde_json::json;

use self::{End::*, Kind::*};
use super::Namespace;
use crate::common::SOON;

const TTL: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Go,
    Ours,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Crash,
    Release,
}

/// Who joins the candidates, for how many TTLs the leader goes on, and how it ends.
const ROUNDS: [(&[Kind], u32, End); 9] = [
    (&[Ours], 2, Crash),
    (&[Go], 2, Crash),
    (&[Ours], 0, Release),
    (&[Go], 0, Release),
    (&[Go, Ours, Go, Ours], 0, Crash),
    (&[Go], 0, Crash),
    (&[Ours], 0, Release),
    (&[], 0, Crash),
    (&[], 0, Release),
];

#[test]
#[ignore = "needs client-go"]
fn client_go_and_leasehold_exclude_each_other_through_crashes() {
    let (program, namespace) = (build(), Namespace::new());
    let (server, ttl) = (namespace.server, TTL.as_millis().to_string());
    let kubeconfig = server.kubeconfig(&json!({}), &json!({ "token": "tester" }));
    let start = |kind: &Kind| match kind {
        Ours => {
            let arguments = [&*namespace.url, "hold", "leader", &ttl];
            Holder::start(env!("CARGO_BIN_EXE_holder"), &arguments)
        }
        Go => {
            let mut command = Command::new(&program);
            command.env_clear().arg(&kubeconfig);
            Holder::spawn(command.args([&namespace.name, "leader", &format!("{TTL:?}")]))
        }
    };
    let (mut leader_kind, mut leader) = (Go, start(&Go));
    leader.expect("held");
    let mut candidates = Vec::new();
    for (round, (joining, ttls, end)) in ROUNDS.into_iter().enumerate() {
        candidates.extend(joining.iter().map(|kind| (*kind, start(kind))));
        // A fault of a duration: nothing may happen in it.
        sleep(TTL * ttls + Duration::from_secs(1));
        assert_eq!(leader.ask("check"), "ok", "round {round}");
        assert_eq!(elected(&candidates), None, "round {round}: two leaders");
        let mut renewed = None;
        if end == Crash {
            leader.kill();
            renewed = Some(namespace.lease("leader")["spec"]["renewTime"].take());
        } else {
            assert_eq!(leader.ask("release"), "ok");
        }
        let (begun, previous_kind) = (Instant::now(), leader_kind);
        (leader_kind, leader) = loop {
            if let Some(at) = elected(&candidates) {
                break candidates.remove(at);
            }
            assert!(begun.elapsed() < SOON * 2, "round {round}: no successor");
            sleep(Duration::from_millis(10));
        };
        if let Some(renewed) = renewed {
            let elapsed = since(renewed.as_str().unwrap());
            // client-go compares whole seconds, so it can miss the last renewal of its own kind.
            let kinds = (previous_kind, leader_kind);
            let least = TTL * 99 / 100 - Duration::from_secs((kinds == (Go, Go)).into());
            eprintln!("round {round}: {kinds:?} after {elapsed:?}");
            assert!(elapsed > least, "round {round} took less than {least:?}");
        }
    }
}

/// The time since a timestamp of the last day.
fn since(timestamp: &str) -> Duration {
    let clock = timestamp.split(['T', 'Z']).nth(1).unwrap().split(':');
    let then = clock.fold(0.0, |sum, it| sum * 60.0 + it.parse::<f64>().unwrap());
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    Duration::from_secs_f64((now - then).rem_euclid(86_400.0))
}

/// The first candidate that has reported its election.
fn elected(candidates: &[(Kind, Holder)]) -> Option<usize> {
    let line = |(at, (_, it)): (usize, &(Kind, Holder))| Some((at, it.try_line()?));
    let (at, line) = candidates.iter().enumerate().find_map(line)?;
    assert!(line.starts_with("held"), "{line}");
    Some(at)
}

fn build() -> PathBuf {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("client-go-candidate");
    let output = Command::new(require("go"))
        .args(["build", "-buildvcs=false", "-o"])
        .arg(&program)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/interop/kubernetes"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    program
}
