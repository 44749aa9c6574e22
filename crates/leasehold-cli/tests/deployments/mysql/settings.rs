//! Server settings, restarts and maintenance.

use std::time::Duration;

use leasehold_testkit::servers::MariadbServer;

use super::{LONG_TTL, refusal, user};
use crate::harness::{Deployment, doctor};

const IDLE: Duration = Duration::from_secs(3);

#[test]
fn a_binary_log_with_autocommit_off() {
    let server = MariadbServer::start_with(&["--log-bin", "--autocommit=0"]);
    let url = user(&server);
    for (flush, sync_binlog, warnings) in [
        (1, 0, &["danger: commits"][..]),
        (2, 1, &["danger: commits"]),
        (3, 0, &[]),
        (1, 1, &[]),
    ] {
        let set = format!(
            "SET GLOBAL innodb_flush_log_at_trx_commit = {flush}, GLOBAL sync_binlog = {sync_binlog}"
        );
        server.sql(&set);
        assert_eq!(doctor(&url).warnings(), warnings, "{set}");
    }
    Deployment::at(url).allow_errors().run(|_| {
        server.sql("KILL USER app");
    });
}

#[test]
#[ignore = "slow"]
fn a_crash_loses_no_lock() {
    let options = ["--log-bin", "--sync-binlog=1", "--binlog-format=STATEMENT"];
    let mut server = MariadbServer::start_with(&options);
    Deployment::at(user(&server))
        .ttl(LONG_TTL)
        .allow_errors()
        .run(|_| server.crash_and_restart());
}

#[test]
#[ignore = "slow"]
fn idle_timeouts_fail_no_call() {
    let server = MariadbServer::start_with(&["--wait-timeout=1"]);
    Deployment::at(user(&server)).run(|workload| workload.idle_for(IDLE));
}

/// Truncating a held lock's row would force-release it, so under load only the other rows go.
#[test]
#[ignore = "slow"]
fn truncated_tables() {
    let server = MariadbServer::start_with(&[]);
    let url = user(&server);
    assert!(doctor(&url).warnings().is_empty());
    server.sql("TRUNCATE leasehold_locks");
    Deployment::at(url).run(|_| {
        server.sql("TRUNCATE leasehold_news; DELETE FROM leasehold_locks WHERE name = '~removed'");
    });
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_with_autocommit_off_safe_updates_and_idle_timeouts() {
    let server = MariadbServer::mysql(&["--autocommit=0", "--wait-timeout=2"]);
    server.sql("SET GLOBAL sql_safe_updates = 1");
    Deployment::at(user(&server)).run(|workload| {
        workload.idle_for(IDLE);
        let first = "SELECT coalesce(min(id), 0) FROM leasehold_news";
        workload.wait_until("old notifications are deleted", || {
            server.sql(first).parse::<u32>().unwrap() > 1
        });
    });
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_in_offline_mode_is_a_transient_outage() {
    let server = MariadbServer::mysql(&[]);
    Deployment::at(user(&server))
        .ttl(LONG_TTL)
        .allow_errors()
        .run(|workload| {
            server.sql("SET GLOBAL offline_mode = ON");
            workload.run_for(IDLE);
            server.sql("SET GLOBAL offline_mode = OFF");
        });
}

/// An Aurora reader sets only this variable.
#[test]
#[ignore = "slow"]
fn a_server_with_innodb_read_only_is_no_primary() {
    let server = MariadbServer::start_with(&["--innodb-read-only"]);
    let logged = refusal(&user(&server));
    assert!(logged.contains("the server is read-only"), "{logged}");
}
