//! Runs the test suites of the Python, Node.js and Java packages against real servers.
//! `cargo xtask bindings` and `cargo xtask java` build them; `cargo xtask test` does so by itself.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

use std::{
    fs,
    process::Command,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use leasehold::blocking::Client;
use leasehold_testkit::{
    deployments::Kind,
    on_deployments,
    servers::{MariadbServer, PostgresServer, RedisServer},
};

use self::{
    java::{java, maven},
    support::{node, node_runner, prepared, python, run},
};

#[path = "support/java.rs"]
mod java;
#[path = "support/java_project.rs"]
mod java_project;
#[path = "packages/resharding/mod.rs"]
mod resharding;
mod support;

/// Two Maven runs must not share the modules' `target` folders.
static MAVEN_FOLDERS: Mutex<()> = Mutex::new(());

#[test]
fn python_suite() {
    on_redis(python().args(["-m", "unittest", "discover", "tests"]));
}

#[test]
fn python_stubs_match_the_native_module() {
    run(python().args(["-m", "mypy.stubtest", "leasehold._native"]));
}

#[test]
#[ignore = "needs gevent"]
fn python_frameworks() {
    on_redis(python().args(["-m", "unittest", "frameworks"]));
}

#[test]
#[ignore = "needs gevent, eventlet, Prometheus and OpenTelemetry"]
fn python_integrations() {
    on_redis(python().args(["-m", "unittest", "integrations"]));
}

#[test]
fn node_suite() {
    let files = fs::read_dir(prepared("bindings/node/test")).unwrap();
    let names = files.map(|it| it.unwrap().file_name().into_string().unwrap());
    let tests = names.filter(|it| it.ends_with(".test.mjs") && it != "consumers.test.mjs");
    // One file at a time: some tests pause the shared server.
    let mut node = node_runner();
    node.arg("--test-concurrency=1");
    on_redis(node.args(tests.map(|it| format!("test/{it}"))));
}

#[test]
#[ignore = "slow"]
fn node_consumers() {
    on_redis(node_runner().arg("test/consumers.test.mjs"));
}

#[test]
fn java_suite() {
    let _folders = MAVEN_FOLDERS.lock();
    on_redis_and_postgres(maven().arg("test"));
}

/// Runs the tests that `java_suite` leaves out, or skips for want of a MySQL server.
fn run_other_java_tests(mysql: &MariadbServer) {
    let mut maven = maven();
    maven.args(["test", "-Dleasehold.skip=none", "-Dgroups=deep,mysql"]);
    on_redis_and_postgres(maven.env("LEASEHOLD_TEST_MYSQL", mysql.url()));
}

#[test]
#[ignore = "slow"]
fn java_suite_of_slow_tests() {
    let _folders = MAVEN_FOLDERS.lock();
    run_other_java_tests(&MariadbServer::start());
}

#[test]
#[ignore = "soak"]
fn java_suite_on_other_versions() {
    let _folders = MAVEN_FOLDERS.lock();
    run_other_java_tests(&MariadbServer::mysql(&[]));
    let starter = ["--projects=leasehold-spring-boot-starter", "--also-make"];
    // After the others, because it compiles the starter's tests anew.
    let mut maven = maven();
    maven
        .args(["test", "-Dboot3", "-Dleasehold.skip=none"])
        .args(starter);
    maven.args([
        "-Dtest=dev/leasehold/spring/*Test",
        "-Dsurefire.failIfNoSpecifiedTests=false",
    ]);
    let mariadb = MariadbServer::start();
    on_redis_and_postgres(maven.env("LEASEHOLD_TEST_MYSQL", mariadb.url()));
}

/// The same random sequences as in Rust, against the same reference model.
mod sequences {
    use std::ops::Range;

    use leasehold_testkit::spec::{Suite, seeds};

    use super::*;

    fn check(package: &str, seeds: Range<u64>, interpreter: fn() -> Command, adapter: &[&str]) {
        let (server, suite) = (RedisServer::start(), Suite::new(package, seeds));
        let suite = suite.with_known_failures(include_str!("../../../tests/known-failures.txt"));
        suite.run_package(&server.url(), || {
            let mut command = interpreter();
            command.args(adapter);
            command
        });
    }

    #[test]
    fn python_follows_the_model() {
        check("python", seeds(4, 80), python, &["tests/sequences.py"]);
    }

    #[test]
    fn node_follows_the_model() {
        check("node", seeds(4, 80), node, &["test/sequences.mjs"]);
    }

    #[test]
    fn java_follows_the_model_with_blocking_calls() {
        let adapter = ["dev.leasehold.Sequences", "blocking"];
        check("java", seeds(2, 40), java, &adapter);
    }

    #[test]
    fn java_follows_the_model_with_futures() {
        let adapter = ["dev.leasehold.Sequences", "async"];
        check("java", seeds(2, 40), java, &adapter);
    }
}

on_deployments! {
    #[ignore = "soak"]
    all_languages_share_a_counter: any => |kind: Kind| count(&kind.start().url());
    short: file redis;
    slow: etcd postgres redlock;
}

/// Each package, Rust and the CLI append their fencing tokens to a file by read-modify-write.
fn count(url: &str) {
    const ROUNDS: usize = 5;
    const SHELL: &str = r#"before=$(cat "$0"); echo $before $LEASEHOLD_FENCING_TOKEN > "$0""#;
    let file = tempfile::NamedTempFile::new().unwrap();
    let arguments = [url, file.path().to_str().unwrap(), &ROUNDS.to_string()];
    let (mut python, mut node, mut java) = (python(), node(), java());
    let mut cli = Command::new(support::cli());
    cli.args(["--url", url, "run", "counter", "--", "sh", "-c", SHELL])
        .arg(file.path());
    // A new bucket can be slow to accept its first write.
    let builder = leasehold::Client::builder().connect_timeout(Duration::from_secs(60));
    let client = Client::connect_with(builder, url).unwrap();
    thread::scope(|scope| {
        let gate = client.lock("counter").acquire().unwrap();
        scope.spawn(|| run(python.arg("tests/counter.py").args(arguments)));
        scope.spawn(|| run(node.arg("test/counter.mjs").args(arguments)));
        scope.spawn(|| run(java.arg("dev.leasehold.Counter").args(arguments)));
        scope.spawn(|| (0..ROUNDS).for_each(|_| run(&mut cli)));
        let begun = Instant::now();
        while client.capabilities().fair && client.inspect("counter").unwrap().waiting() < 4 {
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
    assert_eq!(tokens.len(), 5 * ROUNDS, "lost updates on {url}");
    assert!(tokens.is_sorted_by(|a, b| a < b), "{url}: {tokens:?}");
}

fn on_redis_and_postgres(command: &mut Command) {
    let server = PostgresServer::start();
    on_redis(command.env("LEASEHOLD_TEST_POSTGRES", server.url()));
}

fn on_redis(command: &mut Command) {
    let server = RedisServer::start();
    run(command.env("LEASEHOLD_TEST_URL", server.url()));
}
