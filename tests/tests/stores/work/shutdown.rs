//! The shutdown of a runtime drops its tasks, while its blocking work goes on.

use std::{future::pending, time::Duration};

use leasehold::{Client, JobOutcome, backend::memory::Memory, blocking, clock::Clock};
use leasehold_testkit::{deployments::Kind, on_deployments};
use leasehold_tests::{holder::Holder, work::Api};
use tokio::{runtime::Runtime, task::LocalSet};

use super::{HOLDER, single_threaded};
use crate::common::{SOON, connect, logger, patient, until};

mod deferred;

const HOUR: Duration = Duration::from_secs(3600);

fn store() -> Memory {
    Memory::with_clock(Clock::system())
}

/// A client on a default thread, whose locks outlast the test.
fn client_of(runtime: &Runtime) -> Client {
    let _context = runtime.enter();
    patient().ttl(HOUR).build(store()).unwrap()
}

/// Whether `name` stays taken for long enough that a queued release would have freed it.
fn is_kept(client: &Client, name: &str) -> bool {
    let lock = client.lock(name).with_wait(Duration::from_millis(100));
    blocking::block_on(lock.acquire()).is_err()
}

#[track_caller]
fn assert_passes_on(client: &Client, name: &str) {
    drop(blocking::block_on(client.lock(name).with_wait(SOON * 2).acquire()).unwrap());
}

async fn hold<T: Send>(_guard: T) {
    pending::<()>().await;
}

on_deployments! {
    #[ignore = "soak"]
    blocking_work_keeps_its_lock_until_the_exit: any => work_after_main;
    short: redis;
    slow: etcd postgres redlock;
}

fn work_after_main(kind: Kind) {
    let servers = kind.start();
    let url = servers.url();
    single_threaded().block_on(async {
        let observer = connect(&url).await;
        let is_free = async |name: &str| observer.inspect(name).await.unwrap().is_free();
        let mut holder = Holder::start(HOLDER, &[&url, "linger"]);
        holder.expect("working");
        until("a later drop is released", async || is_free("later").await).await;
        for api in Api::on(&observer.capabilities()) {
            assert!(!is_free(&api.name()).await, "{api:?}");
        }
        holder.tell("finish");
        assert!(holder.remaining_lines().is_empty());
        for api in Api::on(&observer.capabilities()) {
            assert!(is_free(&api.name()).await, "{api:?}");
        }
    });
}

on_deployments! {
    #[ignore = "soak"]
    a_job_that_main_abandons_is_recorded_as_failed: jobs => abandon_jobs;
    short: redis;
    slow: etcd postgres;
}

fn abandon_jobs(kind: Kind) {
    let servers = kind.start();
    let url = servers.url();
    single_threaded().block_on(async {
        let observer = connect(&url).await;
        // The record and the exit would race, so one round proves little.
        for round in 0..4 {
            for place in ["main", "task", "blocking"] {
                let name = format!("{place}/{round}");
                let last_run = async || observer.job(&name).await.unwrap().map(|it| it.last_run);
                let mut holder = Holder::start(HOLDER, &[&url, "abandon", &name, place]);
                until("the run is recorded", async || last_run().await.is_some()).await;
                holder.tell("return");
                assert!(holder.remaining_lines().is_empty());
                let outcome = last_run().await.unwrap().outcome;
                assert_eq!(outcome, JobOutcome::Failed, "{name}");
            }
        }
    });
}

on_deployments! {
    #[ignore = "soak"]
    a_lock_that_a_shutdown_dropped_ends_with_its_ttl: any => ends_with_its_ttl;
    short: file;
    slow: etcd postgres redis redlock;
}

fn ends_with_its_ttl(kind: Kind) {
    let servers = kind.start();
    let runtime = single_threaded();
    let client = runtime.block_on(connect(&servers.url()));
    let lock = client.lock("job").with_ttl(Duration::from_secs(6));
    let guard = runtime.block_on(lock.acquire()).unwrap();
    let deadline = guard.deadline();
    runtime.spawn(hold(guard));
    drop(runtime);
    assert_passes_on(&client, "job");
    assert!(client.clock().now() >= deadline);
}

