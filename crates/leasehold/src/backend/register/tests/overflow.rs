//! More waiters than a value has room for, with the driver and in virtual time.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};

use super::{Backend, Cells, Wait, request, store};
use crate::{Client, Guard, Lock, backend::CallContext, random::Random};

/// How many waiters a value has room for.
const ROOM: usize = 256;

/// One lock whose stored queue is full.
struct Scene {
    cells: Cells,
    holder: Guard,
    /// As two machines see it.
    locks: [Lock; 2],
    fillers: JoinSet<()>,
}

impl Scene {
    async fn new() -> Self {
        let cells = Cells::default();
        let locks = ["a", "bb"].map(|machine| {
            let builder = Client::builder().random(Random::seeded(7 + machine.len() as u64));
            let client = builder.build(store(&cells, machine)).unwrap();
            client.lock("x").with_wait(Duration::from_secs(600))
        });
        let holder = locks[0].acquire().await.unwrap();
        let mut fillers = JoinSet::new();
        for lock in vec![locks[0].clone(); ROOM] {
            fillers.spawn(async move { drop(lock.acquire().await) });
        }
        sleep(Duration::from_millis(1)).await;
        assert_eq!(locks[0].inspect().await.unwrap().waiting(), ROOM);
        Self {
            cells,
            holder,
            locks,
            fillers,
        }
    }
}

/// A task that reports each grant, and asks again at once.
async fn contend(lock: &Lock, number: usize, grants: &mpsc::UnboundedSender<usize>) -> AbortHandle {
    let (lock, grants) = (lock.clone(), grants.clone());
    let task = tokio::spawn(async move {
        loop {
            let guard = lock.acquire().await.unwrap();
            grants.send(number).unwrap();
            sleep(Duration::from_millis(1)).await;
            guard.release().await.unwrap();
        }
    });
    sleep(Duration::from_millis(1)).await;
    task.abort_handle()
}

#[tokio::test(start_paused = true)]
async fn waiters_beyond_the_stored_queue_are_served_in_fifo_order() {
    let mut scene = Scene::new().await;
    let (grants, mut granted) = mpsc::unbounded_channel();
    let mut tasks = Vec::new();
    for number in 0..40 {
        tasks.push(contend(&scene.locks[0], number, &grants).await);
    }
    // One that asks the store, and one that waits in the process.
    let cancelled = [3, 20];
    cancelled.iter().for_each(|&it| tasks[it].abort());
    scene.fillers.shutdown().await;
    sleep(Duration::from_millis(1)).await;
    scene.holder.release().await.unwrap();
    for number in (0..40).chain(0..40).filter(|it| !cancelled.contains(it)) {
        // Nobody waits for a heartbeat.
        let next = timeout(Duration::from_millis(10), granted.recv()).await;
        assert_eq!(next, Ok(Some(number)));
        let lines = scene.cells.0.lock().unwrap().values["x"].1.lines().count();
        assert!(lines <= 10, "{lines}");
    }
}

#[tokio::test(start_paused = true)]
async fn overflowing_waiters_of_two_processes_keep_their_order_of_arrival() {
    let mut scene = Scene::new().await;
    let (grants, mut granted) = mpsc::unbounded_channel();
    for number in 0..30 {
        contend(&scene.locks[number % 2], number, &grants).await;
    }
    scene.fillers.shutdown().await;
    // The other process finds the room with its next heartbeat.
    sleep(Duration::from_secs(4)).await;
    scene.holder.release().await.unwrap();
    for number in 0..30 {
        assert_eq!(granted.recv().await, Some(number));
    }
}

#[tokio::test(start_paused = true)]
async fn overflowing_waiters_that_are_no_longer_polled_block_nobody() {
    let mut scene = Scene::new().await;
    let mut stalled: Vec<_> = (0..10)
        .map(|_| Box::pin(scene.locks[0].acquire()))
        .collect();
    for waiter in &mut stalled {
        timeout(Duration::from_millis(1), waiter).await.unwrap_err();
    }
    scene.fillers.shutdown().await;
    scene.holder.release().await.unwrap();
    let next = timeout(Duration::from_secs(15), scene.locks[0].acquire()).await;
    drop(next.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn old_tickets_enter_a_full_queue_up_to_twice_its_size() {
    let scene = Scene::new().await;
    let other = Arc::new(store(&scene.cells, "ccc"));
    let mut tasks = JoinSet::new();
    for number in 0..300 {
        let (other, mut request) = (Arc::clone(&other), request(number));
        request.wait = Some(Wait::new(1, Some(1), Duration::from_secs(9)));
        tasks.spawn(async move { other.acquire(CallContext::NORMAL, &request).await.unwrap() });
    }
    tasks.join_all().await;
    // Their heartbeats cost the last ones no place.
    sleep(Duration::from_millis(200)).await;
    assert_eq!(scene.locks[0].inspect().await.unwrap().waiting(), 2 * ROOM);
}

/// A value that has no room for readers may have some for writers.
#[test]
fn a_writer_asks_the_store_right_after_the_refused_readers_before_it() {
    use leasehold_core::{Attempt, Busy, Instant, Mode};

    use crate::backend::{
        Event, common::clients::listeners::Listeners, register::overflow::Overflow,
    };
    let listeners = Arc::new(Listeners::default());
    let mut events = listeners.attach(&request(0).owner.client());
    let (overflow, now) = (Overflow::new(listeners), Instant::ORIGIN);
    let waiter = |number, mode| {
        let mut request = request(number);
        request.mode = mode;
        request.wait = Some(Wait::new(0, None, Duration::from_secs(9)));
        request
    };
    let busy = Attempt::Busy(Busy::new(Duration::from_secs(1), None));
    overflow.answered(&waiter(0, Mode::Read), &busy, now);
    let asks = |number, mode| overflow.intercept(&mut waiter(number, mode), now).is_none();
    assert!(!asks(1, Mode::Read));
    assert!(!asks(2, Mode::Exclusive));
    let woken = Vec::from_iter(std::iter::from_fn(|| events.try_recv().ok()));
    let again = |number| Event::Again {
        owner: request(number).owner,
    };
    assert_eq!(woken, [again(0), again(1), again(2)]);
    assert!(asks(2, Mode::Exclusive));
}
