//! Steps that the tests of several stores share.

use std::{
    fmt::Debug,
    fs,
    sync::LazyLock,
    time::{Duration, Instant, UNIX_EPOCH},
};

use leasehold::{Client, Cron, Error, ErrorKind, FencingToken, Guard, Lock};
pub(crate) use leasehold_testkit::conformance::client::patient;
use leasehold_testkit::conformance::client::waiters;
use tokio::{task::JoinHandle, time::sleep};
use tracing::{Dispatch, instrument::WithSubscriber};

pub(crate) const ACTOR: &str = env!("CARGO_BIN_EXE_actor");
/// Where the history of a run that failed is left.
pub(crate) const HISTORIES: &str = env!("CARGO_TARGET_TMPDIR");
/// A generous bound on anything that should happen at once.
pub(crate) const SOON: Duration = Duration::from_secs(30);

/// Waits until it is so, for a minute at most.
pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !is_so().await {
        assert!(begun.elapsed() < SOON * 2, "not: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Takes the lock `name` away from its first holder.
pub(crate) async fn force_release(client: &Client, name: &str) {
    let holder = client.inspect(name).await.unwrap().holders.remove(0);
    assert!(client.force_release(name, &holder.value).await.unwrap());
}

/// Repeats `attempt` until it succeeds, for [`SOON`] at most.
pub(crate) async fn retry<T, E: Debug, F>(what: &str, attempt: impl Fn() -> F + Send) -> T
where
    F: Future<Output = Result<T, E>> + Send,
{
    let begun = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(begun.elapsed() < SOON, "{what}: {error:?}"),
        }
        sleep(Duration::from_millis(10) + begun.elapsed() / 10).await;
    }
}

/// A [`patient`] client. It makes one attempt, so that a race between first connections shows.
pub(crate) async fn connect(url: &str) -> Client {
    patient().connect(url).await.expect(url)
}

/// A [`patient`] client on the test's own runtime, for a test that controls its timers or tasks.
pub(crate) async fn connect_here(url: &str) -> Client {
    patient().caller_runtime().connect(url).await.expect(url)
}

/// A client with the default timeouts, for a test that waits for them.
pub(crate) async fn connect_with_defaults(url: &str) -> Client {
    retry(url, || Client::connect(url)).await
}

/// Acquires the lock and releases it.
pub(crate) async fn cycle(lock: &Lock) -> FencingToken {
    let guard = lock.acquire().await.unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    token
}

/// Waits for the lock in a task. Returns once `observer` sees it as the only waiter.
pub(crate) async fn enqueue(observer: &Client, lock: Lock) -> JoinHandle<Guard> {
    let name = lock.name().to_owned();
    let waiter = tokio::spawn(async move { lock.acquire().await.unwrap() });
    waiters(observer, &name, 1).await;
    waiter
}

/// Passes the lock `x` from one client to the other. Returns the latency.
pub(crate) async fn hand_off(holder: &Client, waiter: &Client) -> Duration {
    let guard = holder.lock("x").acquire().await.unwrap();
    let waiter = enqueue(holder, waiter.lock("x").with_wait(SOON)).await;
    let (token, begun) = (guard.fencing_token(), Instant::now());
    guard.release().await.unwrap();
    let next = waiter.await.unwrap();
    let latency = begun.elapsed();
    assert!(next.fencing_token() > token);
    next.release().await.unwrap();
    latency
}

/// Two new clients, whose first four hand-offs each took less than `limit`. A busy machine only
/// makes them slower, so the best of a few pairs counts.
pub(crate) async fn prompt_pair(url: &str, limit: Duration) -> (Client, Client) {
    let mut tries = Vec::new();
    loop {
        let (one, other) = (connect(url).await, connect(url).await);
        let mut slowest = Duration::ZERO;
        for (holder, waiter) in [(&one, &other), (&other, &one)].repeat(2) {
            slowest = slowest.max(hand_off(holder, waiter).await);
        }
        if slowest < limit {
            return (one, other);
        }
        tries.push(slowest);
        assert!(tries.len() < 5, "the slowest hand-offs took {tries:?}");
    }
}

/// How often a fault is repeated: `few` times, or `many` in the soak set.
pub(crate) fn rounds(few: usize, many: usize) -> usize {
    if leasehold_tests::is_deep() {
        many
    } else {
        few
    }
}

/// The minutes since 1970.
pub(crate) fn minute() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs() / 60
}

/// A daily schedule that is due at this `minute`.
pub(crate) fn daily(minute: u64) -> Cron {
    let expression = format!("{} {} * * *", minute % 60, minute / 60 % 24);
    Cron::new(&expression, "UTC").unwrap()
}

#[track_caller]
pub(crate) fn assert_error(error: &Error, kind: ErrorKind, words: &str) {
    assert_eq!(error.kind(), kind, "{error:?}");
    assert!(error.to_string().contains(words), "{words} in {error}");
}

/// The result of `work`, and what it logged in its own task.
pub(crate) async fn logged<T>(work: impl Future<Output = T>) -> (T, String) {
    let (logger, log) = logger();
    (work.with_subscriber(logger).await, log())
}

/// A subscriber, and a function that returns what it has logged.
pub(crate) fn logger() -> (Dispatch, impl Fn() -> String) {
    // With a single subscriber, `tracing` disables every event that another thread reaches first.
    static SECOND: LazyLock<Dispatch> =
        LazyLock::new(|| Dispatch::new(tracing::subscriber::NoSubscriber::new()));
    LazyLock::force(&SECOND);
    let file = tempfile::NamedTempFile::new().unwrap();
    let logger = tracing_subscriber::fmt().with_ansi(false);
    let logger = logger.with_writer(file.reopen().unwrap()).finish();
    (logger.into(), move || fs::read_to_string(&file).unwrap())
}
