//! A saturated name on a store that makes edits: its speed, and who else gets through.

#![allow(clippy::disallowed_methods)] // a stopwatch in virtual time

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    sql::{Profile, Sql},
    *,
};
use crate::Client;

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_millis(20);
const POLLING: Option<Duration> = Some(Duration::from_millis(100));

fn server(poll: Option<Duration>) -> Sql {
    Sql::new(Profile {
        round_trip: ROUND_TRIP,
        jitter: 1,
        poll,
        edits: true,
        ..Profile::default()
    })
}

/// Tasks that take one name again and again, until they are dropped.
struct Crowd {
    /// When each grant came, and its token.
    grants: Arc<Mutex<Vec<(Instant, u64)>>>,
    _tasks: JoinSet<()>,
}

impl Crowd {
    async fn new(
        clients: impl IntoIterator<Item = Client>,
        hold: Duration,
        wait: Duration,
    ) -> Self {
        let (grants, mut tasks) = (Arc::<Mutex<Vec<_>>>::default(), JoinSet::new());
        for client in clients {
            let (lock, grants) = (client.lock("x").with_wait(wait), Arc::clone(&grants));
            tasks.spawn(async move {
                loop {
                    if let Ok(guard) = lock.acquire().await {
                        let grant = (Instant::now(), guard.fencing_token().get());
                        grants.lock().unwrap().push(grant);
                        sleep(hold).await;
                        let _ = guard.release().await;
                    }
                }
            });
            sleep(ROUND_TRIP / 4).await;
        }
        Self {
            grants,
            _tasks: tasks,
        }
    }

    /// The round trips and the requests of a grant during `span`, after a warm-up of the same length.
    async fn measure(&self, sql: &Sql, span: Duration) -> (f64, f64) {
        sleep(span).await;
        let before = self.grants.lock().unwrap().len();
        sql.take_requests();
        sleep(span).await;
        let grants = self.grants.lock().unwrap();
        assert!(grants.is_sorted_by(|a, b| a.1 < b.1), "a token fell");
        let count = (grants.len() - before) as f64;
        // The jitter adds a millisecond on average.
        let round_trips = span.div_duration_f64(ROUND_TRIP + SECOND / 1000);
        (round_trips / count, f64::from(sql.take_requests()) / count)
    }
}

/// Four joins and four withdrawals in each round trip. Nobody is shed, because the store does not see
/// a timeout around the call.
async fn impatient_crowd(sql: &Sql) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for client in clients(sql, 40) {
        let lock = client.lock("x").with_wait(Duration::MAX);
        tasks
            .spawn(async move { while timeout(10 * ROUND_TRIP, lock.acquire()).await.is_err() {} });
        sleep(ROUND_TRIP / 4).await;
    }
    tasks
}

fn clients(sql: &Sql, count: u64) -> impl Iterator<Item = Client> {
    (0..count).map(|it| sql.client(it))
}

