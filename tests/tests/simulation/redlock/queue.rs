//! The advisory queue: its order, its cost, and how long it can leave a lock idle.

use std::time::Duration;

use leasehold::{Client, ErrorKind, Guard};
use leasehold_tests::simulated::{
    Reply,
    redlock::{Link, Quorum},
};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};

const NAME: &str = "hot";
const TURN: Duration = ms(250);
/// A notification and a vote, with a raise and one retry.
const HAND_OFF: Duration = ms(30);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

async fn start(nodes: usize, count: usize) -> (Quorum, Vec<Client>) {
    let (quorum, mut clients) = (Quorum::new(1, nodes, ms(60_000)), Vec::new());
    for _ in 0..count {
        clients.push(quorum.connect(Link::new(4, 1)).await);
    }
    sleep(ms(100)).await;
    (quorum, clients)
}

async fn acquire(client: &Client) -> Guard {
    client.lock(NAME).acquire().await.unwrap()
}

async fn enqueue(client: &Client) -> JoinHandle<Guard> {
    let client = client.clone();
    let waiter = tokio::spawn(async move { acquire(&client).await });
    sleep(ms(25)).await;
    waiter
}

/// How long the `next` waiter takes to follow the `holder`.
async fn hand_off(quorum: &Quorum, holder: Guard, next: JoinHandle<Guard>) -> (Duration, Guard) {
    let released = quorum.now();
    holder.release().await.unwrap();
    let guard = timeout(ms(5000), next).await.expect("it is next").unwrap();
    (quorum.now() - released, guard)
}

