//! The sequential round trips of `leasehold run` before its command starts, on every networked store.
//!
//! The expected counts are the table in `benches/RESULTS.md`.

use std::{
    fs,
    ops::RangeInclusive,
    time::{Duration, SystemTime},
};

use leasehold_testkit::{
    conformance::client::patient,
    servers::{
        Authority, EtcdCluster, KubernetesServer, MariadbServer, PostgresServer, RedisCluster,
        RedisServer, S3Server, SentinelSet, ZooKeeperEnsemble,
    },
};

use self::network::Network;
use crate::harness::{block_on, cli};

mod network;

/// The silence that counts as idle in each try, in milliseconds. A server that takes longer to reply
/// can raise the count, so the lowest count is the true one.
const QUIET: [u64; 12] = [15, 30, 60, 120, 240, 30, 60, 120, 240, 480, 240, 480];

/// Hosts that are silent for a tenth of the connect timeout are skipped, which would lower the count.
const PATIENT: &str = "connect_timeout=600s";

/// The flags of a column of the table. The cron job is punctual, and `_` stands for a space.
fn flags(column: usize) -> String {
    let now = humantime::format_rfc3339(SystemTime::now()).to_string();
    let cron = format!(
        "--timezone=UTC --cron={}_{}_*_*_*",
        &now[14..16],
        &now[11..13]
    );
    ["", "--once-per=1h", &cron][column].into()
}

/// `None` where the store does not support the column's flag.
fn documented(row: &str, column: usize) -> Option<RangeInclusive<u32>> {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../benches/RESULTS.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once("## Round trips of the first lock").unwrap();
    let (_, cells) = section.split_once(&format!("\n| {row} | ")).unwrap();
    let cell = cells.split(" | ").nth(column).unwrap();
    let (least, most) = cell.split_once(" to ").unwrap_or((cell, cell));
    (cell != "unsupported").then(|| least.parse().unwrap()..=most.parse().unwrap())
}

/// The count of one process, or its error message.
fn run(network: &Network, url: &str, arguments: &str, quiet: u64) -> Result<u32, String> {
    let (mut command, home) = cli(url);
    let [held, stderr] = ["held", "stderr"].map(|it| home.path().join(it));
    let line = format!("run {arguments} -- touch held");
    command.args(line.split_whitespace().map(|it| it.replace('_', " ")));
    command.stderr(fs::File::create(&stderr).unwrap());
    let mut child = command.spawn().unwrap();
    let count = network.count(&mut child, Duration::from_millis(quiet), || held.exists());
    match child.wait().unwrap().success() && held.exists() {
        true => Ok(count),
        false => Err(fs::read_to_string(stderr).unwrap()),
    }
}

/// Checks a row. `measure` gets a new lock name, the flags and an entry of [`QUIET`].
fn check_with(row: &str, measure: impl Fn(&str, &str, u64) -> Result<u32, String>) {
    for column in 0..3 {
        let Some(expected) = documented(row, column) else {
            continue;
        };
        let mut counts = Vec::new();
        for (attempt, quiet) in QUIET.into_iter().enumerate() {
            counts.push(measure(
                &format!("job-{column}-{attempt}"),
                &flags(column),
                quiet,
            ));
            if counts.iter().flatten().any(|it| it <= expected.end()) {
                break;
            }
        }
        let lowest = counts.iter().flatten().min();
        assert!(
            lowest.is_some_and(|it| expected.contains(it)),
            "{row}, column {column}: {counts:?}"
        );
    }
}

/// Checks a row with names that have been used before.
fn check(row: &str, network: &Network, url: &str) {
    check_with(row, |name, flags, quiet| {
        run(network, url, name, 0)?;
        if !flags.is_empty() {
            run(network, url, &format!("leasehold-run.{name}"), 0)?;
        }
        run(network, url, &format!("{name} {flags}"), quiet)
    });
}

#[test]
fn redis() {
    let server = RedisServer::start();
    let network = Network::to([server.address()]);
    check("Redis", &network, &format!("redis://{}", network.hosts()));
}

