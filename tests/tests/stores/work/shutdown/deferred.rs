//! A lock that a shutdown has kept outlasts the runtime's thread, and its waiters are told why.

use std::{
    env,
    process::Command,
    sync::mpsc::{self, Sender},
    thread,
    time::Duration,
};

use leasehold::{Client, ErrorKind, blocking};
use leasehold_testkit::conformance::client::waiters;
use leasehold_tests::work::Api;
use tokio::{
    runtime::{Handle, Runtime},
    sync::oneshot,
    task::LocalSet,
};

use super::{HOUR, assert_passes_on, hold, is_kept, single_threaded, store};
use crate::common::{logger, patient, until};

/// The client of a test that ends, and that of the next test. No runtime has connected them.
fn clients() -> (Client, Client) {
    let store = store();
    let build = || patient().ttl(HOUR).build(store.clone()).unwrap();
    (build(), build())
}

/// Runs `test` on a thread of its own, as the test harness does. Unlike a scope, `join` also waits
/// for the destructors of thread-locals.
fn on_a_thread<T: Send + 'static>(
    client: &Client,
    test: impl FnOnce(Client) -> T + Send + 'static,
) -> T {
    let client = client.clone();
    thread::spawn(move || test(client)).join().unwrap()
}

/// Starts a task that holds `name` while it awaits blocking work on `pool`. That work goes on until
/// the returned sender is dropped.
async fn start_blocking_work(client: &Client, name: &str, pool: Handle) -> Sender<()> {
    let lock = client.lock(name);
    let (stop, stopped) = mpsc::channel();
    let (started, has_started) = oneshot::channel();
    tokio::spawn(async move {
        let _guard = lock.acquire().await.unwrap();
        let work = pool.spawn_blocking(move || {
            started.send(()).unwrap();
            let _ = stopped.recv();
        });
        hold(work).await;
    });
    has_started.await.unwrap();
    stop
}

/// Waits until `Busy` says that a shutdown has dropped the guard of `name`.
fn await_shutdown(client: &Client, name: &str) {
    let lock = client.lock(name).with_wait(Duration::ZERO);
    single_threaded().block_on(until("the hint names the shutdown", async || {
        let error = lock.acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Busy);
        error.hint().unwrap().contains("shut down while its task")
    }));
}

/// The work is on another runtime, so not even a dropped runtime waits for it.
#[test]
fn a_lock_outlasts_the_thread_of_its_runtime() {
    let other = Runtime::new().unwrap();
    let shutdowns: [fn(Runtime); 3] = [drop, Runtime::shutdown_background, |it| {
        it.shutdown_timeout(Duration::from_millis(10));
    }];
    for shut_down in shutdowns {
        for runtime in [single_threaded(), Runtime::new().unwrap()] {
            let (client, next) = clients();
            let pool = other.handle().clone();
            let _stop = on_a_thread(&client, move |client| {
                let stop = runtime.block_on(start_blocking_work(&client, "job", pool));
                shut_down(runtime);
                stop
            });
            await_shutdown(&next, "job");
            assert!(is_kept(&next, "job"));
        }
    }
}

/// An actix worker drops its `LocalSet` first. What then happens to the runtime is unknown.
#[test]
fn a_local_set_keeps_its_lock_beyond_its_thread() {
    for is_dropped_first in [true, false] {
        let (client, next) = clients();
        on_a_thread(&client, move |client| {
            let (runtime, tasks) = (single_threaded(), LocalSet::new());
            let guard = runtime.block_on(client.lock("job").acquire()).unwrap();
            tasks.spawn_local(hold(guard));
            if is_dropped_first {
                drop((tasks, runtime));
            } else {
                drop((runtime, tasks));
            }
        });
        assert!(is_kept(&next, "job"), "{is_dropped_first}");
    }
}

#[test]
fn a_thread_of_the_application_that_owns_the_guard_keeps_the_lock() {
    let (client, next) = clients();
    let (stop, stopped) = mpsc::channel::<()>();
    on_a_thread(&client, |client| {
        single_threaded().block_on(async {
            let guard = client.lock("job").acquire().await.unwrap().share();
            tokio::spawn(hold(guard.clone()));
            thread::spawn(move || {
                let _ = stopped.recv();
                drop(guard);
            });
        });
    });
    assert!(is_kept(&next, "job"));
    drop(stop);
    assert_passes_on(&next, "job");
}

/// A test ends with a task that holds the lock, and the next one tries it three times.
fn try_after_a_shutdown() {
    let (client, next) = clients();
    single_threaded().block_on(Api::Mutex.spawn(&client));
    for _ in 0..3 {
        await_shutdown(&next, "Mutex");
    }
    blocking::block_on(client.shutdown(HOUR)).unwrap();
    assert_passes_on(&next, "Mutex");
}

#[test]
fn the_first_refusal_logs_the_shutdown_once() {
    let (logger, log) = logger();
    tracing::dispatcher::with_default(&logger, try_after_a_shutdown);
    assert_eq!(log().matches("cancel and await").count(), 1, "{}", log());
}

#[test]
fn a_test_without_a_subscriber_is_told_on_stderr() {
    const IS_CHILD: &str = "DEFERRED_TEST_CHILD";
    if env::var_os(IS_CHILD).is_some() {
        return try_after_a_shutdown();
    }
    let mut child = Command::new(env::current_exe().unwrap());
    child.arg("a_test_without_a_subscriber_is_told_on_stderr");
    let output = child.env(IS_CHILD, "1").output().unwrap();
    let lines = String::from_utf8_lossy(&output.stderr);
    let count = lines.matches("cancel and await").count();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(count, usize::from(cfg!(debug_assertions)), "{lines}");
}

#[test]
fn a_guard_that_is_orphaned_on_its_short_lease_still_gets_its_ttl() {
    let (waiter, other) = clients();
    let pool = single_threaded();
    let _work = single_threaded().block_on(async {
        let first = other.lock("x").acquire().await.unwrap();
        let release = async {
            waiters(&other, "x", 1).await;
            first.release().await.unwrap();
        };
        let work = start_blocking_work(&waiter, "x", pool.handle().clone());
        tokio::join!(biased; work, release).0
    });
    pool.block_on(until("the lease is extended", async || {
        let status = other.inspect("x").await.unwrap();
        status.holders[0].remaining > Some(HOUR / 2)
    }));
}
