//! Concurrent calls whose outcomes differ: each gets its own answer, or a failure.

use std::{sync::Arc, time::Duration};

use leasehold::{
    backend::{
        Backend, CallContext, ClientHandle, ClientId, Events, Failure, Mode, Released, Renewed,
        Request, Sent, Ttl,
    },
    random::Random,
};
use leasehold_testkit::{
    proxy::{Fault, Proxy},
    scan_all,
    sim::dice::Dice,
};
use tokio::{
    sync::OnceCell,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    call::{Answer, Before, Before::*, Call, Call::*, Item, lease, supported, take},
    store::{SOON, Site, TTL, backend, retry, unique},
    workload::any_mode,
};

const CALL_TIMEOUT: Duration = Duration::from_millis(1500);

/// Faults in a batch of all calls, at each step of those that the matrix does not reach or judge,
/// and in the cleanup after an acquire.
pub(super) fn faults(site: &Site, cases: &mut JoinSet<()>) {
    let all = supported(site.witness.capabilities());
    let (shared, clients) = (site.clone(), site.clients(10));
    let fail = move |plan: Vec<_>, fault, step, cleanup_step| {
        let (site, clients) = (shared.clone(), Arc::clone(&clients));
        async move {
            let _permit = clients.acquire().await;
            let batch = Batch::new(site, &plan, &format!("{fault:?}-{step}")).await;
            batch.fail(fault, step, cleanup_step).await
        }
    };
    // A bucket batches nothing across names.
    for step in (0..4).filter(|_| !site.url.starts_with("s3:")) {
        let fault = [Fault::ReplyLost, Fault::Refused][step % 2];
        let batch = fail(all.clone(), fault, step * 2, None);
        cases.spawn(async { _ = batch.await });
    }
    // Reconnecting to MySQL takes dozens of steps that all fail alike.
    let most = if site.url.starts_with("mysql") { 4 } else { 24 };
    for one in all {
        let (fail, fault) = match one {
            (ReleaseEarly | Force | Inspect, Own) => (fail.clone(), Fault::ReplyLost),
            (Take, Free | Own) | (Queue, Busy) | (Annotate | Detach, Own) => {
                (fail.clone(), Fault::Refused)
            }
            _ => continue,
        };
        cases.spawn(async move {
            let (mut step, mut second) = (0, (one == (Take, Free)).then_some(0));
            loop {
                match fail(vec![one], fault, step, second).await {
                    [false, _] => break,
                    [true, true] if second < Some(most) => second = second.map(|it| it + 1),
                    [true, _] => (step, second) = (step + 1, second.and(Some(0))),
                }
            }
        });
    }
}

/// More calls than the store puts into one request, and more names than Redis lists on one page.
pub(super) async fn large(site: Site) {
    let can = site.witness.capabilities();
    let mut row = vec![(Renew, Own); 7];
    row.extend([(Renew, Gone), (Take, Free), (Release, Own), (Take, Busy)]);
    row.extend([(Renew, Taken), (Release, Taken)]);
    let rows = match can.name {
        "bucket" => 0,
        "kubernetes" | "mysql" | "postgres" => 6,
        "etcd" => 20,
        "redis" | "redlock" => 95,
        _ => 35,
    };
    let mut batch = Batch::new(site, &[row.repeat(rows), supported(can)].concat(), "large").await;
    batch.send(SOON).await;
    batch.check(can.fresh_owners).await;
}

/// The server rejects every second call. The others do not share that error.
pub(super) async fn partly_denied(site: Site) {
    let plan = supported(site.witness.capabilities()).into_iter();
    let plan = Vec::from_iter(plan.flat_map(|it| [it; 2]));
    let mut batch = Batch::new(site.clone(), &plan, "denied").await;
    let names = batch.items.iter().step_by(2);
    batch.denied = names.map(|it| it.lease.name.to_string()).collect();
    site.deny(&batch.denied, true).await;
    batch.send(SOON).await;
    site.deny(&batch.denied, false).await;
    assert!(batch.answers.iter().any(Result::is_err), "none was denied");
    batch.check(false).await;
}

/// Sends the calls and a list between `outage(0)` and `outage(1)`. Returns whether any failed.
pub(super) async fn during(site: &Site, plan: &[(Call, Before)], outage: impl Fn(usize)) -> bool {
    let mut batch = Batch::new(site.clone(), plan, "partial").await;
    batch.denied = Vec::from_iter(batch.items.iter().map(|it| it.lease.name.to_string()));
    let held = unique("listed");
    for name in [format!("{held}{{a}}"), format!("{held}{{b}}")] {
        take(&site.rival, &ClientId::new(1), &name, Mode::Exclusive).await;
    }
    outage(0);
    let (page, ()) = tokio::join!(scan_all(&site.rival, &held), batch.send(SOON));
    outage(1);
    assert!(page.iter().all(|it| it.len() == 2), "{page:?}");
    batch.check(site.witness.capabilities().fresh_owners).await;
    page.is_err() || batch.answers.iter().any(Result::is_err)
}

