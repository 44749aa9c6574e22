//! Switchovers, failovers and restores.

use leasehold_testkit::{proxy::Proxy, servers::MariadbServer};

use super::{LONG_TTL, Run, cycle, primary, replica, replicas::lossless_primary, user};
use crate::harness::{Deployment, cli, doctor, previous_cli, proxy};

/// An address that can move to another server, and the URL of the user `app` there.
fn endpoint(server: &MariadbServer) -> (Proxy, String) {
    let proxy = proxy(server.address());
    let url = format!("mysql://app:secret@{}/test", proxy.address());
    (proxy, url)
}

/// The user may write on a read-only server, and its connections there stay open.
#[test]
#[ignore = "slow"]
fn a_switchover_leaves_no_holder_on_the_old_primary() {
    let old = primary(&["--binlog-format=STATEMENT"]);
    let new = replica(&old, &[]);
    user(&old);
    old.sql("GRANT ALL ON *.* TO app");
    let (endpoint, url) = endpoint(&old);
    Deployment::at(url)
        .doctor(&["risk: replicas"])
        .ttl(LONG_TTL)
        .allow_errors()
        .run(|workload| {
            old.sql("SET GLOBAL read_only = 1");
            // Writes that had passed their first check end meanwhile.
            workload.run_for(LONG_TTL / 15);
            new.catch_up(&old);
            let position = old.sql("SELECT @@gtid_binlog_pos");
            new.promote();
            endpoint.redirect(new.address());
            workload.run_for(LONG_TTL);
            assert_eq!(old.sql("SELECT @@gtid_binlog_pos"), position);
        });
}

#[test]
#[ignore = "slow"]
fn a_failover_to_a_semi_synchronous_replica_loses_no_lock() {
    let old = lossless_primary();
    let new = replica(&old, &["--rpl-semi-sync-slave-enabled"]);
    old.sql("SET GLOBAL rpl_semi_sync_master_timeout = 4294967295");
    user(&old);
    let (endpoint, url) = endpoint(&old);
    Deployment::at(url).ttl(LONG_TTL).allow_errors().run(|_| {
        endpoint.refuse();
        new.catch_up(&old);
        new.promote();
        endpoint.redirect(new.address());
        endpoint.recover();
    });
}

#[test]
#[ignore = "release"]
fn released_and_new_clients_exclude_each_other_across_a_mysql_failover() {
    let primary = primary(&[]);
    let replica = replica(&primary, &[]);
    user(&primary);
    let (endpoint, url) = endpoint(&primary);
    let new = |arguments: &str| Run::start(&url, arguments);
    let old = |arguments: &str| Run::with(previous_cli(&url), arguments);
    let assert_excluded = || {
        for mut rival in [new("a --no-wait -E 7"), old("b --no-wait -E 7")] {
            assert_eq!(rival.token(), None);
            assert_eq!(
                rival.child.wait().unwrap().code(),
                Some(7),
                "{}",
                rival.stderr()
            );
        }
    };
    let mut holders = [old("a --ttl=1m"), new("b --ttl=1m")];
    let mut last = holders.each_mut().map(|it| it.token().unwrap());
    assert_excluded();
    endpoint.refuse();
    replica.catch_up(&primary);
    replica.promote();
    endpoint.redirect(replica.address());
    endpoint.recover();
    assert_excluded();
    drop(holders.map(Run::finish));
    for swapped in [true, false] {
        let [a, b] = if swapped { ["b", "a"] } else { ["a", "b"] };
        let mut runs = [old(a), new(b)];
        let mut next = runs.each_mut().map(|it| it.token().unwrap());
        next.rotate_left(swapped.into());
        assert!(next[0] > last[0] && next[1] > last[1], "{next:?} {last:?}");
        drop(runs.map(Run::finish));
        last = next;
    }
}

#[test]
#[ignore = "slow"]
fn tokens_rise_through_a_failover_to_a_lagging_replica() {
    fail_over_with_skew(-3600);
    fail_over_with_skew(3600);
}

