//! Runs `claim`, `leasehold.django` and the recipes of the Python and Node.js packages against real
//! databases and frameworks. `cargo xtask test --deep` installs the frameworks.

#![allow(clippy::unwrap_used)]

use std::{env, process::Command};

use leasehold_testkit::servers::{
    MariadbServer, Port, PostgresServer, RedisCluster, RedisServer, require,
};

use self::support::{node_runner, python, run};

mod support;

#[test]
fn python_and_node_claim_on_postgres() {
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    run(unittest(&redis, &postgres).arg("claims"));
    run(&mut node_test("fence", &redis, &postgres.url()));
}

#[test]
fn node_transactions_on_postgres() {
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    run(&mut node_test("transactions", &redis, &postgres.url()));
}

#[test]
#[ignore = "needs MariaDB and MySQL"]
fn node_transactions_on_mysql() {
    let redis = RedisServer::start();
    for mysql in [MariadbServer::start(), MariadbServer::mysql(&[])] {
        run(&mut node_test("transactions", &redis, &mysql.url()));
    }
}

#[test]
fn python_and_node_claim_on_redis() {
    let server = RedisServer::start();
    let cluster = RedisCluster::of(3, 0);
    let urls = [
        ("LEASEHOLD_TEST_URL", server.url()),
        ("LEASEHOLD_TEST_CLUSTER", cluster.server(0).url()),
    ];
    run(python()
        .args(["-m", "unittest", "claims_redis"])
        .envs(urls.clone()));
    run(node_runner()
        .arg("test/applications/fence-redis.test.mjs")
        .env("LEASEHOLD_TEST_PYTHON", python().get_program())
        .envs(urls));
}

#[test]
fn python_and_node_run_the_everyday_samples() {
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    run(unittest(&redis, &postgres).arg("everyday"));
    run(&mut node_test("everyday", &redis, &postgres.url()));
}

#[test]
#[ignore = "slow"]
fn python_and_node_migrate_from_a_hand_written_lock() {
    let server = RedisServer::start();
    run(python()
        .args(["-m", "unittest", "migrating"])
        .env("LEASEHOLD_TEST_URL", server.url()));
    run(node_runner()
        .arg("test/applications/migrating.test.mjs")
        .env("LEASEHOLD_TEST_URL", server.url())
        .env("LEASEHOLD_TEST_PYTHON", python().get_program()));
}

#[test]
#[ignore = "needs every driver, MariaDB and MySQL"]
fn python_and_node_claim_with_the_other_drivers() {
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    let servers: [(_, &[&str]); 2] = [
        (MariadbServer::start(), &[]),
        (MariadbServer::mysql(&[]), &["-k", "Mysql"]),
    ];
    for (mysql, filter) in servers {
        let mut python = unittest(&redis, &postgres);
        python.env("LEASEHOLD_TEST_MYSQL", mysql.url());
        run(python.arg("claims_deep").args(filter));
        run(&mut node_test("fence", &redis, &mysql.url()));
    }
}

#[test]
#[ignore = "needs Django"]
fn python_django() {
    let mariadb = MariadbServer::start();
    run(unittest(&RedisServer::start(), &PostgresServer::start())
        .env("LEASEHOLD_TEST_MYSQL", mariadb.url())
        .arg("django_settings"));
}

#[test]
#[ignore = "needs Django and SQLAlchemy"]
fn python_transactions() {
    let mariadb = MariadbServer::start();
    run(unittest(&RedisServer::start(), &PostgresServer::start())
        .env("LEASEHOLD_TEST_MYSQL", mariadb.url())
        .args(["transactions_django", "transactions_kept"])
        .args(["transactions_sqlalchemy", "transactions_asyncio"])
        .args(["transactions_process", "earlier_reads", "deadlocks"]));
}

#[test]
#[ignore = "needs Django, its query caches, tracers and Celery"]
fn python_transactions_beside_other_packages() {
    let mariadb = MariadbServer::start();
    run(unittest(&RedisServer::start(), &PostgresServer::start())
        .env("LEASEHOLD_TEST_MYSQL", mariadb.url())
        .arg("transactions_neighbours"));
}

#[test]
#[ignore = "needs Django, FastAPI and Celery"]
fn python_recipes() {
    run(unittest(&RedisServer::start(), &PostgresServer::start()).arg("recipes"));
}

#[test]
#[ignore = "slow"]
fn node_recipes() {
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    let port = Port::reserve();
    run(node_test("recipes", &redis, &postgres.url())
        .env("LEASEHOLD_TEST_PORT", port.address().port().to_string()));
}

#[test]
#[ignore = "needs Django and pytest"]
fn python_test_runners() {
    run(unittest(&RedisServer::start(), &PostgresServer::start()).arg("runners"));
}

#[test]
#[ignore = "needs the ORMs and query builders of the recipes"]
fn node_orms() {
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    let (mariadb, mysql) = (MariadbServer::start(), MariadbServer::mysql(&[]));
    run(node_test("orms", &redis, &postgres.url())
        .env("LEASEHOLD_TEST_MARIADB", mariadb.url())
        .env("LEASEHOLD_TEST_MYSQL", mysql.url()));
}

#[test]
#[ignore = "release"]
fn getting_started_shell() {
    getting_started("shell", &[]);
}

#[test]
#[ignore = "release"]
fn getting_started_python() {
    getting_started("python", &[]);
}

#[test]
#[ignore = "release"]
fn getting_started_node() {
    getting_started("node", &["node", "npm"]);
}

#[test]
#[ignore = "release"]
fn getting_started_java() {
    getting_started("java", &["java", "mvn"]);
}

#[test]
#[ignore = "release"]
fn getting_started_rust() {
    getting_started("rust", &[]);
}

fn getting_started(language: &str, programs: &[&str]) {
    let programs = ["python3", "sqlite3"].iter().chain(programs);
    let folders = programs.map(|&it| require(it).parent().unwrap().to_owned());
    let path = env::var_os("PATH").unwrap();
    let path = env::join_paths(env::split_paths(&path).chain(folders)).unwrap();
    run(unittest(&RedisServer::start(), &PostgresServer::start())
        .env("PATH", path)
        .arg(format!("getting_started.GettingStarted.test_{language}")));
}

#[test]
#[ignore = "release"]
fn install_python() {
    install("Python");
}

#[test]
#[ignore = "release"]
fn install_node() {
    install("Node");
}

#[test]
#[ignore = "release"]
fn install_node_with_the_newest_tools() {
    install("NewestNode");
}

#[test]
#[ignore = "release"]
fn install_cli() {
    install("Cargo");
}

#[test]
#[ignore = "release"]
fn install_from_a_registry() {
    install("Registry");
}

fn install(class: &str) {
    let redis = RedisServer::start();
    run(python()
        .args(["-m", "unittest", &format!("installs.{class}")])
        .env("LEASEHOLD_TEST_FREE_THREADED", require("python3.14t"))
        .env("LEASEHOLD_TEST_URL", redis.url()));
}

fn unittest(redis: &RedisServer, postgres: &PostgresServer) -> Command {
    let mut command = python();
    command.args(["-m", "unittest"]);
    command.env("LEASEHOLD_TEST_URL", redis.url());
    command.env("LEASEHOLD_TEST_POSTGRES", postgres.url());
    command
}

fn node_test(name: &str, redis: &RedisServer, database: &str) -> Command {
    let mut command = node_runner();
    command.arg(format!("test/applications/{name}.test.mjs"));
    command.env("LEASEHOLD_TEST_URL", redis.url());
    command.env("LEASEHOLD_TEST_DATABASE", database);
    command
}
