//! Every operation under every fault: alone at each of its steps, and in batches.

use std::{sync::Arc, time::Duration};

use leasehold::Client;
use leasehold_testkit::proxy::{Fault, Proxy};
use tokio::{task::JoinSet, time::timeout};

use super::{
    operation::{Case, Operation, Operation::*, supported},
    store::{SOON, Site, TTL, backend, connect, unique},
};

/// Bounds the connections and file descriptors in use.
const CLIENTS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Part of every owner, and so of every request that writes one.
const LABEL: &str = "unanswered";

/// Fails the first request of each operation, then the second, and so on, until none is hit.
/// To the client a late request is a lost one.
pub(super) fn each_step(site: &Site, cases: &mut JoinSet<()>) {
    super::batch::faults(site, cases);
    let clients = site.clients(CLIENTS);
    for operation in supported(site) {
        let (site, clients) = (site.clone(), Arc::clone(&clients));
        let fail = move |fault, step| {
            let (site, clients) = (site.clone(), Arc::clone(&clients));
            async move {
                let _permit = clients.acquire().await;
                fail_step(&site, operation, fault, step).await
            }
        };
        cases.spawn(async move {
            let (mut step, mut others) = (0, JoinSet::new());
            // On a busy machine an operation can time out before it has sent anything.
            while fail(Fault::ReplyLost, step).await || step == 0 && fail(Fault::ReplyLost, 0).await
            {
                others.spawn(fail(Fault::RequestLate, step));
                others.spawn(fail(Fault::Refused, step));
                step += 1;
                assert!(step < 100, "{operation:?} does not end");
            }
            assert!(step > 0, "{operation:?} sent nothing");
            others.join_all().await;
        });
    }
}

/// Returns whether the operation had that many steps.
async fn fail_step(site: &Site, operation: Operation, fault: Fault, step: usize) -> bool {
    let (proxies, url) = site.proxies(TTL).await;
    let client = connect(&url, CALL_TIMEOUT).await;
    // Subscriptions and prepared statements are not steps of the operation.
    let warm_up = client.lock(unique("warm-up")).acquire().await;
    let _ = warm_up.unwrap().release().await;
    let mut case = Case::new(site, &client, operation, &format!("{fault:?}-{step}")).await;
    proxies.iter().for_each(|it| it.inject(fault, step));
    case.run().await;
    let was_hit = proxies.iter().any(Proxy::was_hit);
    proxies.iter().for_each(Proxy::recover);
    case.release_all();
    // A late request does most harm after the client has cleaned up. But the cleanup may have to
    // wait for it, if it is part of a transaction.
    let mut cleanup = tokio::spawn(async move { client.shutdown(SOON).await });
    let early = timeout(CALL_TIMEOUT, &mut cleanup).await;
    for proxy in &proxies {
        proxy.deliver_late().await;
    }
    let shutdown = match early {
        Ok(shutdown) => shutdown,
        Err(_) => cleanup.await,
    };
    shutdown.unwrap().expect(&case.name);
    case.assert_clean().await;
    was_hit
}

/// Runs all operations at once during an outage that outlasts every timeout: none may succeed.
pub(super) async fn all_at_once(site: Site, name: &str, begin: fn(&Proxy), end: fn(&Proxy)) {
    let (proxies, url) = site.proxies(TTL).await;
    let client = patient_client(&url).await;
    let cases = prepare(&site, &client, name).await;
    proxies.iter().for_each(begin);
    // One Redlock node can still tell that a lock is held.
    let cases = run(cases, &[Wait, CancelRelease, AcquireHeld]).await;
    proxies.iter().for_each(end);
    for case in cases {
        case.assert_clean().await;
    }
}

/// The reads of an operation are answered, and its write times out.
pub(super) async fn unanswered_write(site: Site, operation: Operation) {
    let (proxies, url) = site.proxies(TTL).await;
    let client = patient_client(&url).await;
    let mut case = Case::new(&site, &client, operation, "Unanswered").await;
    proxies.iter().for_each(|it| it.swallow_replies_to(LABEL));
    case.run().await;
    proxies.iter().for_each(Proxy::recover);
    case.release_all();
    case.assert_clean().await;
}

/// The store's own timeout, 5 s, comes first, so that the client sees what the store makes of it.
async fn patient_client(url: &str) -> Client {
    let builder = Client::builder().call_timeout(Duration::from_secs(6));
    let builder = builder.ttl(TTL).wait(SOON).label(LABEL);
    builder.build(backend(url).await).unwrap()
}

pub(super) fn locked_file(site: &Site, cases: &mut JoinSet<()>) {
    let site = site.clone();
    cases.spawn(async move {
        let client = connect(&site.url, CALL_TIMEOUT).await;
        let cases = prepare(&site, &client, "locked").await;
        let other = rusqlite::Connection::open(&site.url["file:".len()..]).unwrap();
        other.execute_batch("BEGIN IMMEDIATE").unwrap();
        let cases = run(cases, &[Wait, CancelRelease, Inspect, List]).await;
        drop(other);
        for case in cases {
            case.assert_clean().await;
        }
    });
}

async fn prepare(site: &Site, client: &Client, fault: &str) -> Vec<Case> {
    let batch = [Acquire, Release, CancelRelease].repeat(4);
    let mut cases = Vec::new();
    for operation in supported(site).into_iter().chain(batch) {
        cases.push(Case::new(site, client, operation, fault).await);
    }
    cases
}

async fn run(cases: Vec<Case>, may_succeed: &'static [Operation]) -> Vec<Case> {
    let run = |mut case: Case| async move {
        let is_right = !case.run().await || may_succeed.contains(&case.operation);
        assert!(is_right, "{}: succeeded during an outage", case.name);
        case.release_all();
        case
    };
    JoinSet::from_iter(cases.into_iter().map(run))
        .join_all()
        .await
}