/// The replica lacks the last grants and still has a shared lock. Either its clock is behind, or
/// that of the primary is ahead.
fn fail_over_with_skew(seconds: i32) {
    let old = primary(&[]);
    let new = replica(&old, &[]);
    user(&old);
    new.catch_up(&old);
    let skewed = if seconds < 0 { &new } else { &old };
    let shift = format!("SET timestamp = UNIX_TIMESTAMP(NOW(6)) + {seconds}");
    skewed.sql(&format!("SET GLOBAL init_connect = '{shift}'"));
    let (endpoint, url) = endpoint(&old);
    let (reader, _) = Run::holding(&url, "shared --shared --ttl=10m");
    new.catch_up(&old);
    new.promote();
    reader.finish();
    let lost = [cycle(&url, "shared"), cycle(&url, "free")];

    endpoint.redirect(new.address());
    let next = [cycle(&url, "shared --shared"), cycle(&url, "free")];
    assert!(next[0] > lost[0] && next[1] > lost[1], "{lost:?} {next:?}");
    endpoint.redirect(skewed.address());
    assert!(doctor(&url).warnings().contains(&"risk: clock".into()));
}

/// The second restore also loses the epoch that the first one has begun.
fn restore_twice(server: &MariadbServer) {
    let url = user(server);
    let (reader, _) = Run::holding(&url, "doc --shared --ttl=10m");
    let dump = server.dump();
    reader.finish();
    let mut last = cycle(&url, "doc");
    for _ in 0..2 {
        server.restore(&dump);
        let next = cycle(&url, "doc --shared");
        assert!(next > last, "{next} after {last}");
        last = next;
    }
}

#[test]
#[ignore = "slow"]
fn tokens_rise_through_restores_of_a_shared_lock() {
    restore_twice(&MariadbServer::start_with(&[]));
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_tokens_rise_through_restores_of_a_shared_lock() {
    restore_twice(&MariadbServer::mysql(&[]));
}

/// First the former primary has kept running, and then it starts from a cold copy.
#[test]
#[ignore = "slow"]
fn tokens_rise_when_a_mysql_failover_is_undone() {
    let mut primary = primary(&[]);
    let replica = replica(&primary, &[]);
    let (old, (_endpoint, new)) = (user(&primary), endpoint(&replica));
    let (reader, token) = Run::holding(&old, "doc --shared --ttl=10m");
    replica.catch_up(&primary);
    replica.promote();
    primary.copy_and_restart("data", "backup");
    let mut tokens = vec![token];
    tokens.extend([&old, &new, &old, &new].map(|it| cycle(it, "job")));
    reader.finish();
    tokens.push(cycle(&old, "doc"));
    // The server reports its start in whole seconds.
    primary.sql("DO SLEEP(2)");
    primary.copy_and_restart("backup", "data");
    let (_reader, token) = Run::holding(&old, "doc --shared");
    tokens.push(token);
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert_eq!(cycle(&old, "doc --shared"), token);
}

#[test]
#[ignore = "release"]
fn released_and_new_clients_exclude_each_other_when_a_mysql_failover_is_undone() {
    let primary = primary(&[]);
    let replica = replica(&primary, &[]);
    let (first, (_endpoint, second)) = (user(&primary), endpoint(&replica));
    let mut tokens = vec![cycle(&first, "a")];
    replica.catch_up(&primary);
    replica.promote();
    for url in [&second, &first] {
        let (new, old) = (|| cli(url), || previous_cli(url));
        for (holder, rival) in [(new(), old()), (old(), new())] {
            let mut holder = Run::with(holder, "a");
            tokens.push(holder.token().unwrap());
            let mut rival = Run::with(rival, "a --no-wait -E 7");
            assert_eq!(rival.child.wait().unwrap().code(), Some(7));
            holder.finish();
        }
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}
