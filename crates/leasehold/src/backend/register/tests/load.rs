//! One name that gets more calls than it can serve, and the busy queues that must not suffer from
//! what prevents its collapse.

#![allow(clippy::disallowed_methods)] // a stopwatch in virtual time

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::{
    sql::{Profile, Sql},
    *,
};
use crate::{Client, Guard};

const SECOND: Duration = Duration::from_secs(1);
const MILLI: Duration = Duration::from_millis(1);

/// Clients that take one name, on a server whose writes take about 30 ms.
#[derive(Clone)]
struct Scene {
    sql: Sql,
    clients: Arc<[Client]>,
    mode: Mode,
    hold: Duration,
    wait: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    client: usize,
    began: Instant,
    granted: Option<Instant>,
}

impl Scene {
    fn new(clients: u64) -> Self {
        Self::on(clients, None, false)
    }

    /// With edits the queue moves twice as fast, so waits are half as long.
    fn on(clients: u64, poll: Option<Duration>, edits: bool) -> Self {
        let sql = Sql::new(Profile {
            round_trip: 20 * MILLI,
            jitter: 2,
            commit: 8 * MILLI,
            poll,
            edits,
            ..Profile::default()
        });
        Self {
            clients: (0..clients).map(|it| sql.client(it)).collect(),
            sql,
            mode: Mode::Exclusive,
            hold: 20 * MILLI,
            wait: if edits { 2 } else { 4 } * SECOND,
        }
    }

    async fn acquire(&self, client: usize) -> crate::Result<Guard> {
        let (client, wait) = (&self.clients[client], self.wait);
        match self.mode {
            Mode::Read => client.rw_lock("x").with_wait(wait).read().await,
            Mode::Permit { limit, .. } => {
                client.semaphore("x", limit).with_wait(wait).acquire().await
            }
            _ => client.lock("x").with_wait(wait).acquire().await,
        }
    }

    async fn call(self, client: usize) -> Call {
        let began = Instant::now();
        let guard = self.acquire(client).await.ok();
        let granted = guard.as_ref().map(|_| Instant::now());
        if let Some(guard) = guard {
            sleep(self.hold).await;
            // In a collapse, its confirmation can time out.
            let _ = guard.release().await;
        }
        Call {
            client,
            began,
            granted,
        }
    }

    /// Each client has one caller, which calls again at once.
    async fn closed_loop(&self, span: Duration) -> Vec<Call> {
        let (end, mut callers) = (Instant::now() + span, JoinSet::new());
        for client in 0..self.clients.len() {
            let scene = self.clone();
            callers.spawn(async move {
                let mut calls = Vec::new();
                while Instant::now() < end {
                    calls.push(scene.clone().call(client).await);
                }
                calls
            });
            sleep(60 * MILLI).await;
        }
        callers.join_all().await.concat()
    }

    /// Random clients make `rate` calls a second at random times, for ten waits. Returns each
    /// client's grants a second after the first four.
    async fn open_loop(&self, rate: f64) -> Vec<f64> {
        let random = Random::seeded(7);
        let uniform = || (random.bits() >> 32) as f64 / 2_f64.powi(32);
        let (mut arrival, mut calls) = (Instant::now(), JoinSet::new());
        let measured = arrival + 4 * self.wait..arrival + 10 * self.wait;
        while arrival < measured.end {
            sleep_until(arrival).await;
            let client = (uniform() * self.clients.len() as f64) as usize;
            calls.spawn(self.clone().call(client));
            arrival += Duration::from_secs_f64(-(1.0 - uniform()).ln() / rate);
        }
        let mut rates = vec![0.0; self.clients.len()];
        for call in calls.join_all().await {
            if call.granted.is_some_and(|it| measured.contains(&it)) {
                rates[call.client] += 1.0 / (6 * self.wait).as_secs_f64();
            }
        }
        rates
    }
}

/// The grants a second of a mutex in a closed loop.
async fn capacity(poll: Option<Duration>, edits: bool) -> f64 {
    let (mut scene, began) = (Scene::on(16, poll, edits), Instant::now());
    scene.wait = 99 * SECOND;
    let calls = scene.closed_loop(10 * SECOND).await;
    calls.len() as f64 / began.elapsed().as_secs_f64()
}

