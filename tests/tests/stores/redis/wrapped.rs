//! A store behind a user's wrapper keeps every protection that it has on its own.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use leasehold::{
    Client, ErrorKind, JobCall,
    backend::{self, Attempt, Backend, BoxFuture, CallContext, Failure, Name, Request, Status},
};
use leasehold_testkit::servers::{Data, RedisServer};
use tokio::sync::watch;

use super::{
    crash::{due_a_minute_ago, snapshotting, until_restored},
    peer::{LONG, SOON},
};
use crate::common::{assert_error, connect, retry};

/// Forwards only the methods without which it would not compile.
#[derive(Debug)]
struct Wrapper(Arc<dyn Backend>);

impl Backend for Wrapper {
    backend::forward!(to self.0, except acquire_all, downgrade, annotate, ask_to_release, diagnose,
        explain_timeout, known_blocker, keep_place);
}

async fn wrapped(server: &RedisServer) -> Client {
    let url = server.url();
    let store = retry(&url, || backend::connect(&url)).await;
    // A reclaim must pass the token base too, which is a wrapper of the library's own.
    let builder = Client::builder().token_base(1 << 40);
    builder.build(Wrapper(store)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrapped_store_keeps_its_lock_through_a_crash() {
    let mut server = snapshotting().await;
    let client = wrapped(&server).await;
    let guard = client.lock("a").with_ttl(LONG).acquire().await.unwrap();
    server.restart(Data::Kept);
    until_restored(&client, &guard).await;
    let rival = connect(&server.url()).await;
    let refused = rival.lock("a").try_acquire().await.unwrap_err();
    assert!(refused.kind().is_busy(), "{refused}");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrapped_store_repeats_no_occurrence_after_a_crash() {
    let mut server = snapshotting().await;
    let cron = due_a_minute_ago();
    let job = |client: &Client| client.lock("invoices").cron(cron.clone());
    let first = wrapped(&server).await;
    std::assert_matches!(job(&first).call().await, Ok(JobCall::Run(_)));
    first.shutdown(SOON).await.unwrap();
    server.restart(Data::Kept);
    let error = job(&wrapped(&server).await).call().await.unwrap_err();
    assert_error(&error, ErrorKind::Busy, "unconfirmed");
}

#[tokio::test]
async fn a_wrapped_store_keeps_its_lock_beside_a_blocked_runtime() {
    const TTL: Duration = Duration::from_secs(6);
    let server = RedisServer::start();
    let lock = wrapped(&server).await.lock("a").with_ttl(TTL);
    let guard = lock.acquire().await.unwrap();
    std::thread::sleep(TTL * 4 / 3);
    guard.check().unwrap();
    guard.release().await.unwrap();
}

/// Loses every run marker just after it has stored the first, as in a failover.
#[derive(Debug)]
struct FailsOver(Arc<dyn Backend>, watch::Sender<Phase>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Before,
    Storing,
    After,
}

impl Backend for FailsOver {
    backend::forward!(to self.0, except acquire, inspect);

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            if !request.name.as_str().starts_with("leasehold-run.") {
                return self.0.acquire(cx, request).await;
            }
            let has_failed_over = self.1.send_replace(Phase::Storing) != Phase::Before;
            let attempt = self.0.acquire(cx, request).await;
            self.1.send_replace(Phase::After);
            Ok(match attempt? {
                Attempt::Granted(grant) if has_failed_over => {
                    Attempt::Granted(grant.with_lost_before(UNIX_EPOCH.elapsed().ok()))
                }
                other => other,
            })
        })
    }

    fn inspect<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move {
            let mut phase = self.1.subscribe();
            drop(phase.wait_for(|it| *it != Phase::Storing).await);
            Ok(Status::new(name.as_str().into(), vec![], vec![]))
        })
    }
}

#[tokio::test]
async fn a_failover_between_the_write_and_the_read_of_the_markers_repeats_no_occurrence() {
    let server = RedisServer::start();
    let url = server.url();
    let store = retry(&url, || backend::connect(&url)).await;
    let client = Client::new(FailsOver(store, watch::Sender::new(Phase::Before))).unwrap();
    let job = client.lock("invoices").cron(due_a_minute_ago());
    assert_error(
        &job.call().await.unwrap_err(),
        ErrorKind::Busy,
        "unconfirmed",
    );
}
