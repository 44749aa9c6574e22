//! PostgreSQL.

use std::{net::SocketAddr, time::Duration};

use leasehold_testkit::servers::{PgBouncer, PostgresServer};

use crate::harness::{Deployment, Workload};

mod access;
mod contention;
mod job;
mod log;
mod replication;
mod tls;
mod tokens;
mod variables;

/// Outlasts a restart or a failover.
const LONG_TTL: Duration = Duration::from_secs(15);

/// A server on which the user `app` may create a schema.
fn server(settings: &[&str]) -> PostgresServer {
    let server = PostgresServer::start_with(&[&["fsync=on"], settings].concat());
    server.sql("CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app");
    server
}

fn url(hosts: &[SocketAddr]) -> String {
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    format!("postgres://app@{}/postgres", hosts.join(","))
}

fn deployment(hosts: &[SocketAddr]) -> Deployment {
    Deployment::at(url(hosts))
}

fn reconfigure(server: &PostgresServer, setting: &str) {
    server.sql(&format!("ALTER SYSTEM SET {setting}"));
    server.sql("SELECT pg_reload_conf()");
}

/// Waits until `count` standbys stream from `primary`.
fn await_standbys(primary: &PostgresServer, count: u32) {
    primary.sql(&format!(
        "SET statement_timeout = '60s'; DO $$ BEGIN \
         WHILE (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming') <> {count} \
         LOOP PERFORM pg_sleep(0.02), pg_stat_clear_snapshot(); END LOOP; END $$"
    ));
}

fn with_standby(settings: &[&str]) -> (PostgresServer, PostgresServer) {
    let primary = server(settings);
    let standby = primary.standby();
    await_standbys(&primary, 1);
    (primary, standby)
}

/// Lets the standby replay all commits so far, and miss all later ones.
fn detach(primary: &PostgresServer, standby: &PostgresServer) {
    let position = primary.sql("SELECT pg_current_wal_flush_lsn()");
    let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", position.trim());
    job::until("it has caught up", || standby.sql(&replayed).trim() == "t");
    reconfigure(standby, "primary_conninfo = ''");
    await_standbys(primary, 0);
}

fn await_waiters(server: &PostgresServer, count: u32) {
    let waiters = "SELECT count(*) FROM leasehold.who WHERE state = 'waits'";
    job::until("they wait", || {
        server.sql(waiters).trim() == count.to_string()
    });
}

#[test]
fn serializable_behind_pgbouncer() {
    let server = server(&["default_transaction_isolation=serializable"]);
    let pooler = PgBouncer::start_as("app", &server);
    // `doctor` goes to the server: whether it notices a pooler depends on how long it runs.
    deployment(&[server.address()])
        .holders_at(format!("postgres://app@{}/postgres", pooler.address()))
        .run(Workload::progress);
}

#[test]
#[ignore = "slow"]
fn a_crash_with_synchronous_commit_off_loses_no_lock() {
    let mut server = server(&["synchronous_commit=off", "wal_writer_delay=10s"]);
    deployment(&[server.address()])
        .ttl(LONG_TTL)
        .allow_errors()
        .run(|_| {
            server.kill();
            server.restart();
        });
}

#[test]
#[ignore = "slow"]
fn idle_session_timeouts_lose_no_lock() {
    let server = server(&["idle_session_timeout=1s"]);
    // The timeout can strike while a request is on its way.
    deployment(&[server.address()])
        .allow_errors()
        .run(|workload| workload.idle_for(Duration::from_secs(5)));
}