#[tokio::test(start_paused = true)]
async fn a_saturated_lock_passes_on_in_one_round_trip() {
    for (processes, tasks) in [(3, 1), (8, 1), (40, 1), (1, 8), (4, 4)] {
        let sql = server(None);
        let clients = clients(&sql, processes).flat_map(|it| vec![it; tasks]);
        let crowd = Crowd::new(clients, ROUND_TRIP, 99 * SECOND).await;
        let (round_trips, requests) = crowd.measure(&sql, 5 * SECOND).await;
        // One is the hold, and at this distance the rests take a sixth of another.
        assert!(round_trips < 2.4, "{processes} x {tasks}: {round_trips}");
        assert!(requests < 2.2, "{processes} x {tasks}: {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_that_poll_need_half_a_round_trip_more() {
    for count in [8, 32] {
        let sql = server(POLLING);
        let crowd = Crowd::new(clients(&sql, count), ROUND_TRIP, 99 * SECOND).await;
        let (round_trips, requests) = crowd.measure(&sql, 5 * SECOND).await;
        assert!(round_trips < 3.0, "{count} clients: {round_trips}");
        assert!(requests < 14.0, "{count} clients: {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_lock_with_short_waits_keeps_half_of_its_capacity() {
    for (poll, usual) in [(None, 2.2), (POLLING, 2.8)] {
        let sql = server(poll);
        let crowd = Crowd::new(clients(&sql, 32), ROUND_TRIP, 30 * ROUND_TRIP).await;
        let (round_trips, _) = crowd.measure(&sql, 6 * SECOND).await;
        assert!(round_trips < 2.0 * usual, "{poll:?}: {round_trips}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_crowd_that_is_shed_does_not_join_all_at_once() {
    for poll in [None, POLLING] {
        let sql = server(poll);
        let crowd = Crowd::new(clients(&sql, 160), Duration::ZERO, 20 * ROUND_TRIP).await;
        let (round_trips, _) = crowd.measure(&sql, 3 * SECOND).await;
        assert!(round_trips < 3.0, "{poll:?}: {round_trips}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_holder_of_either_release_keeps_its_lock_behind_short_waits() {
    for is_former in [false, true] {
        let sql = server(None);
        let holder = if is_former {
            sql.former_client(99)
        } else {
            sql.client(99)
        };
        let guard = holder
            .lock("x")
            .with_ttl(6 * SECOND)
            .acquire()
            .await
            .unwrap();
        let _crowd = impatient_crowd(&sql).await;
        assert!(
            timeout(7 * SECOND, guard.lost()).await.is_err(),
            "{is_former}"
        );
    }
}

/// The pause for an overdue holder alone leaves too little time on a server that the crowd slows down.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_crowd_of_short_waits_leaves_room_for_renewals_and_long_waits() {
    for poll in [None, POLLING] {
        let sql = Sql::new(Profile {
            jitter: 20,
            poll,
            edits: true,
            ..Profile::default()
        });
        let lock = sql.former_client(999).lock("x").with_ttl(9 * SECOND);
        let guard = lock.acquire().await.unwrap();
        let clients = Vec::from_iter(clients(&sql, 160));
        let crowd = Crowd::new(clients.clone(), Duration::ZERO, SECOND).await;
        sleep(5 * SECOND).await;
        let patient = clients[80].lock("x").with_wait(99 * SECOND);
        let patient = tokio::spawn(async move { patient.acquire().await.unwrap() });
        for _ in 0..250 {
            sleep(SECOND / 10).await;
            let left = guard.remaining();
            assert!(left > SECOND * 9 / 2, "{poll:?}: {left:?}");
        }
        guard.release().await.unwrap();
        let _first = timeout(SECOND, patient).await.unwrap().unwrap();
        assert_eq!(crowd.grants.lock().unwrap().len(), 0, "{poll:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_few_workers_that_retry_short_waits_stay_in_the_queue() {
    let sql = server(None);
    let other = sql.client(99);
    let _guard = other.lock("x").acquire().await.unwrap();
    sleep(2 * SECOND).await;
    let _workers = Crowd::new(clients(&sql, 3), Duration::ZERO, SECOND).await;
    let mut waiting = 0;
    for _ in 0..500 {
        waiting += other.inspect("x").await.unwrap().waiting();
    }
    assert!(waiting > 1250, "{waiting}");
}

/// Each call is that of a new process, as when a script retries `leasehold run --wait`.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_holder_and_a_patient_waiter_outlast_the_short_waits_of_new_processes() {
    for client in [Sql::former_client, Sql::client] {
        let sql = server(None);
        let lock = client(&sql, 98).lock("x").with_ttl(9 * SECOND);
        let guard = lock.acquire().await.unwrap();
        let patient = sql.client(99).lock("x").with_wait(Duration::MAX);
        let patient = tokio::spawn(async move { patient.acquire().await.unwrap() });
        let (mut tasks, random) = (JoinSet::new(), Random::seeded(0));
        for seed in 100..1000 {
            let lock = sql.client(seed).lock("x").with_wait(SECOND / 2);
            tasks.spawn(async move { lock.acquire().await.is_ok() });
            sleep(Duration::from_millis(8 + random.bits() % 15)).await;
        }
        guard.check().unwrap();
        guard.release().await.unwrap();
        drop(timeout(SECOND, patient).await.unwrap().unwrap());
    }
}

/// The crowd would pause for it only after 3.6 s.
#[tokio::test(start_paused = true)]
async fn a_holder_extends_its_short_lease_soon_behind_short_waits() {
    for (has_reader, time) in [(false, SECOND / 2), (true, SECOND * 5 / 2)] {
        let sql = server(None);
        let first = sql.client(98).lock("x").acquire().await.unwrap();
        let client = sql.client(99);
        let (lock, rw_lock) = (client.lock("x"), client.rw_lock("x"));
        let waiter = tokio::spawn(async move { lock.acquire().await.unwrap() });
        sleep(5 * ROUND_TRIP).await;
        let _crowd = impatient_crowd(&sql).await;
        let (_, guard) = tokio::join!(first.release(), waiter);
        // Its join keeps losing, and takes the extension into its round.
        let _reader = has_reader.then(|| tokio::spawn(async move { rw_lock.read().await }));
        let guard = guard.unwrap();
        assert!(guard.remaining() < 9 * SECOND);
        sleep(time).await;
        assert!(guard.remaining() > 25 * SECOND, "{has_reader}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_compare_and_swap_gets_through_on_a_saturated_name() {
    let sql = server(None);
    let _crowd = Crowd::new(clients(&sql, 8), Duration::ZERO, 99 * SECOND).await;
    let (former, reader) = (sql.former_client(98).lock("x"), sql.client(99).rw_lock("x"));
    let began = Instant::now();
    for _ in 0..5 {
        former.acquire().await.unwrap().release().await.unwrap();
        sleep(SECOND).await;
        reader.read().await.unwrap().release().await.unwrap();
        sleep(SECOND).await;
    }
    let waited = (began.elapsed() - 10 * SECOND) / 10;
    assert!(waited < 60 * ROUND_TRIP, "{waited:?}");
}

fn waits(number: u128, seq: u32, ticket: Option<u64>) -> Request {
    let mut request = request(number);
    request.wait = Some(Wait::new(seq, ticket, 9 * SECOND));
    request
}

#[tokio::test(start_paused = true)]
async fn an_append_that_arrives_late_leaves_no_waiter() {
    for delay in [4, 24, 26, 100] {
        let (sql, cx) = (server(None), CallContext::NORMAL);
        let store = sql.store(1);
        store.acquire(cx, &request(1)).await.unwrap();
        *sql.0.append_delay.lock().unwrap() = Some(ROUND_TRIP * delay);
        let failure = store.acquire(cx, &waits(2, 0, None)).await.unwrap_err();
        assert_eq!(failure.sent(), Sent::Maybe);
        store.release(cx, &name(), &owner(2), None).await.unwrap();
        sleep(3 * SECOND).await;
        assert_eq!(
            store.inspect(cx, &name()).await.unwrap().waiting(),
            0,
            "{delay}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_chooses_the_token_of_a_hand_off_that_needs_no_read() {
    let (sql, cx) = (server(POLLING), CallContext::NORMAL);
    let store = sql.store(1);
    let _events = store.attach(ClientHandle::new(ClientId::new(1))).events;
    store.acquire(cx, &request(1)).await.unwrap();
    store.acquire(cx, &waits(2, 0, None)).await.unwrap();
    sql.0.cells.0.lock().unwrap().floor = 1 << 52;
    sql.take_requests();
    store.release(cx, &name(), &owner(1), None).await.unwrap();
    let found = store.acquire(cx, &waits(2, 1, Some(1))).await.unwrap();
    std::assert_matches!(found, Attempt::Granted(it) if it.is_found && it.token.get() > 1 << 52);
    assert_eq!(sql.take_requests(), 2);
}
