//! The steps that several scenes share.

use std::{fmt::Display, time::Duration};

use anyhow::{Context, Result};
use leasehold::{Client, ClientBuilder, FencingToken, Guard, Lock};
use leasehold_testkit::UnlessBusy;
use tokio::time::{sleep, timeout};

/// Only a step that has gone wrong takes this long.
const TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Prints an action and its observed result.
pub(crate) fn show(action: &str, observed: impl Display) {
    println!("   {action:<54} {observed}");
}

/// Has timeouts for a machine that also runs all the servers.
pub(crate) fn builder() -> ClientBuilder {
    Client::builder()
        .connect_timeout(TIMEOUT)
        .call_timeout(Duration::from_secs(10))
        .wait(TIMEOUT)
}

/// The lock `name`, through a new client.
pub(crate) async fn connect(url: &str, name: &str) -> Result<Lock> {
    Ok(builder().connect(url).await?.lock(name))
}

/// Waits for the lock, and shows its fencing token.
pub(crate) async fn acquire(action: &str, lock: &Lock) -> Result<Guard> {
    let guard = lock.acquire().await?;
    show(action, granted(&guard));
    Ok(guard)
}

/// Makes a non-blocking attempt, and shows the store's answer.
pub(crate) async fn try_acquire(action: &str, lock: &Lock) -> Result<Option<Guard>> {
    let guard = retry(|| async { lock.try_acquire().await.unless_busy() }).await?;
    show(action, guard.as_ref().map_or("busy".into(), granted));
    Ok(guard)
}

fn granted(guard: &Guard) -> String {
    format!("granted, token {}", guard.fencing_token())
}

pub(crate) fn state(guard: &Guard) -> &'static str {
    if guard.is_held() { "held" } else { "lost" }
}

/// Shows whether a resource could tell the later holder from the earlier one.
pub(crate) fn compare_tokens(a: FencingToken, b: FencingToken) {
    let order = if b > a { "higher" } else { "not higher" };
    show("B's token, compared with A's", order);
}

/// Repeats `call` after transient errors, such as those during a leader election.
pub(crate) async fn retry<T, F>(call: impl Fn() -> F + Send + Sync) -> Result<T>
where
    F: Future<Output = leasehold::Result<T>> + Send,
    T: Send,
{
    let attempts = async {
        loop {
            match call().await {
                Err(error) if error.is_retryable() => sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    };
    let result = timeout(TIMEOUT, attempts).await;
    Ok(result.context("the store stays unavailable")??)
}

pub(crate) async fn wait_until(
    what: &str,
    condition: impl Fn() -> bool + Send + Sync,
) -> Result<()> {
    let polls = async {
        while !condition() {
            sleep(POLL_INTERVAL).await;
        }
    };
    let result = timeout(TIMEOUT, polls).await;
    result.with_context(|| format!("timed out waiting until {what}"))
}