#[test]
fn the_shutdown_of_any_runtime_keeps_the_locks_of_its_tasks() {
    for worker in [single_threaded(), Runtime::new().unwrap()] {
        let main = single_threaded();
        let client = client_of(&main);
        let (_, ended) = worker.block_on(Api::Mutex.spawn(&client));
        let survivor = worker.block_on(client.lock("survivor").acquire()).unwrap();
        drop(worker);
        assert!(ended.is_cancelled());
        assert!(is_kept(&client, "Mutex"));
        assert!(!survivor.ended_signal().is_cancelled());
    }
}

/// This is how an actix worker ends.
#[test]
fn the_end_of_a_local_set_keeps_the_locks_of_its_tasks() {
    let runtime = single_threaded();
    let client = client_of(&runtime);
    let tasks = LocalSet::new();
    let guard = runtime.block_on(client.lock("job").acquire()).unwrap();
    let lost = guard.lost_signal();
    tasks.spawn_local(hold(guard));
    drop(tasks);
    assert!(lost.is_cancelled());
    assert!(is_kept(&client, "job"));
}

#[test]
fn a_shutdown_after_a_drain_keeps_the_lock_until_the_client_is_closed() {
    let store = store();
    let other = Client::new(store.clone()).unwrap();
    let client = patient().ttl(HOUR).build(store).unwrap();
    single_threaded().block_on(async {
        Api::Mutex.spawn(&client).await;
        assert_eq!(client.drain(Duration::ZERO).await.unwrap().len(), 1);
    });
    assert!(is_kept(&other, "Mutex"));
    blocking::block_on(client.shutdown(SOON)).unwrap();
    assert_passes_on(&other, "Mutex");
}

#[test]
fn other_drops_release_at_once() {
    let runtime = Runtime::new().unwrap();
    let client = client_of(&runtime);
    runtime.block_on(Api::Mutex.spawn(&client)).0.abort();
    assert_passes_on(&client, "Mutex");

    let lock = client.lock("result");
    let task = runtime.spawn(async move { lock.acquire().await.unwrap() });
    runtime.block_on(until("it has ended", async || task.is_finished()));
    drop(task);
    assert_passes_on(&client, "result");

    let dedicated = patient().ttl(HOUR).own_thread().build(store()).unwrap();
    runtime.block_on(Api::Mutex.spawn(&dedicated));
    let guard = blocking::block_on(client.lock("blocking").acquire()).unwrap();
    runtime.spawn(hold(guard));
    let survivor = runtime.block_on(client.lock("survivor").acquire()).unwrap();
    drop(runtime);
    drop(survivor);
    assert_passes_on(&dedicated, "Mutex");
    assert_passes_on(&client, "blocking");
    assert_passes_on(&client, "survivor");
}

#[test]
fn the_end_of_the_runtime_that_connected_spares_the_guards_of_others() {
    let (logger, log) = logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    let first = single_threaded();
    let second = single_threaded();
    let client = client_of(&first);
    let orphan = first.block_on(client.lock("orphan").acquire()).unwrap();
    let lock = client.lock("spared").with_ttl(Duration::from_secs(9));
    let spared = second.block_on(lock.acquire()).unwrap();
    drop(first);
    assert!(orphan.ended_signal().is_cancelled());
    assert!(!spared.ended_signal().is_cancelled());
    let deadline = spared.deadline();
    second.block_on(until("it is renewed", async || {
        spared.deadline() > deadline
    }));
    let log = log();
    let warnings = Vec::from_iter(log.lines().filter(|it| it.contains("no longer renewed")));
    assert!(
        matches!(warnings[..], [it] if it.contains("orphan")),
        "{log}"
    );
    drop(second);
    assert!(spared.ended_signal().is_cancelled());
}

#[test]
fn a_shared_guard_on_its_own_thread_is_renewed_through_a_shutdown() {
    let guard = single_threaded().block_on(async {
        let client = patient().own_thread().build(store()).unwrap();
        let lock = client.lock("job").with_ttl(Duration::from_secs(9));
        let guard = lock.acquire().await.unwrap().share();
        tokio::spawn(hold(guard.clone()));
        guard
    });
    let deadline = guard.deadline();
    single_threaded().block_on(until("it is renewed", async || guard.deadline() > deadline));
}
