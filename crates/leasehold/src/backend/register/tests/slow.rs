//! Slow replies and silent connections.

use std::future::pending;

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{sleep, timeout},
};

use super::*;
use crate::{Client, backend::CallContext, terms::UnlessBusy};

mod overload;
mod unfinished_join;

const SECOND: Duration = Duration::from_secs(1);

/// One process's connections to the cells.
#[derive(Clone, Debug, Default)]
struct Remote(Cells, Arc<Mutex<Network>>, Option<Arc<[Semaphore; 2]>>);

/// The connections of a pool for first requests, and for repeats.
const POOL: [usize; 2] = [8, 4];

#[derive(Clone, Copy, Debug, Default)]
struct Network {
    latency: Duration,
    /// How long a write takes to commit, also if its caller has gone.
    commit: Duration,
    /// What happens to all requests but repeats.
    loss: Option<Loss>,
    /// Requests for keys that begin so get no reply, and repeats neither.
    silent_key: Option<&'static str>,
    /// What the replies for keys that begin with `tardy` take.
    tardiness: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    Requests,
    Writes,
    WriteReplies,
    /// The connection breaks after a write has been executed.
    WriteConnection,
}

impl Remote {
    fn lose(&self, loss: Option<Loss>) {
        self.1.lock().unwrap().loss = loss;
    }

    fn delay(&self, latency: Duration) {
        self.1.lock().unwrap().latency = latency;
    }

    fn store(&self, seed: u64) -> RegisterStore<Self> {
        let settings = Settings::new().with_clock(Clock::virtual_time());
        let settings = settings.with_random(Random::seeded(seed));
        RegisterStore::new(self.clone(), settings.with_machine(&seed.to_string()))
    }

    fn client(&self, seed: u64) -> Client {
        let builder = Client::builder().random(Random::seeded(seed));
        builder
            .call_timeout(30 * SECOND)
            .build(self.store(seed))
            .unwrap()
    }

    async fn connection(&self, cx: &CallContext, key: &str) -> Option<SemaphorePermit<'_>> {
        let connection = match &self.2 {
            Some(pool) => pool[usize::from(cx.is_repeat())].acquire().await.ok(),
            None => None,
        };
        if (self.1.lock().unwrap().silent_key).is_some_and(|it| key.starts_with(it)) {
            pending::<()>().await;
        }
        connection
    }

    async fn lagging<T: Send>(&self, key: &str, request: impl Future<Output = T> + Send) -> T {
        let tardiness = self.1.lock().unwrap().tardiness;
        let reply = request.await;
        if key.starts_with("tardy") {
            sleep(tardiness).await;
        }
        reply
    }

    async fn send<T: Send>(
        &self,
        cx: &CallContext,
        writes: bool,
        request: impl Future<Output = Result<T, Failure>> + Send,
    ) -> Result<T, Failure> {
        let Network { latency, loss, .. } = *self.1.lock().unwrap();
        let loss = loss.filter(|it| !cx.is_repeat() && (writes || *it == Loss::Requests));
        let exchange = async {
            sleep(latency / 2).await;
            if let Some(Loss::Requests | Loss::Writes) = loss {
                return pending().await;
            }
            let reply = request.await;
            if loss == Some(Loss::WriteConnection) {
                return Err(Failure::no_answer("connection reset"));
            }
            sleep(if loss.is_some() {
                Duration::MAX
            } else {
                latency / 2
            })
            .await;
            reply
        };
        let reply = timeout(cx.timeout(5 * SECOND), exchange).await;
        reply.unwrap_or_else(|_| Err(Failure::no_answer("timed out")))
    }
}

impl Register for Remote {
    type Version = u64;

    fn properties(&self) -> Properties {
        Properties {
            max_in_flight: self.2.as_ref().map_or(1000, |_| POOL[0]),
            notifies: true,
            ..Properties::new("remote")
        }
    }

    async fn read(&self, cx: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        let _connection = self.connection(cx, key).await;
        self.send(cx, false, self.lagging(key, self.0.read(cx, key)))
            .await
    }

