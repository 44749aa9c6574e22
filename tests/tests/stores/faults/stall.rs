//! A holder whose own process keeps it from its lock: stalls, ends of runtimes, plain threads.

use std::{thread, time::Duration};

use leasehold::{ErrorKind, Guard, Loss};
use leasehold_testkit::{conformance::client::nothing_left, servers::RedisServer};
use leasehold_tests::holder::file_url;
use tempfile::tempdir;
use tokio::runtime::{Builder, Runtime};

use crate::common::{connect_with_defaults, patient};

const LONG: Duration = Duration::from_secs(60);
const TTL: Duration = Duration::from_secs(1);

fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
}

/// The stores that work across processes, each with what keeps it there.
fn stores() -> [(String, Box<dyn std::any::Any>); 2] {
    let (home, server) = (tempdir().unwrap(), RedisServer::start());
    let (file, redis) = (file_url(home.path()), server.url());
    [(file, Box::new(home)), (redis, Box::new(server))]
}

async fn hold(url: &str, name: &str, ttl: Duration) -> Guard {
    let client = connect_with_defaults(url).await;
    client.lock(name).with_ttl(ttl).acquire().await.unwrap()
}

/// Waits until the name is free.
async fn freed(url: &str, name: &str) {
    let client = connect_with_defaults(url).await;
    nothing_left(&client, name).await;
}

/// The thread that renews computes for three TTLs; the first thing it asks afterwards says lost.
#[test]
fn b10_a_stalled_holder_knows_at_its_first_question() {
    for (url, _store) in stores() {
        let stalled = Builder::new_current_thread().enable_all().build().unwrap();
        let client = stalled.block_on(patient().caller_runtime().connect(&url));
        let lock = client.unwrap().lock("stalled").with_ttl(TTL);
        let guard = stalled.block_on(lock.acquire()).unwrap();
        let other = runtime();
        let url = url.clone();
        let waiter = other.spawn(async move { hold(&url, "stalled", LONG).await });
        stalled.block_on(async {
            thread::sleep(TTL * 3);
            assert!(!guard.is_held());
            assert_eq!(guard.check().unwrap_err().loss(), Some(Loss::Expired));
            assert!(guard.lost_signal().is_cancelled());
        });
        let next = other.block_on(waiter).unwrap();
        assert!(next.fencing_token() > guard.fencing_token());
        let error = stalled.block_on(guard.release()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost);
        next.check().unwrap();
    }
}

/// On a thread of its own, renewal goes on whatever the caller's thread does.
#[test]
fn b10_renewal_on_its_own_thread_outlasts_a_stall() {
    for (url, _store) in stores() {
        let stalled = Builder::new_current_thread().enable_all().build().unwrap();
        stalled.block_on(async {
            let client = patient().own_thread().connect(&url).await.unwrap();
            let ttl = Duration::from_secs(6);
            let lock = client.lock("computing").with_ttl(ttl);
            let guard = lock.acquire().await.unwrap();
            thread::sleep(ttl * 5 / 4);
            guard.check().unwrap();
            guard.release().await.unwrap();
        });
    }
}

/// A guard that outlives its runtime does not panic or hang, says that it is lost by its deadline,
/// and its lock ends with its TTL.
#[test]
fn b26_a_guard_outlives_its_runtime() {
    for (url, _store) in stores() {
        let first = runtime();
        let guard = first.block_on(hold(&url, "outlived", TTL));
        let client = first
            .block_on(patient().caller_runtime().connect(&url))
            .unwrap();
        first.shutdown_timeout(Duration::from_secs(10));
        let second = runtime();
        let error = second
            .block_on(client.lock("outlived").try_acquire())
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        second.block_on(async {
            tokio::time::timeout(LONG, guard.lost())
                .await
                .expect("told by the deadline");
        });
        assert!(guard.check().is_err());
        drop(guard);
        second.block_on(freed(&url, "outlived"));
    }
}

/// A guard in a static is never dropped: the lock ends with the process or the TTL, and nothing
/// panics. One that a plain thread drops or unwinds is released; the runtime is elsewhere.
#[test]
fn b26_a_drop_or_a_panic_on_a_plain_thread_releases() {
    for (url, _store) in stores() {
        let runtime = runtime();
        let guard = runtime.block_on(hold(&url, "dropped", LONG));
        thread::spawn(move || drop(guard)).join().unwrap();
        runtime.block_on(freed(&url, "dropped"));
        let guard = runtime.block_on(hold(&url, "unwound", LONG));
        let ended = thread::spawn(move || {
            let _guard = guard;
            std::panic::resume_unwind(Box::new("on purpose"));
        });
        assert!(ended.join().is_err());
        runtime.block_on(freed(&url, "unwound"));
    }
}
