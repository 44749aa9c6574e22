//! Locks while a standby takes over, on PostgreSQL, behind PgBouncer and on MariaDB.

use std::{thread, time::Duration};

use leasehold::{
    Client, Guard, HolderKind, Renew,
    backend::{Backend, CallContext, mysql, postgres},
};
use leasehold_testkit::{
    UnlessBusy,
    history::Record,
    servers::{MariadbServer, PostgresServer},
    sim::dice::Dice,
};
use leasehold_tests::chaos::{Actors, Workload, now};
use tokio::{
    runtime::Runtime,
    sync::Semaphore,
    task::block_in_place,
    time::{Instant, timeout},
};

use super::{
    attempt, lock_and_release,
    replicated::{Mariadb, Postgres, Replicated},
};
use crate::{
    common::{ACTOR, connect_with_defaults, cycle, retry, rounds, until},
    redis::rollbacks::check_history,
};

/// No renewal is due while a test runs.
const LONG: Duration = Duration::from_secs(3600);

/// Too early for PostgreSQL's heartbeat, which would notice a new server too.
const AT_ONCE: Duration = Duration::from_secs(15);

/// A standby must have some names free, and a hold must outlast a failover.
const WORKLOAD: Workload = Workload {
    names: &["a", "b", "c", "d", "kept-a", "kept-b", "rw", "pool"],
    processes: 3,
    tasks: 3,
    cycles: 0,
    ttl: Duration::from_secs(15),
    hold_ms: Some(4000),
};

/// A failover can block these for a TTL, so they have their own processes.
const HAND_OVERS: Workload = Workload {
    names: &["lease-a", "lease-b"],
    processes: 2,
    tasks: 2,
    hold_ms: Some(2000),
    ..WORKLOAD
};

/// A scenario has six servers and many processes. More of them at once overload a small machine, so
/// that a switchover can outlast the actors' wait.
static TURNS: Semaphore = Semaphore::const_new(2);

/// Runs a scenario on all deployments at once, each in a thread with its name.
macro_rules! on_each_deployment {
    ($scenario:ident) => {
        let _turn = leasehold::blocking::block_on($crate::sql::promotion::TURNS.acquire());
        thread::scope(|scope| {
            spawn(scope, "PostgreSQL", $scenario::<Postgres<false>>);
            spawn(scope, "PgBouncer", $scenario::<Postgres<true>>);
            spawn(scope, "MariaDB", $scenario::<Mariadb>);
        })
    };
}

mod blocked;
mod jobs;

