//! Documented limits, at the limit and just past it, through every entry point that reaches them.

use std::time::Duration;

use leasehold::{Client, ErrorKind, Renew, Result, backend::memory::Memory};
use leasehold_testkit::{UnlessBusy, deployments::Kind};

use super::store::{SOON, Site, Store, connect, retry, unique};

const MILLI: Duration = Duration::from_millis(1);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Entry points that take a name, a TTL and a label.
const ACQUIRES: &str = "lock try run read write permit multi campaign";
/// Those that set the TTL of a lock that is held.
const RENEWALS: &str = "extend renew-lease";

/// Calls an entry point, and returns the validity that it gives.
async fn call(
    client: &Client,
    entry: &str,
    name: &str,
    ttl: Duration,
    label: &str,
) -> Result<Duration> {
    macro_rules! with_terms {
        ($lock:expr) => {
            $lock.with_ttl(ttl).with_label(label)
        };
    }
    let (plain, lock) = (client.lock(name), with_terms!(client.lock(name)));
    Ok(match entry {
        "lock" => lock.acquire().await?.remaining(),
        "try" => lock.try_acquire().await.unless_busy()?.unwrap().remaining(),
        "run" => lock.run(async |guard| guard.remaining()).await?,
        "read" => with_terms!(client.rw_lock(name)).read().await?.remaining(),
        "write" => with_terms!(client.rw_lock(name)).write().await?.remaining(),
        "permit" => with_terms!(client.semaphore(name, 2))
            .acquire()
            .await?
            .remaining(),
        "multi" => with_terms!(client.lock_all([name, "other"]))
            .acquire()
            .await?
            .remaining(),
        "campaign" => with_terms!(client.election(name))
            .campaign("")
            .await?
            .guard()
            .remaining(),
        "downgrade" => lock.acquire().await?.downgrade().await?.remaining(),
        "extend" => plain.acquire().await?.extend(ttl).await? - client.clock().now(),
        "renew-lease" => {
            let lease = plain.acquire().await?.into_lease().await?;
            client
                .adopt(client.renew(&lease, ttl).await?)
                .await?
                .remaining()
        }
        "inspect" => client.inspect(name).await.map(|_| ttl)?,
        "force" => client.force_release(name, "x").await.map(|_| ttl)?,
        "ask" => client.ask_to_release(name, "x").await.map(|_| ttl)?,
        "builder" => Client::builder()
            .ttl(ttl)
            .label(label)
            .build(Memory::new())
            .map(|_| ttl)?,
        _ => unreachable!("{entry}"),
    })
}

#[track_caller]
fn assert_valid<T>(is_valid: bool, what: &str, outcome: Result<T>) {
    let expected = (!is_valid).then_some(ErrorKind::Invalid);
    assert_eq!(outcome.err().map(|it| it.kind()), expected, "{what}");
}

#[tokio::test(start_paused = true)]
async fn every_entry_point_accepts_a_limit_and_refuses_one_past_it() {
    let client = || Client::new(Memory::new()).unwrap();
    for (past, ok) in [(0, true), (1, false)] {
        // Limits count bytes, not characters.
        let text = |limit: usize| "é".repeat(limit / 2) + &"x".repeat(past as usize);
        for entry in format!("{ACQUIRES} {RENEWALS} builder").split(' ') {
            for ttl in [MILLI * (100 - past), DAY + MILLI * past] {
                assert_valid(ok, entry, call(&client(), entry, "x", ttl, "").await);
            }
        }
        for entry in format!("{ACQUIRES} inspect force ask").split(' ') {
            for name in [&"x"[past as usize..], &text(512)] {
                assert_valid(ok, entry, call(&client(), entry, name, SOON, "").await);
            }
        }
        for entry in format!("{ACQUIRES} builder").split(' ') {
            assert_valid(
                ok,
                entry,
                call(&client(), entry, "x", SOON, &text(200)).await,
            );
        }
        for (limit, weight) in [
            (1 - past, 1),
            (1_000_000 + past, 1),
            (2, 1 - past),
            (2, 2 + past),
        ] {
            let permits = || client().semaphore("x", limit);
            assert_valid(ok, "permits", permits().acquire_many(weight).await);
            assert_valid(
                ok,
                "permits",
                permits().try_acquire_many(weight).await.unless_busy(),
            );
        }
        for count in [1 - past, 256 + past] {
            let all = || client().lock_all((0..count).map(|it| it.to_string()));
            assert_valid(ok, "names", all().acquire().await);
            assert_valid(ok, "names", all().try_acquire().await.unless_busy());
        }
        let election = || client().election("x");
        assert_valid(ok, "value", election().campaign(text(4096)).await);
        assert_valid(
            ok,
            "value",
            election().try_campaign(text(4096)).await.unless_busy(),
        );
        let leader = election().campaign("").await.unwrap();
        assert_valid(ok, "value", leader.proclaim(text(4096)).await);
        let kept = client().lock("x").with_min_hold(DAY + MILLI * past);
        assert_valid(ok, "minimum hold", kept.acquire().await);
        let capped = client()
            .lock("x")
            .with_renew(Renew::AtMost(MILLI * (100 - past)));
        assert_valid(ok, "renewal cap", capped.acquire().await);
        let based = Client::builder().token_base((1 << 52) + u64::from(past));
        assert_valid(ok, "token base", based.build(Memory::new()));
    }
}