/// A list continues after a page of expired names, in the stores that keep such names.
pub(super) async fn sparse_list(site: &Site) {
    let (prefix, id) = (unique("sparse"), ClientId::new(1));
    for at in 0..260 {
        let it = lease(&id, &format!("{prefix}-{at}"), Mode::Exclusive);
        let request = Request::new(it.name, it.owner, it.mode, Ttl::MIN);
        let _ = site.rival.acquire(CallContext::NORMAL, &request).await;
    }
    let last = take(&site.rival, &id, &format!("{prefix}-z"), Mode::Exclusive).await;
    site.until_empty(&format!("{prefix}-259")).await;
    let listed = retry("list", || site.witness.list(&prefix)).await;
    assert!(listed.iter().any(|it| it.name == last.name.as_str()));
}

/// Concurrent calls on one name: only the holder's count, wherever they are in the batch.
pub(super) async fn one_name(site: &Site) {
    let (name, id, store) = (unique("one"), ClientId::new(1), &site.rival);
    for holder in 0..4 {
        let mut all = [(); 4].map(|()| lease(&id, &name, Mode::Exclusive));
        all[holder] = take(store, &id, &name, Mode::Exclusive).await;
        for (at, answer) in store
            .renew(CallContext::NORMAL, &all)
            .await
            .answers
            .into_iter()
            .enumerate()
        {
            let is_wrong = |it| matches!(it, Renewed::Renewed(_)) != (at == holder);
            assert!(!answer.is_ok_and(is_wrong), "{name}: renewal {at}");
        }
        let release = async |at: usize| {
            let send = || store.release(CallContext::NORMAL, &all[at].name, &all[at].owner, None);
            match send().await {
                Ok(it) => assert_eq!(it == Released::Released, at == holder, "{name}: {at}"),
                Err(_) => _ = retry(&name, send).await,
            }
        };
        tokio::join!(release(0), release(1), release(2), release(3));
    }
}

struct Batch {
    site: Site,
    proxies: Vec<Proxy>,
    store: Arc<dyn Backend>,
    _events: Events,
    prefix: String,
    items: Vec<Item>,
    denied: Vec<String>,
    sent: Instant,
    answers: Vec<Result<Answer, Failure>>,
}

impl Batch {
    async fn new(site: Site, plan: &[(Call, Before)], case: &str) -> Self {
        let (proxies, url) = site.proxies(TTL).await;
        let (store, id) = (backend(&url).await, ClientId::new(Random::system().bits()));
        let (_events, prefix, dice) = (
            store.attach(ClientHandle::new(id.clone())).events,
            unique(case),
            Dice::new(1),
        );
        // Subscriptions and prepared statements are not steps of a call.
        let warm_up = take(&store, &id, &unique("warm-up"), Mode::Exclusive).await;
        let _ = store
            .release(CallContext::NORMAL, &warm_up.name, &warm_up.owner, None)
            .await;
        let items = plan.iter().enumerate().map(|(at, &(call, before))| {
            let mode = match call {
                Take | Renew | Release if at > 0 => any_mode(&site.witness, &dice),
                _ => Mode::Exclusive,
            };
            let is_longer = (call == Renew || before == Free) && dice.chance(250);
            let (name, store, id) = (format!("{prefix}-{at}"), Arc::clone(&store), id.clone());
            async move {
                let mut lease = match before {
                    Free | Busy => lease(&id, &name, mode),
                    Own | Gone | Taken => take(&store, &id, &name, mode).await,
                };
                lease.ttl = Ttl::clamped(if is_longer { TTL * 6 / 5 } else { TTL });
                Item {
                    call,
                    before,
                    lease,
                    rival: None,
                }
            }
        });
        let items = concurrently(items.collect()).await;
        if case == "large" && url.starts_with("etcd") {
            // Only leases that have aged need a keepalive.
            let name = take(&store, &id, &unique("age"), Mode::Read).await.name;
            const OLD: Option<Duration> = TTL.checked_sub(Duration::from_secs(2));
            site.until(name.as_str(), |it| it.holders[0].remaining < OLD)
                .await;
        }
        // The store must not hear of its losses before the calls.
        proxies.iter().for_each(Proxy::black_hole);
        let items = Vec::from_iter(items.into_iter().map(|it| it.lose(Arc::clone(&site.rival))));
        let items = concurrently(items).await;
        Self {
            site,
            proxies,
            store,
            _events,
            prefix,
            items,
            denied: Vec::new(),
            sent: Instant::now(),
            answers: Vec::new(),
        }
    }

