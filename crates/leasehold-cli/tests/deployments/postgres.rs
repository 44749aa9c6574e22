//! PostgreSQL.

use std::{net::SocketAddr, time::Duration};

use leasehold_testkit::servers::{PgBouncer, PostgresServer};

use crate::harness::{Deployment, Workload};

/// Outlasts a restart or a failover.
const LONG_TTL: Duration = Duration::from_secs(15);

/// A server on which the user `app` may create a schema.
fn server(settings: &[&str]) -> PostgresServer {
    let server = PostgresServer::start_with(&[&["fsync=on"], settings].concat());
    server.sql("CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app");
    server
}

fn deployment(hosts: &[SocketAddr]) -> Deployment {
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    Deployment::at(format!("postgres://app@{}/postgres", hosts.join(",")))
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

/// Lets the standby miss several grants and connections.
fn fall_behind(primary: &PostgresServer, standby: &PostgresServer, workload: &Workload) {
    reconfigure(standby, "primary_conninfo = ''");
    await_standbys(primary, 0);
    (0..3).for_each(|_| workload.progress());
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
#[ignore = "deep: waits for a long TTL"]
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
#[ignore = "deep: waits for a long TTL"]
fn a_failover_to_a_synchronous_standby_loses_no_lock() {
    let (mut primary, standby) = with_standby(&["synchronous_commit=local"]);
    reconfigure(&primary, "synchronous_standby_names = '*'");
    deployment(&[standby.address(), primary.address()])
        .ttl(LONG_TTL)
        .allow_errors()
        .run(|_| {
            primary.kill();
            standby.promote();
        });
}

#[test]
#[ignore = "deep: two servers"]
fn fencing_tokens_rise_after_a_failover_to_a_lagging_standby() {
    let (mut primary, standby) = with_standby(&[]);
    deployment(&[primary.address(), standby.address()])
        .doctor(&["risk: standbys"])
        .allow_overlap("risk: standbys")
        .run(|workload| {
            fall_behind(&primary, &standby, workload);
            primary.kill();
            standby.promote();
        });
}

#[test]
#[ignore = "deep: waits for idle timeouts"]
fn idle_session_timeouts_lose_no_lock() {
    let server = server(&["idle_session_timeout=1s"]);
    // The timeout can strike while a request is on its way.
    deployment(&[server.address()])
        .allow_errors()
        .run(|workload| workload.idle_for(Duration::from_secs(5)));
}