fn spawn<'a, S: Replicated>(
    scope: &'a thread::Scope<'a, '_>,
    name: &str,
    scenario: impl AsyncFnOnce(S) + Send + 'a,
) {
    let run = move || {
        let runtime = Runtime::new().unwrap();
        runtime.block_on(async { scenario(S::start().await).await });
    };
    let builder = thread::Builder::new().name(name.into());
    builder.spawn_scoped(scope, run).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_holder_learns_at_once_that_the_new_primary_has_another() {
    on_each_deployment!(lose_to_a_rival);
}

#[test]
#[ignore = "slow"]
fn a_holder_learns_of_a_switchover_on_a_connection_that_stays_open() {
    on_each_deployment!(follow_a_switchover);
}

#[test]
#[ignore = "slow"]
fn holders_restore_the_locks_that_the_standby_lacks() {
    on_each_deployment!(restore_lost_locks);
}

#[test]
#[ignore = "slow"]
fn a_name_is_free_although_the_standby_lacks_its_release() {
    on_each_deployment!(repeat_lost_releases);
}

#[test]
#[ignore = "slow"]
fn the_url_sets_the_length_of_the_grace_period() {
    on_each_deployment!(wait_for_a_long_period);
}

#[test]
#[ignore = "slow"]
fn lagging_standbys_admit_no_second_holder() {
    on_each_deployment!(promote_lagging_standbys);
}

#[test]
#[ignore = "slow"]
fn switchovers_stop_no_holder_and_fail_no_call() {
    on_each_deployment!(switch_over);
}

#[test]
#[ignore = "slow"]
fn synchronous_failovers_stop_no_holder_and_fail_no_call() {
    on_each_deployment!(fail_over_synchronously);
}

/// A client that has used the primary before its standby was made.
async fn client_of(servers: &mut impl Replicated) -> Client {
    let client = connect_with_defaults(&servers.url()).await;
    lock_and_release(&client, "warm-up").await;
    servers.add_standby().await;
    client
}

async fn hold(client: &Client, name: &str) -> Guard {
    let lock = client.lock(name).with_ttl(LONG).with_renew(Renew::Never);
    lock.acquire().await.unwrap()
}

async fn lose_to_a_rival<S: Replicated>(mut servers: S) {
    let client = client_of(&mut servers).await;
    let standby = servers.promote();
    let guard = hold(&client, "x").await;
    let next = hold(&connect_with_defaults(&standby).await, "x").await;
    servers.fail_over();
    timeout(AT_ONCE, guard.lost()).await.expect("it is told");
    assert!(next.fencing_token() > guard.fencing_token());
    next.release().await.unwrap();
}

/// Only a holder that has reached the new primary renews there.
async fn follow_a_switchover<S: Replicated>(mut servers: S) {
    let client = client_of(&mut servers).await;
    let lock = client.lock("x").with_ttl(LONG);
    let guard = lock.acquire().await.unwrap();
    let deadline = guard.deadline();
    servers.switch_over().await;
    let renewed = until("it renews", async || guard.deadline() > deadline);
    timeout(AT_ONCE, renewed).await.expect("it notices");
    guard.release().await.unwrap();
}

/// The rival's first request is on its way before either knows of the failover.
async fn restore_lost_locks<S: Replicated>(mut servers: S) {
    let client = client_of(&mut servers).await;
    let rival = connect_with_defaults(&servers.url()).await;
    servers.promote();
    let (kept, released) = (hold(&client, "a").await, hold(&client, "b").await);
    let other = connect_with_defaults(&servers.url()).await;
    let late = hold(&other, "late").await;
    servers.fail_over();
    let (a, both) = (rival.lock("a"), rival.lock_all(["b", "c"]));
    let patient = rival.lock_all(["a", "d"]);
    let (a, with_a, both, released) = tokio::join!(
        a.try_acquire(),
        patient.try_acquire(),
        both.try_acquire(),
        released.release()
    );
    released.unwrap();
    assert!(a.was_busy() && with_a.was_busy());
    both.expect("free").release().await.unwrap();
    for guard in [kept, late] {
        let (name, token) = (guard.name().to_string(), guard.fencing_token());
        guard.release().await.unwrap();
        assert!(lock_and_release(&rival, &name).await > token);
    }
}

/// The client that has released notices the failover through the lock that it still holds.
async fn repeat_lost_releases<S: Replicated>(mut servers: S) {
    let client = connect_with_defaults(&servers.url()).await;
    let (_held, plain) = (hold(&client, "held").await, hold(&client, "plain").await);
    let kept = client.lock("kept").with_min_hold(LONG);
    let kept = kept.acquire().await.unwrap();
    let lease = hold(&client, "lease").await.into_lease().await.unwrap();
    servers.add_standby().await;
    servers.promote();
    client.release(lease.clone()).await.unwrap();
    plain.release().await.unwrap();
    kept.release().await.unwrap();
    servers.fail_over();
    let rival = connect_with_defaults(&servers.url()).await;
    cycle(&rival.lock("plain").with_wait(2 * AT_ONCE)).await;
    until("the minimum hold is back", async || {
        let holders = rival.inspect("kept").await.unwrap().holders;
        holders[0].kind == HolderKind::Kept
    })
    .await;
    rival.release(lease).await.expect("nobody has repeated it");
}

async fn wait_for_a_long_period<S: Replicated>(mut servers: S) {
    client_of(&mut servers).await;
    let began = Instant::now();
    let standby = servers.promote();
    let client = connect_with_defaults(&format!("{standby}?grace=20s")).await;
    let guard = client.lock("x").with_wait(LONG).acquire().await.unwrap();
    guard.release().await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(20));
}

