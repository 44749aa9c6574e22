//! The SQL stores under server errors, unusual session defaults and altered tables.

use std::time::Duration;

use leasehold::{
    Client, ErrorKind, FencingToken,
    backend::{
        Attempt, Backend, CallContext, ClientId, Name, Owner, Request, Sent, health::Verdict,
    },
};
use leasehold_core::{Label, Mode, Ttl};

use crate::common::{SOON, connect, enqueue, patient, retry, until};

mod connection_limit;
mod contention;
mod edits;
mod failover;
mod hot_lock;
mod mysql;
mod postgres;
mod promotion;
mod replicated;
mod rotation;
mod sweep;

/// How an attempt ends after the server has failed one of its statements.
type Outcome = Result<(), (ErrorKind, Sent)>;

const RETRIED: Outcome = Ok(());
const NOT_EXECUTED: Outcome = Err((ErrorKind::Unavailable, Sent::No));
const UNKNOWN: Outcome = Err((ErrorKind::Unavailable, Sent::Maybe));
const INVALID: Outcome = Err((ErrorKind::Invalid, Sent::No));
const DENIED: Outcome = Err((ErrorKind::Denied, Sent::No));

/// Checks the outcome of an attempt on a name whose next write `arm` makes fail. A slow statement is
/// repeated, and the repeat can hide the error, so a slow attempt with another outcome does not count.
async fn check_failure(
    store: &impl Backend,
    case: &str,
    expected: Outcome,
    mut arm: impl AsyncFnMut(&str),
) {
    for round in 0.. {
        let name = format!("{case} {round}");
        arm(&name).await;
        let begun = std::time::Instant::now();
        let outcome = attempt(store, &name).await;
        if outcome == expected || round == 5 || begun.elapsed() < Duration::from_secs(1) {
            return assert_eq!(outcome, expected, "{case}");
        }
    }
}

/// One attempt on a free name, without the driver's retries.
async fn attempt(store: &impl Backend, name: &str) -> Outcome {
    let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
    let request = Request::new(
        Name::new(name).unwrap(),
        owner,
        Mode::Exclusive,
        Ttl::DEFAULT,
    );
    let answer = store.acquire(CallContext::NORMAL, &request).await;
    let answer = answer.map_err(|failure| (failure.kind(), failure.sent()))?;
    if let Attempt::InGrace { .. } = answer {
        return Err((ErrorKind::Unavailable, Sent::No));
    }
    std::assert_matches!(answer, Attempt::Granted(_));
    Ok(())
}

/// Hands a lock on after `hold`, and tells whether the waiter has started on the short lease.
async fn starts_early(holder: &Client, waiter: &Client, hold: Duration) -> bool {
    let guard = holder.lock("handed").acquire().await.unwrap();
    let waiting = enqueue(holder, waiter.lock("handed")).await;
    tokio::time::sleep(hold).await;
    guard.release().await.unwrap();
    let next = waiting.await.unwrap();
    let is_short = next.remaining().as_secs() < 9;
    next.release().await.unwrap();
    is_short
}

async fn lock_and_release(client: &Client, name: &str) -> FencingToken {
    let guard = client.lock(name).try_acquire().await.unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    token
}

/// The statements under "Setup" on a store's page: its schema, then its permissions.
fn documented_setup(page: &str) -> String {
    let mut sections = page.split("\n## ");
    let setup = sections.find(|it| it.starts_with("Setup\n")).unwrap();
    let blocks = setup.split("```sql\n").skip(1);
    blocks.map(|it| it.split_once("```").unwrap().0).collect()
}

/// How a client reacts to a defect of the lock table.
#[derive(Debug, PartialEq)]
enum Reaction {
    Refuses,
    Reports(Verdict),
}

/// The reaction to the table at `url` and the statement offered as a fix; `None` for a sound table.
async fn table_defect(url: &str) -> Option<(Reaction, String)> {
    let statement = |advice: &str| advice.split_once("run: ").expect(advice).1.to_owned();
    match patient().connect(url).await {
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
            Some((Reaction::Refuses, statement(error.hint().unwrap())))
        }
        Ok(client) => {
            let mut findings = client.diagnose().await.into_iter();
            let found = findings.find(|it| it.topic == "table" && it.verdict > Verdict::Good)?;
            Some((Reaction::Reports(found.verdict), statement(&found.fix)))
        }
    }
}
