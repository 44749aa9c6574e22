//! Runs the test suites of the Python and Node.js packages against real servers.
//! `cargo xtask bindings` builds the packages; `cargo xtask test` does so by itself.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

use std::{
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use leasehold::blocking::Client;
use leasehold_testkit::servers::{
    EtcdCluster, KubernetesServer, MariadbServer, PostgresServer, RedisServer, S3Server,
    ZooKeeperEnsemble,
};

use self::support::{node, prepared, python, run};

mod support;

#[test]
fn python_suite() {
    on_redis(python().args(["-m", "unittest", "discover", "tests"]));
}

#[test]
fn python_stubs_match_the_native_module() {
    run(python().args(["-m", "mypy.stubtest", "leasehold._native"]));
}

#[test]
#[ignore = "deep: needs gevent"]
fn python_frameworks() {
    on_redis(python().args(["-m", "unittest", "frameworks"]));
}

#[test]
#[ignore = "deep: needs gevent, eventlet, Prometheus and OpenTelemetry"]
fn python_integrations() {
    on_redis(python().args(["-m", "unittest", "integrations"]));
}

#[test]
fn node_suite() {
    let files = fs::read_dir(prepared("bindings/node/test")).unwrap();
    let names = files.map(|it| it.unwrap().file_name().into_string().unwrap());
    let tests = names.filter(|it| it.ends_with(".test.mjs") && it != "consumers.test.mjs");
    // One file at a time: some tests pause the shared server.
    let mut node = node();
    node.args(["--test", "--test-concurrency=1"]);
    on_redis(node.args(tests.map(|it| format!("test/{it}"))));
}

#[test]
#[ignore = "deep: runs a compiler and a bundler several times"]
fn node_consumers() {
    on_redis(node().args(["--test", "test/consumers.test.mjs"]));
}

/// The same random sequences as in Rust, against the same reference model.
mod sequences {
    use leasehold_testkit::spec::{Suite, seeds};

    use super::*;

    fn check(package: &str, interpreter: fn() -> Command, adapter: &str) {
        let (server, suite) = (RedisServer::start(), Suite::new(package, seeds(4, 80)));
        let suite = suite.with_known_failures(include_str!("../../../tests/known-failures.txt"));
        suite.run_package(&server.url(), || {
            let mut command = interpreter();
            command.arg(adapter);
            command
        });
    }

    #[test]
    fn python_follows_the_model() {
        check("python", python, "tests/sequences.py");
    }

    #[test]
    fn node_follows_the_model() {
        check("node", node, "test/sequences.mjs");
    }
}

#[test]
fn four_languages_share_a_counter_on_redis_and_in_a_file() {
    count(&RedisServer::start().url());
    let folder = tempfile::tempdir().unwrap();
    count(&format!("file:{}/locks", folder.path().display()));
}

#[test]
#[ignore = "deep: starts every kind of server"]
fn four_languages_share_a_counter_on_the_other_stores() {
    count(&PostgresServer::start().url());
    count(&MariadbServer::start().url());
    count(&EtcdCluster::start(1).url());
    count(&ZooKeeperEnsemble::start(1).url());
    count(&KubernetesServer::start().url());
    count(&S3Server::start().url("packages"));
    let nodes = [(); 3].map(|()| RedisServer::start());
    let hosts = nodes.each_ref().map(|it| it.address().to_string());
    let url = format!("redlock://{}", hosts.join(","));
    leasehold::blocking::block_on(leasehold::Client::builder().first_start(&url)).unwrap();
    count(&url);
}

/// Python, Node.js, Rust and the CLI append their fencing tokens to a file by read-modify-write.
fn count(url: &str) {
    const ROUNDS: usize = 5;
    const SHELL: &str = r#"before=$(cat "$0"); echo $before $LEASEHOLD_FENCING_TOKEN > "$0""#;
    let file = tempfile::NamedTempFile::new().unwrap();
    let arguments = [url, file.path().to_str().unwrap(), &ROUNDS.to_string()];
    let (mut python, mut node) = (python(), node());
    let mut cli = Command::new(prepared("target/debug/leasehold"));
    cli.args(["--url", url, "run", "counter", "--", "sh", "-c", SHELL])
        .arg(file.path());
    // A new bucket can be slow to accept its first write.
    let builder = leasehold::Client::builder().connect_timeout(Duration::from_secs(60));
    let client = Client::connect_with(builder, url).unwrap();
    thread::scope(|scope| {
        let gate = client.lock("counter").acquire().unwrap();
        scope.spawn(|| run(python.arg("tests/counter.py").args(arguments)));
        scope.spawn(|| run(node.arg("test/counter.mjs").args(arguments)));
        scope.spawn(|| (0..ROUNDS).for_each(|_| run(&mut cli)));
        let begun = Instant::now();
        while client.capabilities().fair && client.inspect("counter").unwrap().waiting() < 3 {
            assert!(begun.elapsed().as_secs() < 60, "not all wait on {url}");
            thread::sleep(Duration::from_millis(20));
        }
        gate.release().unwrap();
        for _ in 0..ROUNDS {
            let guard = client.lock("counter").acquire().unwrap();
            let before = fs::read_to_string(&file).unwrap();
            fs::write(&file, format!("{before}{}\n", guard.fencing_token())).unwrap();
            guard.release().unwrap();
        }
    });
    let text = fs::read_to_string(&file).unwrap();
    let tokens: Vec<u64> = text
        .split_whitespace()
        .map(|it| it.parse().unwrap())
        .collect();
    assert_eq!(tokens.len(), 4 * ROUNDS, "lost updates on {url}");
    assert!(tokens.is_sorted_by(|a, b| a < b), "{url}: {tokens:?}");
}

fn on_redis(command: &mut Command) {
    let server = RedisServer::start();
    run(command.env("LEASEHOLD_TEST_URL", server.url()));
}