/// Runs actors through so many `faults`, each of which begins with a new standby.
async fn run<S: Replicated>(
    mut servers: S,
    workload: Workload<'_>,
    faults: usize,
    prepare: fn(Actors) -> Actors,
    mut fault: impl AsyncFnMut(&mut S, &mut Actors),
) -> Vec<Record> {
    let actors = Actors::start_with(ACTOR, &servers.url(), workload, Dice::new(now()));
    let mut actors = prepare(actors);
    progress(&mut actors);
    for _ in 0..faults {
        servers.add_standby().await;
        let begun = Instant::now();
        fault(&mut servers, &mut actors).await;
        eprintln!("the fault took {:.1?}", begun.elapsed());
        // A release waits for the call timeout of 5 s, and its last retry can be a second earlier.
        if begun.elapsed() > Duration::from_secs(4) {
            actors.tolerate("error Ambiguous");
        }
        progress(&mut actors);
    }
    block_in_place(|| check_history(actors))
}

fn progress(actors: &mut Actors) {
    let grants = actors.grants();
    actors.wait_for_grants(grants + 8);
}

async fn promote_lagging_standbys<S: Replicated>(servers: S) {
    let with_hand_overs = |mut actors: Actors| {
        actors.add(HAND_OVERS);
        actors
    };
    // A name that stays blocked until its lease ends does so for far longer than any stall.
    let ttl = Duration::from_secs(60);
    let (workload, faults) = (Workload { ttl, ..WORKLOAD }, rounds(3, 10));
    let history = run(
        servers,
        workload,
        faults,
        with_hand_overs,
        async |servers, actors| {
            servers.promote();
            progress(actors);
            servers.fail_over();
        },
    );
    let history = history.await;
    let deployment = thread::current();
    let deployment = deployment.name().unwrap_or_default();
    let longest = blocked::longest(&history);
    eprintln!("{deployment}: blocked for {longest:.1?}");
    assert!(
        longest.values().all(|it| *it < ttl * 2 / 3),
        "{longest:.1?}"
    );
}

async fn switch_over<S: Replicated>(servers: S) {
    run(
        servers,
        WORKLOAD,
        2,
        Actors::without_errors,
        async |servers, _| {
            servers.switch_over().await;
        },
    )
    .await;
}

async fn fail_over_synchronously<S: Replicated>(servers: S) {
    run(
        servers,
        WORKLOAD,
        2,
        Actors::without_errors,
        async |servers, _| {
            servers.fail_over_synchronously().await;
        },
    )
    .await;
}

/// A store does not wait for a grace period by itself, so these attempts would fail in one.
#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_or_emptied_postgres_grants_at_once() {
    let mut server = PostgresServer::start();
    let config = postgres::Config::from_url(&server.url()).unwrap();
    let connect = || postgres::Postgres::connect(config.clone());
    let store = retry("connect", connect).await;
    assert_eq!(attempt(&store, "a").await, Ok(()));
    server.copy_and_restart("data", "backup");
    assert_eq!(attempt(&retry("connect", connect).await, "b").await, Ok(()));
    retry("reconnect", || store.ping(CallContext::NORMAL)).await;
    assert_eq!(attempt(&store, "c").await, Ok(()));
    server.sql("DROP SCHEMA leasehold CASCADE");
    assert_eq!(attempt(&store, "a").await, Ok(()));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_or_emptied_mariadb_grants_at_once() {
    let mut server = MariadbServer::start();
    let config = mysql::Config::from_url(&server.url()).unwrap();
    let store = retry("connect", || mysql::Mysql::connect(config.clone())).await;
    assert_eq!(attempt(&store, "a").await, Ok(()));
    server.crash_and_restart();
    retry("reconnect", || store.ping(CallContext::NORMAL)).await;
    assert_eq!(attempt(&store, "b").await, Ok(()));
    server.sql("DELETE FROM leasehold_locks");
    assert_eq!(attempt(&store, "a").await, Ok(()));
}
