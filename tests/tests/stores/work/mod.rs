//! The work's own steps never run beside the next holder, where Leasehold can stop them.
//!
//! Each test here is a row of one table, whose columns are the [`Api`]s.

#![allow(clippy::large_futures)]

use std::{
    panic::{self, AssertUnwindSafe},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Waker},
    thread,
    time::{Duration, Instant},
};

use leasehold::{
    Client, ErrorKind,
    backend::{Backend, memory::Memory},
    blocking,
};
use leasehold_testkit::{deployments::Kind, on_deployments, servers::RedisServer};
use leasehold_tests::{
    holder::Holder,
    work::{Api, Work},
};
use tokio::{
    runtime::{Builder, Runtime},
    task::coop::consume_budget,
    time::sleep,
};

use crate::common::{SOON, connect, patient, retry};

mod guide;
mod last_poll;
mod recipe;
mod runtimes;
mod service;
mod shutdown;
mod signals;

const HOLDER: &str = env!("CARGO_BIN_EXE_holder");
/// Longer than the default TTL.
const PAUSE: Duration = Duration::from_secs(60);

/// Each API, with a store of its own in virtual time.
fn columns() -> impl Iterator<Item = (Api, Memory, Client)> {
    Api::on(&Memory::new().capabilities())
        .into_iter()
        .map(|api| {
            let store = Memory::new();
            (api, store.clone(), Client::new(store).unwrap())
        })
}

fn single_threaded() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Whether `future` is still pending after one poll.
fn poll_once(future: Pin<&mut (impl Future + ?Sized)>) -> bool {
    future
        .poll(&mut Context::from_waker(Waker::noop()))
        .is_pending()
}