#[test]
fn redis_sentinel() {
    let server = RedisServer::start();
    let primary = server.address();
    let set = SentinelSet::over(server, "127.0.0.1", primary.port(), "");
    let sentinel = set.sentinels().next().unwrap();
    let network = Network::to([sentinel, primary]);
    let proxy = network.address(0).to_string();
    let url = set.url().replace(&sentinel.to_string(), &proxy);
    check("Redis Sentinel", &network, &url);
}

#[test]
#[ignore = "slow"]
fn redis_cluster() {
    let cluster = RedisCluster::of(3, 0);
    let network = Network::to((0..3).map(|it| cluster.server(it).address()));
    let url = format!("redis-cluster://{}", network.hosts());
    check("Redis Cluster", &network, &url);
}

#[test]
fn redlock() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let [a, b, c] = nodes.each_ref().map(RedisServer::address);
    block_on(patient().first_start(&format!("redlock://{a},{b},{c}"))).unwrap();
    let network = Network::to([a, b, c]);
    let url = format!("redlock://{}", network.hosts());
    check("Redlock", &network, &url);
}

#[test]
fn postgres() {
    let server = PostgresServer::start();
    let network = Network::to([server.address()]);
    check("PostgreSQL", &network, &server.url_at(network.address(0)));
}

#[test]
#[ignore = "slow"]
fn postgres_with_tls_and_scram() {
    let issuer = Authority::new();
    let server = PostgresServer::with_tls(&issuer.server());
    server.sql("CREATE ROLE app LOGIN PASSWORD 'pw'; GRANT CREATE ON DATABASE postgres TO app");
    server.set_access("hostssl all app all scram-sha-256");
    let network = Network::to([server.address()]);
    let url = format!(
        "postgres://app:pw@{}/postgres?sslmode=verify-ca&sslrootcert={}",
        network.hosts(),
        issuer.ca().display()
    );
    check("PostgreSQL, TLS and SCRAM", &network, &url);
}

#[test]
#[ignore = "slow"]
fn mysql() {
    let is_mariadb = std::env::var_os("LEASEHOLD_MYSQL").is_none();
    leasehold_testkit::platform::require_that(is_mariadb, "MariaDB, whose counts are documented");
    let server = MariadbServer::start();
    let network = Network::to([server.address()]);
    check("MariaDB", &network, &server.url_at(network.address(0)));
}

#[test]
fn etcd() {
    check_etcd("etcd, one member", 1);
}

#[test]
#[ignore = "slow"]
fn etcd_cluster() {
    check_etcd("etcd, three members", 3);
}

fn check_etcd(row: &str, members: usize) {
    let cluster = EtcdCluster::start(members);
    let network = Network::to(cluster.addresses());
    let url = format!("etcd://{}?{PATIENT}", network.hosts());
    check(row, &network, &url);
}

#[test]
fn zookeeper() {
    check_zookeeper("ZooKeeper, one server", 1);
}

#[test]
#[ignore = "slow"]
fn zookeeper_ensemble() {
    check_zookeeper("ZooKeeper, three servers", 3);
}

/// The servers delete empty containers between the runs of a cron job, so each try has a new prefix.
fn check_zookeeper(row: &str, servers: usize) {
    let ensemble = ZooKeeperEnsemble::start_with(servers, &crate::zookeeper::defaults());
    let network = Network::to(ensemble.addresses());
    let url = format!("zookeeper://{}?{PATIENT}", network.hosts());
    check_with(row, |name, flags, quiet| {
        let url = format!("{url}&prefix=/{name}");
        run(&network, &url, &format!("{name} {flags}"), quiet)
    });
}

#[test]
#[ignore = "slow"]
fn kubernetes() {
    let server = KubernetesServer::start();
    let network = Network::to([server.address()]);
    let url = server.url_at(network.address(0), &server.namespace());
    check("Kubernetes", &network, &url);
}

#[test]
#[ignore = "slow"]
fn bucket() {
    let server = S3Server::start();
    let network = Network::to([server.address()]);
    let url = server.url_at(network.address(0), "jobs");
    check("Bucket (SeaweedFS)", &network, &url);
}