    async fn send(&mut self, limit: Duration) {
        let renewals = self.items.iter().filter(|it| it.call == Renew);
        let renewals: Arc<[_]> = renewals.map(|it| it.lease.clone()).collect();
        let renewed = Arc::new(OnceCell::new());
        self.sent = Instant::now();
        let calls = Vec::from_iter(self.items.iter().cloned().map(|item| {
            let (store, renewals, renewed) = (
                Arc::clone(&self.store),
                Arc::clone(&renewals),
                Arc::clone(&renewed),
            );
            tokio::spawn(timeout(limit, async move {
                let Some(at) = renewals.iter().position(|it| it.name == item.lease.name) else {
                    return item.send(store).await;
                };
                let answers = renewed
                    .get_or_init(async || store.renew(CallContext::NORMAL, &renewals).await.answers)
                    .await;
                answers[at].clone().map(|it| item.renewed(it))
            }))
        }));
        // Ends the black hole, but not an injected fault.
        self.proxies.iter().for_each(|it| it.delay(Duration::ZERO));
        for call in calls {
            let timed_out = |_| Err(Failure::no_answer("timed out"));
            self.answers
                .push(call.await.unwrap().unwrap_or_else(timed_out));
        }
    }

    /// With `in_doubt`, a release may be unable to tell whether it was the one that ended a lease.
    async fn check(&self, in_doubt: bool) {
        let listed = retry("list", || self.site.witness.list(&self.prefix)).await;
        for (item, answer) in self.items.iter().zip(&self.answers) {
            let name = item.lease.name.to_string();
            let after = listed.iter().find(|it| it.name == name);
            let after = after.cloned().unwrap_or_default();
            let is_right = |it| item.is_right(it, &after, self.sent.elapsed());
            let is_right = match answer {
                Ok(Answer::Ended) if in_doubt && item.before != Own => is_right(Answer::NotHeld),
                Ok(answer) => is_right(*answer),
                // Renewals may fail together.
                Err(_) if item.call == Renew && !self.denied.is_empty() => true,
                Err(failure) => failure.is_transient() || self.denied.contains(&name),
            };
            let is_unsent = !in_doubt && answer.as_ref().is_err_and(|it| it.sent() == Sent::No);
            let is_intact = match &item.rival {
                Some(rival) => after
                    .holders
                    .iter()
                    .map(|it| &it.value)
                    .eq([rival.as_str()]),
                None if item.before == Gone || item.before == Free && is_unsent => after.is_free(),
                None => {
                    item.before == Free || matches!(item.call, Release | Force) || !after.is_free()
                }
            };
            assert!(is_right && is_intact, "{item:?}: {answer:?}, but {after:?}");
        }
    }

    /// Returns whether the calls, and the cleanup, had that many steps.
    async fn fail(mut self, fault: Fault, step: usize, cleanup_step: Option<usize>) -> [bool; 2] {
        self.proxies.iter().for_each(|it| it.inject(fault, step));
        self.send(CALL_TIMEOUT).await;
        let mut hits = [self.recover(), false];
        self.check(true).await;
        let items = self.items.iter().zip(&self.answers);
        let acquires = items.filter(|it| matches!(it.0.before, Free | Busy));
        let mut left = Vec::new();
        for (item, answer) in Vec::from_iter(acquires) {
            let owner = &item.lease.owner;
            for name in item.names() {
                let release = || self.store.release(CallContext::NORMAL, &name, owner, None);
                // Like a client, this withdraws nothing that was refused or not sent.
                let mut is_clean = matches!(
                    answer.as_ref().map_err(Failure::sent),
                    Ok(Answer::NotHeld) | Err(Sent::No)
                );
                if let Some(mut step) = cleanup_step.filter(|_| answer.is_err() && !is_clean) {
                    // HTTP/2 control frames shift the count: skip the handshake, repeat each step.
                    if self.site.url.starts_with("etcd") {
                        retry("ping", || self.store.ping(CallContext::NORMAL)).await;
                        step /= 3;
                    }
                    self.proxies
                        .iter()
                        .for_each(|it| it.inject(Fault::Refused, step));
                    is_clean = matches!(timeout(CALL_TIMEOUT, release()).await, Ok(Ok(_)));
                    hits[1] = self.recover();
                }
                if !is_clean {
                    retry(name.as_str(), release).await;
                }
                left.push((name, owner.as_str()));
            }
        }
        for proxy in &self.proxies {
            proxy.deliver_late().await;
        }
        for (name, owner) in left {
            self.site
                .until(name.as_str(), |it| {
                    it.waiters.is_empty() && it.holders.iter().all(|it| it.value != owner)
                })
                .await;
        }
        hits
    }

    fn recover(&self) -> bool {
        let was_hit = self.proxies.iter().any(Proxy::was_hit);
        self.proxies.iter().for_each(Proxy::recover);
        was_hit
    }
}

async fn concurrently(mut work: Vec<impl Future<Output = Item> + Send + 'static>) -> Vec<Item> {
    let mut items = Vec::new();
    while !work.is_empty() {
        for task in Vec::from_iter(work.drain(..work.len().min(40)).map(tokio::spawn)) {
            items.push(task.await.unwrap());
        }
    }
    items
}