/// Tasks that take the lock in a loop, and the index of the task for each grant.
fn contend(clients: &[Client], hold: Duration) -> (JoinSet<()>, mpsc::UnboundedReceiver<usize>) {
    let ((sender, grants), mut tasks) = (mpsc::unbounded_channel(), JoinSet::new());
    for (index, client) in clients.iter().cloned().enumerate() {
        let sender = sender.clone();
        tasks.spawn(async move {
            loop {
                let guard = acquire(&client).await;
                sender.send(index).unwrap();
                sleep(hold).await;
                guard.release().await.unwrap();
            }
        });
    }
    (tasks, grants)
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_arrival_order_after_a_long_hold() {
    for (nodes, down) in [(3, 0), (3, 1), (5, 2)] {
        let (quorum, clients) = start(nodes, 4).await;
        (0..down).for_each(|node| quorum.stop(node));
        let (mut holder, mut waiters) = (acquire(&clients[0]).await, Vec::new());
        for client in [3, 1, 0, 3, 2, 1] {
            waiters.push(enqueue(&clients[client]).await);
        }
        sleep(ms(7000)).await;
        for waiter in waiters {
            let took;
            quorum.take_requests();
            (took, holder) = hand_off(&quorum, holder, waiter).await;
            let trace =
                String::from_iter(quorum.take_requests().iter().map(|it| format!("{it}\n")));
            assert!(took <= HAND_OFF, "{took:?}\n{trace}");
        }
        holder.release().await.unwrap();
        sleep(HAND_OFF).await;
        assert_eq!(
            quorum.store(nodes - 1, |it| it.names().len()),
            1,
            "only the counters stay"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_lock_is_fair_and_its_cost_does_not_grow_with_its_waiters() {
    for (count, tasks) in [(2, 2), (8, 8), (32, 32), (1, 8)] {
        let (quorum, clients) = start(3, count).await;
        let clients = Vec::from_iter(clients.into_iter().cycle().take(tasks));
        let (_tasks, mut grants) = contend(&clients, ms(10));
        sleep(ms(1000)).await;
        let mut order = Vec::new();
        grants.recv_many(&mut Vec::new(), usize::MAX).await;
        quorum.take_requests();
        sleep(ms(2500)).await;
        grants.recv_many(&mut order, usize::MAX).await;
        let requests = quorum.take_requests();
        assert!(requests.iter().all(|it| it.script() != Some("extend")));
        let cost = requests.len() / order.len();
        assert!(
            cost <= 17 && order.len() >= 110,
            "{count}: {} at {cost}",
            order.len()
        );
        assert_eq!(order[tasks..], order[..order.len() - tasks], "not in turn");
    }
}

#[tokio::test(start_paused = true)]
async fn a_free_lock_takes_one_vote_and_one_release_on_each_node() {
    let (quorum, clients) = start(3, 1).await;
    quorum.take_requests();
    acquire(&clients[0]).await.release().await.unwrap();
    sleep(ms(2000)).await;
    assert_eq!(quorum.take_requests().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_gone_delays_nobody() {
    for end in [
        "killed",
        "cancelled",
        "timed out",
        "detached",
        "cancelled in its turn",
    ] {
        let (quorum, clients) = start(3, 3).await;
        let mut holder = acquire(&clients[0]).await;
        let lock = clients[1].lock(NAME).with_wait(ms(900));
        let first = tokio::spawn(async move { lock.acquire().await });
        sleep(HAND_OFF).await;
        let second = enqueue(&clients[2]).await;
        match end {
            "killed" => quorum.kill(1),
            "cancelled" => first.abort(),
            "timed out" => assert_eq!(first.await.unwrap().unwrap_err().kind(), ErrorKind::Busy),
            "detached" => {
                holder.release().await.unwrap();
                let lease = first.await.unwrap().unwrap().into_lease().await.unwrap();
                holder = clients[0].adopt(lease).await.unwrap();
            }
            _ => {
                (0..3).for_each(|node| quorum.link(1, node, |it| it.round_trip = 20));
                first.abort();
            }
        }
        let (took, _) = hand_off(&quorum, holder, second).await;
        assert!(took <= HAND_OFF, "{end}: {took:?}");
    }
}

/// The second release follows the first too soon to be broadcast.
#[tokio::test(start_paused = true)]
async fn frozen_waiters_delay_a_release_by_one_turn() {
    for arrives_between_releases in [false, true] {
        let (quorum, clients) = start(3, 5).await;
        let holder = acquire(&clients[0]).await;
        let next = enqueue(&clients[1]).await;
        for frozen in [2, 3] {
            drop(enqueue(&clients[frozen]).await);
            quorum.freeze(frozen, true);
        }
        let (last, holder) = if arrives_between_releases {
            let holder = hand_off(&quorum, holder, next).await.1;
            (enqueue(&clients[4]).await, holder)
        } else {
            (
                enqueue(&clients[4]).await,
                hand_off(&quorum, holder, next).await.1,
            )
        };
        let (took, _) = hand_off(&quorum, holder, last).await;
        assert!((TURN..=TURN + HAND_OFF).contains(&took), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_frozen_client_wastes_one_turn_and_a_distant_one_none() {
    for (round_trip, wasted) in [(4, TURN), (300, Duration::ZERO)] {
        let (quorum, clients) = start(3, 1).await;
        let other = quorum.connect(Link::new(round_trip, 0)).await;
        let mut holder = acquire(&clients[0]).await;
        for _ in 0..5 {
            drop(enqueue(&other).await);
        }
        sleep(ms(1500)).await;
        quorum.freeze(1, true);
        let began = quorum.now();
        for _ in 0..5 {
            holder.release().await.unwrap();
            holder = acquire(&clients[0]).await;
        }
        assert!(
            quorum.now() - began <= wasted + HAND_OFF * 5,
            "{round_trip}: {:?}",
            quorum.now() - began
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_reservation_delays_no_try_and_no_short_wait() {
    for wait in [0, 100, 500].map(ms) {
        let (quorum, clients) = start(3, 2).await;
        let holder = acquire(&clients[0]).await;
        let _frozen = enqueue(&clients[1]).await;
        quorum.freeze(1, true);
        holder.release().await.unwrap();
        let began = quorum.now();
        drop(
            clients[0]
                .lock(NAME)
                .with_wait(wait)
                .acquire()
                .await
                .unwrap(),
        );
        assert!(
            quorum.now() - began <= HAND_OFF,
            "{:?}",
            quorum.now() - began
        );
    }
}

/// The try passes a frozen waiter, and its release leaves that waiter the rest of its turn.
#[tokio::test(start_paused = true)]
async fn a_try_does_not_prolong_the_turn_of_a_frozen_waiter() {
    let (quorum, clients) = start(3, 3).await;
    let holder = acquire(&clients[0]).await;
    let _frozen = enqueue(&clients[1]).await;
    let second = enqueue(&clients[2]).await;
    quorum.freeze(1, true);
    holder.release().await.unwrap();
    let passer = clients[0].lock(NAME).try_acquire().await.unwrap();
    sleep(ms(200)).await;
    let (took, _) = hand_off(&quorum, passer, second).await;
    assert!(took <= TURN - ms(200) + HAND_OFF, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_leaves_while_a_try_has_passed_it_delays_nobody() {
    let (quorum, clients) = start(3, 3).await;
    let holder = acquire(&clients[0]).await;
    let (first, second) = (enqueue(&clients[1]).await, enqueue(&clients[2]).await);
    (0..3).for_each(|node| quorum.link(1, node, |it| it.round_trip = 40));
    holder.release().await.unwrap();
    let passer = clients[0].lock(NAME).try_acquire().await.unwrap();
    first.abort();
    sleep(ms(50)).await;
    let (took, _) = hand_off(&quorum, passer, second).await;
    assert!(took <= HAND_OFF, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_distant_waiter_is_served_or_stops_taking_turns() {
    for round_trip in [150, 230, 700] {
        let (quorum, clients) = start(3, 3).await;
        let distant = quorum.connect(Link::new(4, 0)).await;
        let _running = contend(&clients, ms(1000));
        (0..3).for_each(|node| quorum.link(3, node, |it| it.round_trip = round_trip));
        let waiter = enqueue(&distant).await;
        let served = tokio::spawn(async { drop(waiter.await) });
        sleep(ms(9000)).await;
        assert!(served.is_finished() || round_trip > 200);
        let longest = gaps(&quorum).await.into_iter().max();
        assert!(longest < Some(100), "{round_trip}: {longest:?}");
    }
}

/// At each release, one of the nearer calls is about to time out, and ignores the reservation.
#[tokio::test(start_paused = true)]
async fn a_farther_first_waiter_is_not_passed_by_calls_that_are_about_to_end() {
    for round_trip in [14, 30] {
        let (quorum, clients) = start(3, 1).await;
        let worker = quorum.connect(Link::new(round_trip, 1)).await;
        let lock = clients[0].lock(NAME).with_wait(ms(2000));
        let traffic = async {
            loop {
                let lock = lock.clone();
                tokio::spawn(async move {
                    if let Ok(_guard) = lock.acquire().await {
                        sleep(ms(1100)).await;
                    }
                });
                sleep(ms(400)).await;
            }
        };
        let work = async {
            for call in 0..10 {
                sleep(ms(2700)).await;
                let served = worker.lock(NAME).with_wait(ms(6000)).acquire().await;
                assert!(served.is_ok(), "call {call} at {round_trip} ms");
            }
        };
        tokio::select! { biased; () = work => {} () = traffic => {} }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_about_to_end_passes_a_frozen_waiter() {
    for left in [400, 60, 35].map(ms) {
        let (quorum, clients) = start(3, 3).await;
        let holder = acquire(&clients[0]).await;
        let _frozen = enqueue(&clients[1]).await;
        let lock = clients[2].lock(NAME).with_wait(ms(1500) + left);
        let urgent = tokio::spawn(async move { lock.acquire().await.unwrap() });
        sleep(ms(1500)).await;
        quorum.freeze(1, true);
        let (took, _) = hand_off(&quorum, holder, urgent).await;
        assert!(took <= ms(50) + HAND_OFF, "{left:?}: {took:?}");
    }
}

/// For how many milliseconds the lock is free, each time within the next 10 s.
async fn gaps(quorum: &Quorum) -> Vec<usize> {
    let mut is_held = Vec::new();
    for _ in 0..2000 {
        sleep(ms(5)).await;
        is_held.push(matches!(
            quorum.command(0, &["EXISTS", "lock:hot"]),
            Reply::Int(1)
        ));
    }
    is_held.split(|it| *it).map(|it| it.len() * 5).collect()
}

/// Other libraries need such gaps.
#[tokio::test(start_paused = true)]
async fn a_queue_that_never_empties_leaves_the_lock_free_now_and_then() {
    let (quorum, clients) = start(3, 3).await;
    let _running = contend(&clients, ms(170));
    let gaps = gaps(&quorum).await.iter().filter(|it| **it >= 45).count();
    assert!((7..=12).contains(&gaps), "{gaps} gaps in 10 s");
}

/// Calls arrive faster than the lock changes hands, so the first waiter is always about to leave.
#[tokio::test(start_paused = true)]
async fn a_hot_lock_keeps_granting_while_waits_expire() {
    const HOLD: Duration = ms(20);
    for (count, round_trip) in [(1, 10), (4, 20)] {
        let (quorum, mut clients) = (Quorum::new(1, 3, ms(60_000)), Vec::new());
        for _ in 0..count {
            clients.push(quorum.connect(Link::new(round_trip, 1)).await);
        }
        let mut calls = JoinSet::new();
        for (number, client) in clients.iter().cycle().take(220).enumerate() {
            let lock = client.lock(NAME).with_wait(ms(600));
            calls.spawn(async move {
                let guard = lock.acquire().await.ok()?;
                sleep(HOLD).await;
                guard.release().await.unwrap();
                Some(number)
            });
            sleep(ms(8)).await;
        }
        let granted = calls.join_all().await.into_iter().flatten();
        let grants = granted.filter(|it| (40..160).contains(it)).count() as u64;
        let best = 120 * 8 / (20 + 2 * round_trip);
        let cost = quorum.take_requests().len() / 220;
        assert!(
            grants * 4 >= best * 3 && cost <= 17,
            "{count}: {grants} of {best}, {cost} requests per call"
        );
    }
}
