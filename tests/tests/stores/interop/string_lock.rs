//! Libraries that keep a lock as we do: a string with an expiry.

use std::{process::Command, time::Duration};

use leasehold::{Client, backend::HolderKind};
use leasehold_testkit::UnlessBusy;
use tokio::time::{Instant, timeout};

use super::fixture::{Fixture, LONG, say};

/// Nobody tells us of their release: we look every 100 ms, and this is far more than that.
const SOON: Duration = Duration::from_secs(20);

/// On one server, or on several that vote.
pub(crate) async fn check(driver: &dyn Fn() -> Command, libraries: &[&str], servers: usize) {
    // Installed once; then a process for each library.
    let installed = driver();
    for library in libraries {
        let mut command = Command::new(installed.get_program());
        command.args(installed.get_args());
        let set = installed.get_envs();
        command.envs(set.filter_map(|(key, value)| Some((key, value?))));
        let mut fixture = Fixture::new(command, library, servers).await;
        we_keep_them_out(&mut fixture).await;
        our_readers_keep_them_out(&mut fixture).await;
        they_keep_us_out(&mut fixture).await;
        their_end_is_noticed(&mut fixture).await;
        we_never_touch_what_they_took_over(&mut fixture).await;
        if fixture.is_quorum() {
            a_majority_keeps_the_other_out(&mut fixture).await;
        }
        say(&format!("{library} on {servers}: passed"));
    }
}

async fn we_keep_them_out(fixture: &mut Fixture) {
    let guard = fixture.client.lock("ours").acquire().await.unwrap();
    let stored = fixture.settled("ours").await;
    assert_eq!(fixture.they_try("ours", LONG), "busy");
    assert_eq!(fixture.stored("ours"), stored);
    guard.check().unwrap();
    fixture.we_release(guard).await;
    fixture.they_take("ours").await;
    fixture.they_release();
}

async fn our_readers_keep_them_out(fixture: &mut Fixture) {
    if !fixture.client.capabilities().shared {
        return;
    }
    let readers = fixture.client.rw_lock("read");
    let first = readers.read().await.unwrap();
    let second = readers.read().await.unwrap();
    fixture.settled("read").await;
    assert_eq!(fixture.they_try("read", LONG), "busy");
    first.release().await.unwrap();
    assert_eq!(fixture.they_try("read", LONG), "busy");
    second.check().unwrap();
    fixture.we_release(second).await;
    fixture.they_take("read").await;
    fixture.they_release();
}

async fn they_keep_us_out(fixture: &mut Fixture) {
    fixture.they_take("theirs").await;
    fixture.we_are_kept_out("theirs", HolderKind::Foreign).await;
    let remaining = fixture.seen("theirs").await.remaining.unwrap();
    assert!(remaining > LONG / 2 && remaining <= LONG, "{remaining:?}");
    fixture.they_release();
    assert!(fixture.client.inspect("theirs").await.unwrap().is_free());
}

async fn their_end_is_noticed(fixture: &mut Fixture) {
    fixture.they_take("end").await;
    let waiter = fixture.we_wait("end").await;
    fixture.they_release();
    let guard = timeout(SOON, waiter).await.expect("soon");
    fixture.we_release(guard.unwrap()).await;

    let ttl = Duration::from_secs(5);
    let tried = Instant::now();
    assert_eq!(fixture.they_try("end", ttl), "held");
    let granted = Instant::now();
    let waiter = fixture.we_wait("end").await;
    let end = timeout(granted + ttl + SOON - Instant::now(), waiter).await;
    let guard = end.expect("soon after their TTL").unwrap();
    assert!(tried.elapsed() >= ttl - Duration::from_millis(10));
    // Their release comes too late, whatever they say of it, and does us no harm.
    let stored = fixture.settled("end").await;
    fixture.release_theirs();
    assert_eq!(fixture.stored("end"), stored);
    guard.check().unwrap();
    fixture.we_release(guard).await;
}

/// Our key vanishes and they take it: we are told, and neither renew nor release what is theirs.
async fn we_never_touch_what_they_took_over(fixture: &mut Fixture) {
    // No renewal comes between what happens to one node and to the next.
    let ours = Client::builder().ttl(Duration::from_secs(15));
    let ours = ours.connect(&fixture.url()).await.unwrap();
    let guard = ours.lock("taken").acquire().await.unwrap();
    fixture.settled("taken").await;
    fixture.vanish("taken", usize::MAX);
    fixture.they_take("taken").await;
    let stored = fixture.stored("taken");
    timeout(LONG, guard.lost()).await.expect("a loss is told");
    assert!(guard.release().await.is_err());
    assert_eq!(fixture.stored("taken"), stored);
    let remaining = fixture.seen("taken").await.remaining.unwrap();
    assert!(remaining > LONG / 2 && remaining <= LONG, "{remaining:?}");
    fixture.they_release();
}

/// One node of three has lost the lock.
async fn a_majority_keeps_the_other_out(fixture: &mut Fixture) {
    let guard = fixture.client.lock("ours").acquire().await.unwrap();
    fixture.settled("ours").await;
    fixture.vanish("ours", 1);
    assert_eq!(fixture.they_try("ours", LONG), "busy");
    guard.check().unwrap();
    fixture.we_release(guard).await;

    fixture.they_take("theirs").await;
    fixture.vanish("theirs", 1);
    let lock = fixture.client.lock("theirs");
    assert!(lock.try_acquire().await.was_busy());
    let kind = fixture.seen("theirs").await.kind;
    assert_eq!(kind, HolderKind::Foreign);
    fixture.they_release();
}
