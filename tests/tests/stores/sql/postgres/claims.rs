//! Acquiring a free name in one round trip.

use leasehold::backend::CallContext;
use leasehold_testkit::proxy::{Fault, Proxy};

use super::*;

const ROWS: &str = "SELECT count(*) FROM leasehold.locks WHERE name = 'x' AND entry <> ''";

/// A proxy in front of the database, and the URL through it.
pub(super) async fn proxy(db: &Database) -> (Proxy, String) {
    let address = db.url.split(['@', '/']).nth(3).unwrap();
    let proxy = Proxy::start(address.parse().unwrap()).await;
    let url = db.url.replace(address, &proxy.address().to_string());
    (proxy, url)
}

/// Withdraws what [`attempt`] has asked for.
async fn withdraw(store: &Postgres) {
    let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
    let name = Name::new("x").unwrap();
    retry("withdraw", || {
        store.release(CallContext::NORMAL, &name, &owner, None)
    })
    .await;
}

#[tokio::test]
async fn a_free_name_takes_one_round_trip() {
    let db = Database::new("one_trip").await;
    let (proxy, url) = proxy(&db).await;
    let config = Config::from_url(&url).unwrap();
    let store = retry("connect", || Postgres::connect(config.clone())).await;
    let mut names = 0..;
    // On a busy machine a request can miss its deadline, and then needs a second one.
    until("one request is enough", async || {
        proxy.inject(Fault::ReplyLost, 1);
        let outcome = attempt(&store, &names.next().unwrap().to_string()).await;
        outcome.is_ok() && !proxy.was_hit()
    })
    .await;
}

/// Under contention, each holder was handed the lock and hands it on.
#[tokio::test]
async fn a_contended_release_takes_two_round_trips() {
    let db = Database::new("contended").await;
    let (proxy, url) = proxy(&db).await;
    let [near, far] = [&db.url, &url].map(|it| Config::from_url(it).unwrap());
    let others = retry("connect", || Postgres::connect(near.clone())).await;
    let store = retry("connect", || Postgres::connect(far.clone())).await;
    for allowed in [2, 1] {
        let name = Name::new(format!("x{allowed}")).unwrap();
        let owner = |id: u64| Owner::new(1, &ClientId::new(id), "host", 1, &Label::default());
        for (id, store) in [(1, &others), (2, &store), (3, &others)] {
            let mut request = Request::new(name.clone(), owner(id), Mode::Exclusive, Ttl::DEFAULT);
            request.wait = Some(leasehold_core::Wait::new(0, None, Duration::from_secs(600)));
            store.acquire(CallContext::NORMAL, &request).await.unwrap();
        }
        others
            .release(CallContext::NORMAL, &name, &owner(1), None)
            .await
            .unwrap();
        proxy.inject(Fault::ReplyLost, allowed);
        let released = store
            .release(CallContext::NORMAL, &name, &owner(2), None)
            .await;
        assert_eq!(proxy.was_hit(), allowed < 2, "{allowed}: {released:?}");
        proxy.recover();
    }
}

#[tokio::test]
async fn a_request_that_arrives_after_its_withdrawal_takes_no_lock() {
    let mut db = Database::new("late").await;
    let (proxy, url) = proxy(&db).await;
    let store = db.impatient_store(&url).await;
    proxy.inject(Fault::RequestLate, 0);
    assert_eq!(attempt(&store, "x").await, UNKNOWN);
    withdraw(&store).await;
    proxy.deliver_late().await;
    let arrived = "SELECT count(*) FROM leasehold.locks WHERE name = 'x'";
    until("it has arrived", async || db.number(arrived).await == 1).await;
    assert_eq!(db.number(ROWS).await, 0);
}

#[tokio::test]
async fn a_withdrawal_waits_for_a_grant_that_is_being_committed() {
    let mut db = Database::new("slow").await;
    let store = db.impatient_store(&db.url).await;
    db.before("UPDATE", "PERFORM pg_sleep(1)").await;
    assert_eq!(attempt(&store, "x").await, UNKNOWN);
    withdraw(&store).await;
    until("it has ended", async || db.busy_backends().await == 0).await;
    assert_eq!(db.number(ROWS).await, 0);
}

/// The call timeout leaves time for a swap and a read, but not for the repeat's read between them.
/// With one thread, the session would always send that before the original can follow up.
#[tokio::test]
#[ignore = "slow"]
async fn a_repeat_on_a_slow_connection_costs_its_original_no_round_trip() {
    let mut db = Database::new("slow_repeat").await;
    let (proxy, url) = proxy(&db).await;
    let holder = retry(&url, || Client::builder().caller_runtime().connect(&url)).await;
    let guard = holder.lock("job").acquire().await.unwrap();
    db.run("DELETE FROM leasehold.locks WHERE name = 'job'")
        .await;
    proxy.delay(Duration::from_millis(850));
    assert_eq!(guard.release().await.unwrap_err().kind(), ErrorKind::Lost);
}