    async fn write(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, u64>],
    ) -> Result<Written<u64>, Failure> {
        let _connection = self.connection(cx, changes[0].key).await;
        let (cells, commit, change) = (self.0.clone(), self.1.lock().unwrap().commit, &changes[0]);
        if commit.is_zero() {
            return self
                .send(cx, true, self.lagging(change.key, cells.write(cx, changes)))
                .await;
        }
        let write = (
            change.key.into(),
            change.seen.copied(),
            Some(change.text.into()),
        );
        let committed = async move {
            sleep(commit).await;
            Ok(cells.0.lock().unwrap().make(write))
        };
        self.send(cx, true, async { tokio::spawn(committed).await.unwrap() })
            .await
    }

    async fn scan(
        &self,
        _: &CallContext,
        _: &str,
        _: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        Ok((Vec::new(), None))
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_outlasts_the_request_timeout() {
    let remote = Remote::default();
    let guard = remote.client(1).lock("x").acquire().await.unwrap();
    remote.delay(7 * SECOND);
    sleep(300 * SECOND).await;
    guard.check().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_costs_each_call_a_second_and_blocks_no_later_one() {
    // If the silent release was executed, only its own reply can tell that from a loss.
    for (loss, seconds) in [(Loss::Requests, 2), (Loss::WriteReplies, 6)] {
        let remote = Remote::default();
        let client = remote.client(1);
        let begun = client.clock().now();
        let guard = client.lock("x").acquire().await.unwrap();
        remote.lose(Some(loss));
        guard.extend(60 * SECOND).await.unwrap();
        guard.release().await.unwrap();
        remote.lose(None);
        assert!(
            client
                .lock("x")
                .try_acquire()
                .await
                .unless_busy()
                .unwrap()
                .is_some()
        );
        assert_eq!(
            (client.clock().now() - begun).as_secs(),
            seconds,
            "{loss:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_overdue_read_is_repeated() {
    let remote = Remote::default();
    remote.lose(Some(Loss::Requests));
    let status = timeout(
        2 * SECOND,
        remote.store(1).inspect(CallContext::NORMAL, &name()),
    )
    .await;
    assert!(status.unwrap().unwrap().is_free());
}

#[tokio::test(start_paused = true)]
async fn a_repeated_release_passes_only_the_acquires_of_other_owners() {
    for (number, passes) in [(1, false), (2, true)] {
        let remote = Remote::default();
        let (store, request, name, owner) = (remote.store(1), request(1), name(), owner(number));
        remote.lose(Some(Loss::Writes));
        timeout(SECOND, store.acquire(CallContext::NORMAL, &request))
            .await
            .unwrap_err();
        let release = || {
            timeout(
                SECOND,
                store.release(CallContext::NORMAL, &name, &owner, None),
            )
        };
        release().await.unwrap_err();
        assert_eq!(release().await.is_ok(), passes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_local_waiter_follows_a_release_whose_reply_is_lost() {
    for loss in [Loss::WriteReplies, Loss::WriteConnection] {
        let remote = Remote::default();
        let lock = remote.client(1).lock("x");
        let guard = lock.acquire().await.unwrap();
        let waiter = tokio::spawn(async move { lock.acquire().await.unwrap() });
        sleep(SECOND / 10).await;
        remote.lose(Some(loss));
        let recover = async {
            sleep(SECOND / 2).await;
            remote.lose(None);
        };
        tokio::join!(guard.release(), recover).0.unwrap();
        let acquired = timeout(SECOND / 2, waiter).await;
        assert!(matches!(acquired, Ok(Ok(_))), "{loss:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_ttl_does_not_delay_the_renewal_after_a_silent_outage() {
    let remote = Remote::default();
    let lock = remote.client(1).lock("x").with_ttl(3600 * SECOND);
    let guard = lock.acquire().await.unwrap();
    let first = guard.deadline();
    remote.delay(9000 * SECOND);
    sleep(1600 * SECOND).await;
    assert_eq!(guard.deadline(), first);
    remote.delay(Duration::ZERO);
    sleep(SECOND * 5 / 2).await;
    assert!(guard.deadline() > first);
}

#[tokio::test(start_paused = true)]
async fn repeats_do_not_defeat_each_other_on_a_slow_store() {
    let cases = [600, 1400, 1900, 2700, 3900, 4900].map(|it| [(it, 0), (10, it)]);
    for (millis, commit) in cases.concat() {
        let remote = Remote::default();
        let lock = remote.client(1).lock("x").with_ttl(120 * SECOND);
        let guard = lock.acquire().await.unwrap();
        remote.delay(Duration::from_millis(millis));
        remote.1.lock().unwrap().commit = Duration::from_millis(commit);
        remote.lose(Some(Loss::Requests));
        sleep(600 * SECOND).await;
        assert!(guard.is_held(), "{millis} ms, commit {commit} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_waiters_do_not_starve_the_holder_on_a_slow_store() {
    for seed in 0..10 {
        let remote = Remote::default();
        let lock = |it: u64| remote.client(seed * 4 + it).lock("x").with_ttl(60 * SECOND);
        let guard = lock(0).acquire().await.unwrap();
        let mut waiters = tokio::task::JoinSet::new();
        for lock in [1, 2, 3].map(|it| lock(it).with_wait(Duration::MAX)) {
            waiters.spawn(async move { lock.acquire().await?.release().await });
        }
        sleep(SECOND).await;
        remote.delay(3 * SECOND);
        sleep(600 * SECOND).await;
        guard.release().await.unwrap();
        let followed = timeout(180 * SECOND, waiters.join_all()).await.unwrap();
        assert!(followed.iter().all(Result::is_ok), "{followed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_name_costs_no_other_its_lock() {
    let remote = Remote::default();
    let (client, mut guards) = (remote.client(1), Vec::new());
    for name in 0..12 {
        guards.push(client.lock(name.to_string()).acquire().await.unwrap());
    }
    remote.1.lock().unwrap().silent_key = Some("5");
    sleep(90 * SECOND).await;
    guards.retain(|it| !it.is_held());
    let lost = Vec::from_iter(guards.iter().map(|it| it.name().as_str()));
    assert_eq!(lost, ["5"]);
}

/// Locks of different ages, so that each renewal shares its batch with others.
async fn staggered(remote: &Remote) -> Vec<crate::Guard> {
    // A token base puts a wrapper around the store.
    let builder = Client::builder().random(Random::seeded(1)).token_base(7);
    let (client, mut guards) = (builder.build(remote.store(1)).unwrap(), Vec::new());
    let names = (0..20).map(|it| it.to_string());
    for name in names.chain(["tardy".into(), "silent".into()]) {
        guards.push(client.lock(name).acquire().await.unwrap());
        sleep(SECOND / 2).await;
    }
    guards
}

#[tokio::test(start_paused = true)]
async fn a_late_name_keeps_its_lock_beside_fast_and_silent_ones() {
    for millis in [700, 1500, 4000, 9000] {
        let remote = Remote::default();
        let mut guards = staggered(&remote).await;
        remote.1.lock().unwrap().tardiness = Duration::from_millis(millis);
        remote.1.lock().unwrap().silent_key = Some("silent");
        sleep(90 * SECOND).await;
        guards.retain(|it| !it.is_held());
        let lost = Vec::from_iter(guards.iter().map(|it| it.name().as_str()));
        assert_eq!(lost, ["silent"], "{millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_reply_renews_without_waiting_for_a_repeat() {
    let remote = Remote::default();
    let guards = staggered(&remote).await;
    let (tardy, first) = (&guards[20], guards[20].deadline());
    remote.1.lock().unwrap().tardiness = 4 * SECOND;
    while tardy.deadline() == first && tardy.is_held() {
        sleep(SECOND / 10).await;
    }
    // The leases of one request get the same deadline, and a repeat would give a later one.
    let mut fast = guards[..20].iter();
    assert!(fast.any(|it| it.deadline() == tardy.deadline()));
}

#[tokio::test(start_paused = true)]
async fn a_late_name_counts_from_its_own_request_and_a_silent_one_recovers() {
    let remote = Remote::default();
    let guards = staggered(&remote).await;
    let (tardy, silent) = (&guards[20], &guards[21]);
    remote.1.lock().unwrap().tardiness = 4 * SECOND;
    remote.1.lock().unwrap().silent_key = Some("silent");
    for tick in 0..600 {
        sleep(SECOND / 10).await;
        assert!(tick < 50 || tardy.remaining() <= 26 * SECOND, "{tick}");
        assert!(guards[..20].iter().all(|it| it.remaining() > 17 * SECOND));
        if tick == 240 {
            remote.1.lock().unwrap().silent_key = None;
        }
    }
    assert!(tardy.is_held() && silent.is_held());
}

#[tokio::test(start_paused = true)]
async fn many_late_or_silent_names_leave_connections_to_the_others() {
    for afflicted in ["tardy", "silent"] {
        let pool = Some(Arc::new(POOL.map(Semaphore::new)));
        let remote = Remote(Cells::default(), Arc::default(), pool);
        let (client, mut guards) = (remote.client(1), Vec::new());
        for number in 0..100 {
            let kind = if number % 12 == 0 { afflicted } else { "fast" };
            guards.push(
                client
                    .lock(format!("{kind} {number}"))
                    .acquire()
                    .await
                    .unwrap(),
            );
            sleep(SECOND / 10).await;
        }
        remote.1.lock().unwrap().tardiness = SECOND * 3 / 2;
        remote.1.lock().unwrap().silent_key = Some("silent");
        sleep(90 * SECOND).await;
        for guard in guards {
            let name = guard.name().as_str();
            assert_eq!(guard.is_held(), !name.starts_with("silent"), "{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_checks_its_connection_only_after_a_pause_and_if_there_is_time() {
    for (pause, ttl, round_trips) in [(0, 60, 1), (2, 60, 2), (2, 9, 1)] {
        let remote = Remote::default();
        remote.delay(SECOND);
        let client = remote.client(1);
        let lock = client.lock("x").with_renew(crate::Renew::Never);
        let guard = lock.with_ttl(ttl * SECOND).acquire().await.unwrap();
        sleep(pause * SECOND).await;
        let begun = client.clock().now();
        guard.into_lease().await.unwrap();
        assert_eq!((client.clock().now() - begun).as_secs(), round_trips);
    }
}

#[tokio::test(start_paused = true)]
async fn late_replies_occupy_at_most_half_of_a_pool() {
    let pool = Some(Arc::new(POOL.map(Semaphore::new)));
    let remote = Remote(Cells::default(), Arc::default(), pool);
    remote.1.lock().unwrap().silent_key = Some("silent");
    let names = (0..7)
        .map(|it| format!("silent {it}"))
        .chain(["fast".into()]);
    let renewal = |name: String| {
        let (name, token) = (Name::new(&name).unwrap(), crate::FencingToken::MAX);
        crate::backend::Renewal::new(name, owner(1), Mode::Exclusive, token, Ttl::DEFAULT)
    };
    let store = remote.store(1);
    let _replies = store
        .renew(CallContext::NORMAL, &Vec::from_iter(names.map(renewal)))
        .await;
    sleep(2 * SECOND).await;
    assert_eq!(remote.2.unwrap()[0].available_permits(), POOL[0] / 2);
}

#[tokio::test(start_paused = true)]
async fn slow_writes_do_not_keep_a_read_from_being_repeated_in_time() {
    let remote = Remote::default();
    let (store, client) = (remote.store(1), Client::new(remote.store(2)).unwrap());
    remote.delay(SECOND / 100);
    remote.1.lock().unwrap().commit = 3 * SECOND;
    let _guard = client.lock("y").acquire().await.unwrap();
    let (one, mut other) = (request(1), request(2));
    other.name = Name::new("z").unwrap();
    let (one, other) = tokio::join!(
        store.acquire(CallContext::NORMAL, &one),
        store.acquire(CallContext::NORMAL, &other)
    );
    assert!(one.is_ok() && other.is_ok());
    remote.lose(Some(Loss::Requests));
    // The driver repeats the first read, and the store that with which an acquire begins.
    client.inspect("y").await.unwrap();
    store.inspect(CallContext::NORMAL, &name()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_late_request_that_a_repeat_has_passed_blocks_no_hand_over() {
    let remote = Remote::default();
    let (store, mut guards) = (remote.store(1), Vec::new());
    let client = Client::builder()
        .random(Random::seeded(1))
        .build(store)
        .unwrap();
    for name in ["fast", "silent always", "silent once"] {
        guards.push(client.lock(name).acquire().await.unwrap());
    }
    remote.1.lock().unwrap().silent_key = Some("silent");
    let (first, last) = (guards[0].deadline(), guards.remove(2));
    while guards[0].deadline() == first {
        sleep(SECOND / 10).await;
    }
    remote.1.lock().unwrap().silent_key = Some("silent always");
    assert!(last.remaining() < 21 * SECOND, "it shares the batch");
    last.into_lease().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sweep_sends_no_request_for_a_name_that_is_being_acquired() {
    let remote = Remote::default();
    remote.delay(SECOND / 10);
    let (store, request) = (remote.store(1), request(1));
    let sweep = async {
        sleep(SECOND / 20).await;
        store.sweep().await
    };
    let (granted, swept) = tokio::join!(store.acquire(CallContext::NORMAL, &request), sweep);
    assert!(matches!(granted, Ok(Attempt::Granted(_))) && swept.is_ok());
    assert_eq!(remote.0.0.lock().unwrap().reads, 1);
}