/// An `.await` during which the process is paused beyond its lease.
async fn pause(store: &Memory) {
    let store = store.clone();
    tokio::spawn(async move { store.advance(PAUSE) })
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn work_does_not_resume_after_a_pause_at_an_await() {
    for (api, store, client) in columns() {
        let work: Work = Box::new(move |guard, ended| {
            // Neither this token in another task nor `ended` earns the work a last poll.
            tokio::spawn(guard.lost_signal().cancelled_owned());
            Box::pin(async move {
                sleep(Duration::from_secs(1)).await;
                ended.run_until_cancelled(pause(&store)).await;
                panic!("{api:?} resumed its work");
            })
        });
        let error = api.run(&client, work).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost, "{api:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_loss_says_whether_the_work_finished() {
    for finishes in [true, false] {
        let store = Memory::new();
        let lock = Client::new(store.clone()).unwrap().lock("job");
        let ran = lock.run_fallible(async |_| {
            store.advance(PAUSE);
            if !finishes {
                std::future::pending::<()>().await;
            }
            Ok::<_, leasehold::Error>(())
        });
        let error = ran.await.unwrap_err();
        assert_eq!(
            (error.kind(), error.work_finished()),
            (ErrorKind::Lost, finishes)
        );
        assert_eq!(error.to_string().contains("had finished"), finishes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_ignores_the_default_wait_of_its_client() {
    let wait = Duration::from_secs(1);
    let client = Client::builder().wait(wait).build(Memory::new()).unwrap();
    let election = client.election("job");
    let leader = election.campaign("leader").await.unwrap();
    let impatient = election.clone().with_wait(wait).campaign("impatient").await;
    assert_eq!(impatient.unwrap_err().kind(), ErrorKind::Busy);
    let resign = async {
        sleep(PAUSE).await;
        leader.resign().await.unwrap();
    };
    let (standby, ()) = tokio::join!(election.campaign("standby"), resign);
    standby.unwrap().check().unwrap();
}

#[test]
fn blocking_work_is_no_success_after_a_pause() {
    for (api, store, _) in columns() {
        let client = blocking::Client::new(store.clone()).unwrap();
        let result = api.run_blocking(&client, |_| {
            store.advance(PAUSE);
            Ok(())
        });
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Lost, "{api:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_is_always_ready_stops_when_it_first_yields() {
    const TOKIO_BUDGET: usize = 128;
    for (api, store, client) in columns() {
        let steps = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&steps);
        let work: Work = Box::new(move |_, _| {
            Box::pin(async move {
                sleep(Duration::from_secs(1)).await;
                store.advance(PAUSE);
                while counted.fetch_add(1, SeqCst) < 100 * TOKIO_BUDGET {
                    consume_budget().await;
                }
                Ok(())
            })
        });
        let error = api.run(&client, work).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost, "{api:?}");
        assert!(steps.load(SeqCst) <= TOKIO_BUDGET, "{api:?}: {steps:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_caller_stops_its_child() {
    for (api, _, client) in columns() {
        let (caller, ended) = api.spawn(&client).await;
        assert!(!ended.is_cancelled(), "{api:?}");
        caller.abort();
        let _next = client.lock(api.name()).acquire().await.unwrap();
        assert!(ended.is_cancelled(), "{api:?}");
    }
}

#[test]
fn a_blocking_caller_that_panics_stops_its_child() {
    for (api, store, _) in columns() {
        let client = blocking::Client::new(store).unwrap();
        let mut signal = None;
        let work = |ended| {
            signal = Some(ended);
            panic::resume_unwind(Box::new("on purpose"))
        };
        panic::catch_unwind(AssertUnwindSafe(|| api.run_blocking(&client, work))).unwrap_err();
        assert!(signal.unwrap().is_cancelled(), "{api:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_failed_or_lost_its_lock_is_no_success() {
    for (fails, loses, expected) in [
        (false, false, None),
        (true, false, Some(ErrorKind::Invalid)),
        (false, true, Some(ErrorKind::Lost)),
        (true, true, Some(ErrorKind::Invalid)),
    ] {
        for (api, store, client) in columns() {
            let work: Work = Box::new(move |guard, _| {
                Box::pin(async move {
                    if loses {
                        store.lose(&api.name());
                    }
                    if fails {
                        guard.extend(Duration::ZERO).await?;
                    }
                    Ok(())
                })
            });
            let error = api.run(&client, work).await.err();
            assert_eq!(error.map(|it| it.kind()), expected, "{api:?}");
        }
    }
}

on_deployments! {
    #[ignore = "slow"]
    b10_a_busy_worker_thread_costs_no_lock: any => |kind: Kind| busy_worker(&kind.start().url());
    short: file redis;
    also: redis_with_replicas => {
        let primary = RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]);
        let port = primary.address().port().to_string();
        let _replica = RedisServer::start_with(&["--replicaof", "127.0.0.1", &port]);
        busy_worker(&format!("{}?replicas=require:1", primary.url()));
    };
}

/// The runtime's only thread is blocked for more than a TTL, in the middle of other calls.
fn busy_worker(url: &str) {
    single_threaded().block_on(async {
        let client = &patient()
            .ttl(Duration::from_secs(15))
            .connect(url)
            .await
            .unwrap();
        let mut signals = Vec::new();
        let witness = retry("the first lock", || async {
            client.lock("witness").acquire().await
        })
        .await;
        for api in Api::on(&client.capabilities()) {
            signals.push((api, api.spawn(client).await.1));
        }
        // Each stops at another step, with whatever connection, permit or mutex it has by then.
        let mut calls: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::new();
        for round in 0..12 {
            let lock = client.lock(format!("other/{round}"));
            calls.push(Box::pin(async move { drop(lock.run(async |_| ()).await) }));
            calls.push(Box::pin(async { drop(client.inspect("witness").await) }));
            calls.push(Box::pin(async { drop(client.list("").await) }));
            calls.push(Box::pin(async { drop(client.ping().await) }));
            sleep(Duration::from_millis(5)).await;
            calls.retain_mut(|call| poll_once(call.as_mut()));
        }
        let until = Instant::now() + witness.ttl().get() * 4 / 3;
        while Instant::now() < until {
            thread::sleep(Duration::from_millis(50));
            witness.check().unwrap();
        }
        for (api, ended) in signals {
            assert!(!ended.is_cancelled(), "{api:?}");
        }
    });
}

on_deployments! {
    #[ignore = "soak"]
    leaving_main_frees_the_lock: any => leave_main;
    short: redis;
    slow: etcd postgres redlock;
    except: file => "its locks end with their process";
}

fn leave_main(kind: Kind) {
    let servers = kind.start();
    let url = servers.url();
    single_threaded().block_on(async {
        let observer = connect(&url).await;
        let is_free = async |name: &str| observer.inspect(name).await.unwrap().is_free();
        for command in ["exit", "unwind"] {
            let mut holder = Holder::start(HOLDER, &[&url, command]);
            holder.expect("held");
            if command == "exit" {
                holder.tell("return");
            }
            assert!(holder.remaining_lines().is_empty());
            for api in Api::on(&observer.capabilities()) {
                assert!(is_free(&api.name()).await, "{command}: {api:?}");
            }
            assert!(!is_free("live").await);
            assert_ne!(is_free("detached").await, observer.capabilities().detach);
        }
    });
}

/// The releases would be retried for more than the TTL.
#[test]
fn a_silent_store_does_not_hold_up_the_exit() {
    let server = RedisServer::start();
    let mut holder = Holder::start(HOLDER, &[&server.url(), "exit"]);
    holder.expect("held");
    server.pause();
    let begun = Instant::now();
    holder.tell("return");
    assert!(holder.remaining_lines().is_empty());
    assert!(begun.elapsed() < SOON);
}
