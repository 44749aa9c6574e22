//! Fencing tokens through failovers and restores, also beside the previous release.

use leasehold_testkit::servers::PostgresServer;

use super::{
    await_waiters, deployment, detach,
    job::{Job, leasehold, token},
    reconfigure, server, url, with_standby,
};
use crate::harness::{cli, doctor, previous_cli};

/// As a server whose clock is ahead leaves it.
fn put_sequence_ahead(server: &PostgresServer, seconds: u32) -> u64 {
    let now = "(extract(epoch FROM clock_timestamp()) * 1e6)::int8";
    let set = format!("SELECT setval('leasehold.numbers', {now} + {seconds} * 1000000::int8)");
    server.sql(&set).trim().parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn fencing_tokens_rise_after_a_failover_to_a_lagging_standby() {
    let (mut primary, standby) = with_standby(&[]);
    deployment(&[primary.address(), standby.address()])
        .doctor(&["risk: standbys"])
        .allow_overlap("risk: standbys")
        .run(|workload| {
            detach(&primary, &standby);
            (0..3).for_each(|_| workload.progress());
            primary.kill();
            standby.promote();
        });
}

/// Makes the role `app` see a clock that is off by so many hours on the primary and on the standby.
fn shift_clocks(primary: &PostgresServer, [old, new]: [i8; 2]) {
    let port = primary.address().port();
    primary.sql(&format!(
        "CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz \
         RETURN pg_catalog.clock_timestamp() + interval '1 hour' * \
         CASE inet_server_port() WHEN {port} THEN {old} ELSE {new} END; \
         ALTER ROLE app SET search_path = public, pg_catalog"
    ));
}

#[test]
#[ignore = "slow"]
fn fencing_tokens_rise_after_a_failover_to_a_clock_that_is_an_hour_behind() {
    for hours in [[0, -1], [1, 0]] {
        let (mut primary, standby) = with_standby(&[]);
        let url = url(&[primary.address(), standby.address()]);
        shift_clocks(&primary, hours);
        token(&url, "job");
        detach(&primary, &standby);
        assert_eq!(doctor(&url).warnings(), ["risk: clock"]);
        let lost = token(&url, "job");
        primary.kill();
        standby.promote();
        let next = token(&url, "job");
        assert!(next > lost, "{next} after {lost}");
        // Only the first client jumps.
        assert!(token(&url, "job") - next < 1 << 32);
    }
}

/// First the former primary has kept running, and then it starts from a cold copy.
#[test]
#[ignore = "slow"]
fn fencing_tokens_rise_when_a_failover_is_undone() {
    let (mut primary, standby) = with_standby(&[]);
    let [old, new] = [&primary, &standby].map(|it| url(&[it.address()]));
    let mut reader = Job::start(&old, "doc --shared --ttl 10min");
    let mut tokens = vec![reader.token()];
    detach(&primary, &standby);
    primary.copy_and_restart("data", "backup");
    tokens.push(token(&old, "job"));
    standby.promote();
    tokens.extend([&new, &old, &new].map(|it| token(it, "job")));
    reader.finish();
    tokens.push(token(&old, "doc"));
    primary.copy_and_restart("backup", "data");
    tokens.push(token(&old, "doc --shared"));
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
#[ignore = "slow"]
fn new_connections_do_not_push_the_sequence_further_ahead() {
    let server = server(&[]);
    let url = url(&[server.address()]);
    token(&url, "job");
    let ahead = put_sequence_ahead(&server, 600);
    let last = (0..5).map(|_| token(&url, "job")).max().unwrap();
    assert!(last - ahead < 64_000, "{last} after {ahead}");
}

#[test]
#[ignore = "slow"]
fn a_shared_lock_that_a_failover_restores_does_not_repeat_its_token() {
    let (mut primary, standby) = with_standby(&[]);
    let url = url(&[primary.address(), standby.address()]);
    let mut permit = Job::start(&url, "pool --permits 3 --ttl 10min");
    permit.token();
    detach(&primary, &standby);
    permit.finish();
    let lost = token(&url, "pool");
    primary.kill();
    standby.promote();
    let next = token(&url, "pool --permits 3");
    assert!(next > lost, "{next} after {lost}");
}

/// The last waiter has connected before the lost token was drawn, and stays connected.
fn lose_a_grant(fault: impl FnOnce(&PostgresServer, &str)) {
    let server = server(&[]);
    let url = url(&[server.address()]);
    token(&url, "job");
    let backup = server.dump();
    let lease = leasehold(&url, "acquire job --ttl 1h").stdout;
    let mut first = Job::start(&url, "job");
    await_waiters(&server, 1);
    let last = Job::start(&url, "job");
    await_waiters(&server, 2);
    let lease = String::from_utf8(lease).unwrap();
    leasehold(&url, &format!("release {}", lease.trim()));
    let lost = first.token();
    drop(first);
    fault(&server, &backup);
    let next = last.finish();
    assert!(next > lost, "{next} after {lost}");
}

#[test]
#[ignore = "slow"]
fn fencing_tokens_rise_after_a_restore_under_a_connected_client() {
    lose_a_grant(|server, backup| server.restore(backup));
}

#[test]
#[ignore = "slow"]
fn a_connected_client_creates_dropped_tables_again() {
    lose_a_grant(|server, _| drop(server.sql("DROP SCHEMA leasehold CASCADE")));
}

#[test]
#[ignore = "release"]
fn released_and_new_clients_exclude_each_other_across_a_failover() {
    let (mut primary, standby) = with_standby(&[]);
    reconfigure(&primary, "synchronous_standby_names = '*'");
    let url = url(&[primary.address(), standby.address()]);
    let new = |arguments: &str| Job::start(&url, arguments);
    let old = |arguments: &str| Job::with(previous_cli(&url), arguments);
    let mut holders = [old("a --ttl 1m"), new("b --ttl 1m")];
    let tokens = holders.each_mut().map(Job::token);
    let early = [new("a"), old("b")];
    await_waiters(&primary, 2);
    primary.kill();
    standby.promote();
    let late = [new("a"), old("b")];
    await_waiters(&standby, 4);
    assert!(early.iter().chain(&late).all(|it| it.started().is_none()));
    let mut last = tokens;
    assert_eq!(holders.map(Job::finish), tokens);
    // Then each version takes a free name after the other.
    let turns = [early, late].map(|jobs| jobs.map(Job::finish));
    let free = [
        [old("a"), new("b")].map(Job::finish),
        [new("a"), old("b")].map(Job::finish),
    ];
    for next in turns.into_iter().chain(free) {
        assert!(next[0] > last[0] && next[1] > last[1], "{next:?} {last:?}");
        last = next;
    }
}

#[test]
#[ignore = "release"]
fn released_and_new_clients_exclude_each_other_when_a_failover_is_undone() {
    let (primary, standby) = with_standby(&[]);
    let [first, second] = [&primary, &standby].map(|it| url(&[it.address()]));
    let mut tokens = vec![token(&first, "a")];
    detach(&primary, &standby);
    standby.promote();
    for (server, url) in [(&standby, &second), (&primary, &first)] {
        let mut holder = Job::start(url, "a");
        for next in [previous_cli(url), cli(url)] {
            holder.token();
            let waiter = Job::with(next, "a");
            await_waiters(server, 1);
            assert_eq!(waiter.started(), None);
            tokens.push(std::mem::replace(&mut holder, waiter).finish());
        }
        tokens.push(holder.finish());
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}