#[test]
fn the_blocking_api_has_the_same_limits() {
    let client = || leasehold::blocking::Client::new(Memory::new()).unwrap();
    for past in [0, 1] {
        let text = |limit: usize| "é".repeat(limit / 2) + &"x".repeat(past as usize);
        let (lock, election) = (|| client().lock("x"), || client().election("x"));
        let (short, long) = (MILLI * (100 - past), DAY + MILLI * past);
        let names = (0..256 + past).map(|it| it.to_string());
        let owner = client();
        let lease = owner.lock("x").acquire().unwrap().into_lease().unwrap();
        let errors = [
            client().lock(text(512)).acquire().err(),
            client().inspect(&text(512)).err(),
            client().force_release(&text(512), "x").err(),
            lock().with_ttl(short).try_acquire().err(),
            client().rw_lock("x").with_ttl(long).read().err(),
            lock().acquire().unwrap().extend(long).err(),
            owner.renew(&lease, long).err(),
            lock().with_label(text(200)).acquire().err(),
            lock().with_min_hold(long).acquire().err(),
            lock().with_renew(Renew::AtMost(short)).try_acquire().err(),
            client().semaphore("x", 1_000_000 + past).acquire().err(),
            client().semaphore("x", 2).acquire_many(2 + past).err(),
            client().lock_all(names).acquire().err(),
            election().campaign(text(4096)).err(),
            election().campaign("").unwrap().proclaim(text(4096)).err(),
        ];
        // A busy machine may miss the shortest TTL, which is another error.
        let refused = errors.map(|it| it.is_some_and(|it| it.kind() == ErrorKind::Invalid));
        assert_eq!(refused, [past == 1; 15]);
    }
}

#[test]
fn no_entry_point_exceeds_the_max_ttl_of_redlock() {
    Store::of(Kind::Redlock).run(|site, cases| {
        let client = site.witness.clone();
        cases.spawn(async move {
            for entry in format!("lock try run write multi {RENEWALS}").split(' ') {
                for (ttl, ok) in [(MILLI * 60_000, true), (MILLI * 60_001, false)] {
                    assert_valid(
                        ok,
                        entry,
                        call(&client, entry, &unique(entry), ttl, "").await,
                    );
                }
            }
        });
    });
}

#[test]
fn no_entry_point_gives_validity_within_the_sync_window_of_zookeeper() {
    Store::of(Kind::ZooKeeper).run(|site, cases| {
        let site = site.clone();
        cases.spawn(async move {
            // Of a session of 50 s. That is less than a hand-off gives.
            let client = connect(&format!("{}&sync_window=44s", site.url), SOON).await;
            let usable = Duration::from_secs(6);
            for entry in format!("{ACQUIRES} downgrade extend").split(' ') {
                let valid = call(&client, entry, &unique(entry), DAY, "").await.unwrap();
                assert!(valid <= usable, "{entry}: {valid:?}");
            }
            let name = unique("hand-off");
            let first = site.witness.lock(&name).acquire().await.unwrap();
            let release = async {
                site.until(&name, |it| !it.waiters.is_empty()).await;
                drop(first);
            };
            let (valid, ()) = tokio::join!(call(&client, "lock", &name, DAY, ""), release);
            assert!(valid.unwrap() <= usable, "after a hand-off");
        });
    });
}

/// Only the exact owner ends a lease.
pub(super) async fn owner_near_misses(site: Site) {
    let (client, name) = (connect(&site.url, SOON).await, unique("near-miss"));
    let guard = client.lock(&name).acquire().await.unwrap();
    let (owner, operator) = (guard.owner().as_str(), &site.witness);
    for miss in [
        "",
        &owner[..1],
        &owner[..owner.len() - 1],
        &format!("{owner}0"),
    ] {
        assert!(
            !retry(miss, || operator.ask_to_release(&name, miss)).await,
            "{miss:?}"
        );
        assert!(
            !retry(miss, || operator.force_release(&name, miss)).await,
            "{miss:?}"
        );
    }
    guard.release().await.unwrap();
}