async fn assert_keeps_granting(clients: u64, poll: Option<Duration>, load: f64) {
    for edits in [false, true] {
        let capacity = capacity(poll, edits).await;
        let rates = Scene::on(clients, poll, edits)
            .open_loop(load * capacity)
            .await;
        let share = rates.iter().sum::<f64>() / capacity;
        let floor = match clients {
            // Each has few calls, and so takes longer to learn the queue's speed.
            17.. => 0.5,
            // A release waits for its own process's cut and append. The capacity is almost twice as high.
            4 if edits => 0.6,
            _ => 0.7,
        };
        assert!(
            share > floor,
            "{clients} clients at {load} times the capacity got {share:.2} of it; edits: {edits}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_mutex_keeps_granting() {
    assert_keeps_granting(16, None, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn an_overloaded_mutex_keeps_granting_with_any_number_of_clients() {
    for clients in [4, 16, 64] {
        for load in [2.0, 4.0] {
            assert_keeps_granting(clients, None, load).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_mutex_keeps_granting_to_waiters_that_poll() {
    assert_keeps_granting(16, Some(100 * MILLI), 2.0).await;
}

#[tokio::test(start_paused = true)]
async fn neither_of_two_overloaded_clients_keeps_the_other_out() {
    let rates = Scene::new(2).open_loop(40.0).await;
    assert!(rates.iter().all(|it| *it > 1.0), "{rates:?}");
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_semaphore_keeps_granting() {
    let mut scene = Scene::new(16);
    (scene.mode, scene.hold) = (Mode::permits(4, 1).unwrap(), 400 * MILLI);
    // The permits allow 10, if a hand-off takes no time.
    let rate: f64 = scene.open_loop(20.0).await.iter().sum();
    assert!(rate > 6.0, "{rate:.1} grants a second");
}

#[tokio::test(start_paused = true)]
async fn a_wait_without_a_limit_is_served_during_an_overload() {
    let scene = Scene::new(16);
    let patient = async {
        sleep(5 * scene.wait).await;
        let began = Instant::now();
        drop(scene.clients[0].lock("x").acquire().await.unwrap());
        began.elapsed()
    };
    let (_, waited) = tokio::join!(scene.open_loop(20.0), patient);
    assert!(waited < scene.wait * 3 / 2, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waits_that_use_half_of_their_limit_succeed_in_order_behind_a_long_hold() {
    let permit = Mode::permits(3, 1).unwrap();
    for (modes, wait) in [
        ([Mode::Exclusive; 2], 7),
        ([permit; 2], 10),
        ([Mode::Read, Mode::Exclusive], 7),
    ] {
        let mut scene = Scene::new(32);
        (scene.hold, scene.wait) = (Duration::ZERO, wait * SECOND);
        let holder = scene.acquire(0).await.unwrap();
        let mut calls = JoinSet::new();
        for client in 0..32 {
            if client == 24 {
                // A timeout of a much shorter wait changes nothing.
                let brief = scene.clients[31].lock("x").with_wait(200 * MILLI);
                brief.acquire().await.unwrap_err();
            }
            scene.mode = modes[client % 2];
            calls.spawn(scene.clone().call(client));
            sleep(60 * MILLI).await;
            let status = scene.clients[0].inspect("x").await.unwrap();
            assert_eq!(
                status.waiting(),
                client + 1,
                "it joins before the next call"
            );
        }
        holder.release().await.unwrap();
        for call in calls.join_all().await {
            let waited = call.granted.unwrap() - call.began;
            assert!(waited < scene.wait / 2, "{modes:?}: {waited:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_starve_no_client_of_a_queue_that_uses_three_quarters_of_its_limit() {
    let scene = Scene::new(32);
    let stall = async {
        sleep(2 * scene.wait).await;
        let guard = scene.sql.client(99).lock("x").acquire().await.unwrap();
        sleep(scene.wait * 3 / 10).await;
        guard.release().await.unwrap();
        Instant::now() + scene.wait
    };
    let (calls, recovered) = tokio::join!(scene.closed_loop(12 * scene.wait), stall);
    let (before, after): (Vec<Call>, Vec<_>) = calls.iter().partition(|it| it.began < recovered);
    assert!(
        before.iter().any(|it| it.granted.is_none()),
        "no wait has timed out"
    );
    let failed = Vec::from_iter(
        after
            .iter()
            .filter(|it| it.granted.is_none())
            .map(|it| it.client),
    );
    let waits = after.iter().filter_map(|it| Some(it.granted? - it.began));
    let usage = (waits.sum::<Duration>() / after.len() as u32).div_duration_f64(scene.wait);
    assert!(
        (0.7..0.85).contains(&usage),
        "the waits use {usage:.2} of their limit"
    );
    assert!(
        failed.len() <= 2,
        "calls of these clients failed: {failed:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_healthy_queue_serves_every_call_that_begins_after_a_long_stall() {
    for mode in [Mode::Exclusive, Mode::permits(3, 1).unwrap()] {
        let mut scene = Scene::new(20);
        scene.mode = mode;
        let stall = async {
            sleep(scene.wait).await;
            let lock = scene.sql.client(99).lock("x").with_wait(Duration::MAX);
            let guard = lock.acquire().await.unwrap();
            sleep(3 * scene.wait).await;
            guard.release().await.unwrap();
            Instant::now()
        };
        let (calls, ended) = tokio::join!(scene.closed_loop(9 * scene.wait), stall);
        let failed = calls.iter().filter(|it| it.granted.is_none());
        let last = failed.map(|it| it.began).max().expect("a timeout");
        assert!(last <= ended, "{mode:?}: {:?} later", last - ended);
    }
}

/// Ten workers without a wait limit keep the queue long, and three clients call with pauses.
/// Returns the percentage of their calls that fail, if a `hold` follows each `pause`.
async fn failures_beside_long_holds(seed: u64, millis: [u32; 3]) -> usize {
    let [wait, pause, hold] = millis.map(|it| it * MILLI);
    let (mut workers, mut scene) = (Scene::new(10), Scene::new(0));
    (workers.wait, scene.wait) = (99 * SECOND, wait);
    scene.clients = (90..93).map(|it| workers.sql.client(it)).collect();
    let (span, mut callers) = (120 * SECOND, JoinSet::new());
    let end = Instant::now() + span;
    for client in 0..3 {
        let (scene, random) = (scene.clone(), Random::seeded(3 * seed + client as u64));
        callers.spawn(async move {
            let mut calls = Vec::new();
            while Instant::now() < end {
                sleep(MILLI * (random.bits() % 2000) as u32).await;
                calls.push(scene.clone().call(client).await);
            }
            calls
        });
    }
    let slow = async {
        let lock = workers.sql.client(99).lock("x");
        while Instant::now() < end {
            sleep(pause).await;
            let guard = lock.acquire().await.unwrap();
            sleep(hold).await;
            guard.release().await.unwrap();
        }
    };
    tokio::join!(workers.closed_loop(span), slow);
    let calls = callers.join_all().await.concat();
    let failed = calls.iter().filter(|it| it.granted.is_none()).count();
    failed * 100 / calls.len()
}

#[tokio::test(start_paused = true)]
async fn long_holds_in_a_healthy_queue_fail_only_the_calls_that_they_delay() {
    // One seed varies by three points, with or without shedding.
    const SEEDS: u64 = 8;
    for (millis, without_shedding) in [([2600, 7500, 4500], 25), ([2000, 4000, 1200], 26)] {
        let mut sum = 0;
        for seed in 0..SEEDS {
            sum += failures_beside_long_holds(seed, millis).await as u64;
        }
        let limit = (without_shedding + 2) * SEEDS;
        assert!(sum <= limit, "{} % for {millis:?}", sum / SEEDS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_writes_no_heartbeat_for_a_wait_that_ends_before_its_entry() {
    let mut scene = Scene::new(20);
    scene.wait = 7 * SECOND;
    let _holder = scene.acquire(0).await.unwrap();
    let mut calls = JoinSet::new();
    for client in 0..20 {
        calls.spawn(scene.clone().call(client));
        sleep(70 * MILLI).await;
    }
    let writes = || scene.sql.0.cells.0.lock().unwrap().writes;
    let before = writes();
    sleep(5 * SECOND).await;
    assert_eq!(writes(), before);
    assert_eq!(scene.clients[0].inspect("x").await.unwrap().waiting(), 20);
}
