//! Outages, and what they do to a lock that is renewed in the background.

use std::time::Duration;

use leasehold::{ErrorKind, Guard, Loss};
use leasehold_testkit::{UnlessBusy, proxy::Proxy};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    matrix,
    operation::Operation,
    store::{SOON, Site, TTL, connect, retry, unique},
};

type Action = fn(&Proxy);

/// How each outage begins and ends.
const OUTAGES: [(&str, Action, Action); 4] = [
    ("Refused", Proxy::refuse, Proxy::recover),
    ("RepliesLost", Proxy::swallow_replies, Proxy::recover),
    ("RequestsLate", Proxy::black_hole, Proxy::recover),
    ("RequestsLost", Proxy::black_hole, |proxy| {
        proxy.cut();
        proxy.recover();
    }),
];

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn outages(site: &Site, cases: &mut JoinSet<()>) {
    for (name, begin, end) in OUTAGES {
        cases.spawn(matrix::all_at_once(site.clone(), name, begin, end));
        cases.spawn(long_outage(site.clone(), name, begin, end));
        cases.spawn(short_outage(site.clone(), name, begin, end));
    }
    if site.witness.capabilities().notes {
        cases.spawn(partitioned_leader(site.clone()));
    }
    for operation in [Operation::Acquire, Operation::MultiLock] {
        cases.spawn(matrix::unanswered_write(site.clone(), operation));
    }
    cases.spawn(late_grant(site.clone()));
    cases.spawn(outage_past_the_retries(site.clone()));
    // The old connections stay open and silent; a new one works.
    cases.spawn(short_outage(
        site.clone(),
        "HalfOpen",
        Proxy::lose_server,
        |_| (),
    ));
}

/// The holder's deadline stands and passes before the next grant. Its client recovers afterwards.
async fn long_outage(site: Site, name: &str, begin: Action, end: Action) {
    let (ttl, name) = (Duration::from_secs(5), unique(&format!("long-{name}")));
    let (proxies, url) = site.proxies(ttl).await;
    let client = connect(&url, CALL_TIMEOUT).await;
    let (lock, clock) = (client.lock(&name).with_ttl(ttl), client.clock());
    let guard = lock.acquire().await.unwrap();
    proxies.iter().for_each(begin);
    // A renewal that was answered just before the outage may still count.
    let latest = clock.now().after(ttl);
    let next = async {
        let next = site.witness.lock(&name).acquire().await.unwrap();
        assert!(guard.deadline() <= clock.now(), "{name}: two holders");
        next
    };
    let lost = async {
        assert_eq!(
            timeout(SOON, guard.lost()).await,
            Ok(Loss::Expired),
            "{name}"
        );
        assert!(guard.deadline() <= latest, "{name}: the deadline moved");
    };
    let (next, ()) = tokio::join!(next, lost);
    proxies.iter().for_each(end);
    assert!(next.fencing_token() > guard.fencing_token(), "{name}");
    assert_eq!(guard.release().await.unwrap_err().kind(), ErrorKind::Lost);
    retry(&name, || client.ping()).await;
    site.assert_backed(&next).await;
    drop(next);
    // A busy machine may miss a TTL this short.
    retry(&name, || async {
        until_renewed(&site, lock.acquire().await?).await
    })
    .await;
}

/// A grant that arrives after its TTL is no guard, and is given back.
async fn late_grant(site: Site) {
    let (proxies, url) = site.proxies(TTL).await;
    let lock = connect(&url, SOON).await.lock(unique("late"));
    // etcd raises the TTL to 2 s.
    let delay = Duration::from_millis(if url.starts_with("etcd") { 1100 } else { 200 });
    proxies.iter().for_each(|it| it.delay(delay));
    let lock = lock.with_ttl(Duration::from_millis(300));
    let error = lock.try_acquire().await.unless_busy().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    proxies.iter().for_each(Proxy::recover);
    site.until_empty(lock.name()).await;
}

/// The client retries a release for one TTL. A session that lives longer must not keep the entry.
async fn outage_past_the_retries(site: Site) {
    let ttl = Duration::from_secs(2);
    let (proxies, url) = site.proxies(TTL).await;
    let client = connect(&url, ttl / 2).await;
    let [released, lost] = ["released", "lost"].map(|it| client.lock(unique(it)).with_ttl(ttl));
    let guards = (
        retry("free", || released.acquire()).await,
        retry("free", || lost.acquire()).await,
    );
    proxies.iter().for_each(Proxy::refuse);
    drop(guards.0);
    guards.1.lost().await;
    // Returns when the retries have ended.
    let _ = client.shutdown(SOON).await;
    proxies.iter().for_each(Proxy::recover);
    site.until_empty(released.name()).await;
    site.until_empty(lost.name()).await;
}

/// A leader steps down before the next is elected, and can be elected again after the partition.
async fn partitioned_leader(site: Site) {
    let (ttl, name) = (Duration::from_secs(5), unique("leader"));
    let (proxies, url) = site.proxies(ttl).await;
    let election = connect(&url, CALL_TIMEOUT)
        .await
        .election(&name)
        .with_ttl(ttl);
    let first = retry(&name, || election.campaign("first")).await;
    proxies.iter().for_each(Proxy::black_hole);
    let second = site
        .witness
        .election(&name)
        .campaign("second")
        .await
        .unwrap();
    first.check().expect_err("two leaders");
    proxies.iter().for_each(Proxy::recover);
    let seen = retry(&name, || election.leader()).await;
    assert_eq!(seen.unwrap().value, "second");
    let term = second.term();
    drop(second);
    let third = retry(&name, || election.campaign("third")).await;
    assert!(first.term() < term && term < third.term());
}

/// An outage around the time of the first renewal costs nothing.
async fn short_outage(site: Site, name: &str, begin: Action, end: Action) {
    let (ttl, name) = (Duration::from_secs(15), unique(&format!("short-{name}")));
    let (proxies, url) = site.proxies(ttl).await;
    let lock = connect(&url, CALL_TIMEOUT).await.lock(name).with_ttl(ttl);
    let guard = lock.acquire().await.unwrap();
    let (clock, deadline) = (site.witness.clock(), guard.deadline());
    clock.sleep_until(deadline.before(ttl * 3 / 4)).await;
    proxies.iter().for_each(begin);
    clock.sleep_until(deadline.before(ttl * 5 / 8)).await;
    proxies.iter().for_each(end);
    until_renewed(&site, guard).await.unwrap();
}

async fn until_renewed(site: &Site, guard: Guard) -> leasehold::Result<()> {
    let (name, deadline) = (guard.name().clone(), guard.deadline());
    while guard.deadline() <= deadline {
        guard.check()?;
        sleep(Duration::from_millis(20)).await;
    }
    site.assert_backed(&guard).await;
    drop(guard);
    site.until_empty(name.as_str()).await;
    Ok(())
}
