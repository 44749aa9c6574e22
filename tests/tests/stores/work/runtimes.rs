//! What a client on the background thread still shares with the application's runtime.

use std::{collections::HashSet, io, sync::mpsc, time::Duration};

use leasehold::{
    Client,
    backend::{
        Backend, ClientHandle, ClientId,
        memory::Memory,
        mysql::{self, Mysql},
        postgres::{self, Postgres},
    },
    clock::Clock,
};
use leasehold_testkit::{UnlessBusy, deployments::Kind, on_deployments, servers::RedisServer};
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};

use super::single_threaded;
use crate::common::{SOON, connect, cycle, logger, patient, until};

on_deployments! {
    #[ignore = "slow"]
    a_client_outlives_the_runtime_that_connected: any => |kind: Kind| {
        let servers = kind.start();
        outlives_its_runtime(connect(&servers.url()));
    };
    short: file mysql redis;
}

#[test]
#[ignore = "slow"]
fn a_client_from_a_pool_outlives_the_runtime_that_connected() {
    // The pools have tasks of their own.
    let pools = single_threaded();
    let servers = Kind::Postgres.start();
    let pool = pools
        .block_on(sqlx::PgPool::connect(&servers.url()))
        .unwrap();
    let store = Postgres::connect(postgres::Config::from_pool(&pool));
    outlives_its_runtime(async { Client::new(store.await.unwrap()).unwrap() });
    let servers = Kind::Mysql.start();
    let pool = pools
        .block_on(sqlx::MySqlPool::connect(&servers.url()))
        .unwrap();
    let store = Mysql::connect(mysql::Config::from_pool(&pool));
    outlives_its_runtime(async { Client::new(store.await.unwrap()).unwrap() });
}

fn outlives_its_runtime(connect: impl Future<Output = Client>) {
    // Concurrent reads open further connections.
    let read = async |client: &Client| {
        tokio::try_join!(client.ping(), client.inspect("a"), client.inspect("b")).unwrap();
    };
    let first = single_threaded();
    let client = first.block_on(connect);
    let guard = first.block_on(client.lock("old").acquire()).unwrap();
    first.block_on(read(&client));
    let signals = [guard.lost_signal(), guard.ended_signal()];
    assert_eq!(
        first.metrics().num_alive_tasks(),
        1,
        "only the one that notices the end"
    );
    drop(first);
    assert!(signals.iter().all(|it| it.is_cancelled()));
    single_threaded().block_on(async {
        read(&client).await;
        let new = client.lock("new").acquire().await.unwrap();
        assert!(!new.lost_signal().is_cancelled());
        new.release().await.unwrap();
    });
}

/// The order in which a runtime drops its tasks depends on their ids.
#[test]
fn a_guard_that_the_shutdown_drops_fires_its_lost_signal() {
    let runtime = single_threaded();
    let signals = runtime.block_on(async {
        let mut signals = Vec::new();
        for _ in 0..8 {
            let client = Client::new(Memory::with_clock(Clock::system())).unwrap();
            let dropped = client
                .lock("dropped")
                .acquire()
                .await
                .unwrap()
                .lost_signal();
            for index in 0..7 {
                let guard = client.lock(index.to_string()).acquire().await.unwrap();
                signals.push(guard.lost_signal());
                tokio::spawn(async move { guard.lost().await });
            }
            tokio::task::yield_now().await;
            assert!(!dropped.is_cancelled());
        }
        signals
    });
    drop(runtime);
    assert!(signals.iter().all(|it| it.is_cancelled()));
}

#[test]
fn a_password_callback_runs_on_the_connecting_runtime_while_it_lives() {
    let server = RedisServer::start();
    server.cli(&[
        "ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all",
    ]);
    let url = format!("redis://app@{}", server.address());
    let (called, calls) = mpsc::channel();
    let builder = patient().password_callback(move || {
        let _ = called.send(Handle::current().id());
        async { io::Result::Ok("secret".to_owned()) }
    });
    let first = single_threaded();
    let connecting = first.handle().id();
    let client = first.block_on(builder.connect(&url)).unwrap();
    let reconnect = async || {
        calls.try_iter().for_each(drop);
        server.cli(&["CLIENT", "KILL", "USER", "app"]);
        cycle(&client.lock("job")).await;
        calls.recv_timeout(SOON).unwrap()
    };
    assert_eq!(calls.recv().unwrap(), connecting);
    assert_eq!(first.block_on(reconnect()), connecting);
    drop(first);
    assert_ne!(single_threaded().block_on(reconnect()), connecting);
}

#[tokio::test]
async fn clients_are_spread_over_a_bounded_number_of_threads() {
    let mut clients = Vec::new();
    let mut threads = HashSet::new();
    for _ in 0..200 {
        let store = Memory::with_clock(Clock::system());
        let attachment = store.attach(ClientHandle::new(ClientId::new(1)));
        threads.insert(attachment.runtime().unwrap().id());
        clients.push(Client::new(store).unwrap());
    }
    assert!((2..=16).contains(&threads.len()), "{threads:?}");
}

on_deployments! {
    #[ignore = "soak"]
    a_try_after_a_drop_finds_the_lock_free: any => try_after_drop;
    short: file;
    slow: etcd postgres redis redlock;
}

fn try_after_drop(kind: Kind) {
    let servers = kind.start();
    single_threaded().block_on(async {
        let client = connect(&servers.url()).await;
        for round in 0..20 {
            let lock = client.lock(format!("job/{round}"));
            drop(lock.acquire().await.unwrap());
            assert!(lock.try_acquire().await.was_granted(), "{round}");
            let both = client.lock_all([lock.name(), "other"]);
            assert!(both.try_acquire().await.was_granted(), "{round}");
        }
        if client.capabilities().permits {
            let pool = client.semaphore("pool", 2);
            let _other = pool.acquire().await.unwrap();
            for round in 0..20 {
                assert!(pool.try_acquire().await.was_granted(), "{round}");
            }
        }
    });
}

/// A paused runtime skips a sleep once its own tasks are idle, and would not wait for a thread.
#[tokio::test(start_paused = true)]
async fn paused_time_waits_for_the_release_of_a_dropped_guard() {
    let servers = Kind::File.start();
    let lock = connect(&servers.url()).await.lock("job");
    let tasks = Handle::current().metrics().num_alive_tasks();
    assert!(tasks > 1, "the client's tasks are on this runtime");
    for _ in 0..50 {
        drop(lock.try_acquire().await.expect("released"));
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn time_can_be_paused_after_connecting() {
    let server = RedisServer::start();
    let client = connect(&server.url()).await;
    tokio::time::pause();
    let lock = client.lock("job");
    lock.run(async |_| sleep(SOON * 100).await).await.unwrap();
}

#[tokio::test]
async fn the_subscriber_of_one_thread_gets_the_background_events() {
    let server = RedisServer::start();
    let early = connect(&server.url()).await;
    let (logger, log) = logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    let guard = early.lock("job").acquire().await.unwrap();
    let signal = guard.lost_signal();
    early
        .force_release("job", guard.owner().as_str())
        .await
        .unwrap();
    timeout(SOON, signal.cancelled()).await.unwrap();
    until("the loss is logged", async || log().contains("lost")).await;

    // This event comes from a task's task, outside of the lock's span.
    let late = connect(&server.url()).await;
    let guard = late
        .lock("other")
        .with_ttl(Duration::from_secs(3))
        .acquire()
        .await
        .unwrap();
    drop(server);
    drop(guard);
    until("the failure is logged", async || {
        log().contains("release unconfirmed")
    })
    .await;
}
