//! Holders whose way to the store is cut, and servers that go away.

use std::time::Duration;

use leasehold::{ErrorKind, Guard};
use leasehold_testkit::proxy::Proxy;
use tokio::time::{Instant, sleep};

use super::{Cluster, LONG, Site};

/// B07: whether the session is new or old when a lock is taken, and after renewals, nobody else has
/// the lock before its deadline.
pub async fn a_lease_is_kept_to_its_deadline<C: Cluster>(site: &Site<C>) {
    let name = "kept";
    let guard = site.lock(name).acquire().await.expect("free");
    guard.release().await.expect("ours");
    // What the next one hangs on was last needed a while ago.
    sleep(site.ttl / 2).await;
    let guard = site.lock(name).acquire().await.expect("free");
    passes_on_after_its_deadline(site, guard).await;
    // One that waited hangs on what was made when it came.
    let before = site.spared_lock(name).acquire().await.expect("free");
    let lock = site.lock(name).with_wait(LONG);
    let waits = tokio::spawn(async move { lock.acquire().await });
    sleep(site.ttl * 5 / 4).await;
    before.release().await.expect("ours");
    let guard = waits.await.expect("no panic").expect("its turn");
    passes_on_after_its_deadline(site, guard).await;
    let guard = site.lock(name).with_wait(LONG).acquire().await;
    let guard = guard.expect("free");
    let first = guard.deadline();
    while guard.deadline() < first.after(site.ttl) {
        guard.check().expect("renewed");
        sleep(Duration::from_millis(20)).await;
    }
    passes_on_after_its_deadline(site, guard).await;
    site.comes_free(name).await;
}

/// Cuts the holder off, and waits until another has its lock.
async fn passes_on_after_its_deadline<C: Cluster>(site: &Site<C>, guard: Guard) {
    let lock = site.spared_lock(guard.name().as_str());
    site.ways(Proxy::black_hole);
    let next = lock
        .with_wait(LONG)
        .acquire()
        .await
        .expect("a session ends");
    let granted = site.spared.clock().now();
    assert!(guard.deadline() <= granted, "valid beyond the next grant");
    drop(guard);
    site.ways(Proxy::recover);
    site.ways(Proxy::cut);
    next.release().await.expect("ours");
}

/// All servers are killed and started again with their data: the lock is still held, and fencing
/// tokens go on rising.
pub async fn all_servers_are_restarted<C: Cluster>(site: &mut Site<C>) {
    let name = "restarted";
    let guard = site.spared.lock(name).with_ttl(LONG).acquire().await;
    let guard = guard.expect("free");
    let first = guard.fencing_token();
    for server in 0..site.cluster.size() {
        site.cluster.restart(server);
    }
    site.until_status(name, |status| {
        let holder = status.holders.first();
        holder.is_some_and(|holder| holder.token == Some(first))
    })
    .await;
    guard.check().expect("well within its TTL");
    let tried = site
        .lock(name)
        .with_wait(Duration::from_secs(1))
        .acquire()
        .await;
    assert!(tried.is_err(), "two hold");
    guard.release().await.expect("ours");
    let next = site
        .lock(name)
        .with_wait(LONG)
        .acquire()
        .await
        .expect("free");
    assert!(next.fencing_token() > first);
    next.release().await.expect("ours");
    site.comes_free(name).await;
}

/// One server after another is killed, stopped and cut off, the leader among them; the lock stays
/// where it is and passes on when it is released.
pub async fn one_server_at_a_time_is_gone<C: Cluster>(site: &mut Site<C>) {
    let name = "one-gone";
    let mut last = None;
    for fault in ["kill", "pause", "isolate"] {
        let leader = site.cluster.leader();
        let follower = (leader + 1) % site.cluster.size();
        for gone in [follower, leader] {
            if fault == "isolate" && gone == leader && !C::VOTES_ARE_CUT {
                continue;
            }
            let lock = site.client.lock(name).with_ttl(LONG);
            let guard = lock.with_wait(LONG).acquire().await.expect("free");
            assert!(Some(guard.fencing_token()) > last, "{fault} {gone}");
            last = Some(guard.fencing_token());
            match fault {
                "kill" => site.cluster.kill(gone),
                "pause" => site.cluster.pause(gone),
                _ => site.cluster.isolate(gone),
            }
            // Others go on, at those that are left.
            let other = format!("{name}-{fault}-{gone}");
            let other = site.spared.lock(other).with_ttl(LONG);
            let other = other.with_wait(LONG).acquire().await;
            let other = other.expect("a majority is there");
            let tried = site
                .spared_lock(name)
                .with_wait(Duration::from_secs(1))
                .acquire()
                .await;
            assert!(tried.is_err(), "two hold");
            release(other).await;
            match fault {
                "kill" => site.cluster.restart(gone),
                "pause" => site.cluster.resume(gone),
                _ => site.cluster.heal(),
            }
            // It has to take part again before the next is gone, or no majority is left.
            let begun = Instant::now();
            while !site.cluster.is_whole() {
                assert!(begun.elapsed() < LONG, "{fault} {gone}");
                sleep(Duration::from_millis(100)).await;
            }
            guard.check().expect("well within its TTL");
            release(guard).await;
            let next = site.spared_lock(name).with_wait(LONG).acquire().await;
            let next = next.expect("free");
            assert!(Some(next.fencing_token()) > last, "{fault} {gone}");
            last = Some(next.fencing_token());
            release(next).await;
        }
    }
    site.comes_free(name).await;
}

/// Releases. While the servers elect a leader the answer may not come in time: what was asked for
/// is then done in the background.
async fn release(guard: Guard) {
    if let Err(error) = guard.release().await {
        let kind = error.kind();
        assert!(
            matches!(kind, ErrorKind::Ambiguous | ErrorKind::Unavailable),
            "{error:?}"
        );
    }
}
