//! How long a run keeps its name taken, after a late start or a pause.

use std::time::Duration;

use leasehold::{Lock, OncePer, backend::memory::Memory};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{DAY, Store};

const PERIOD: Duration = Duration::from_secs(400);

fn new_lock(ttl: u64) -> Lock {
    let client = Store::Memory(Memory::new()).client(0, DAY);
    client.lock("job").with_ttl(Duration::from_secs(ttl))
}

/// Leaves a holder that has run for `age` and crashed just now, so its lease has one TTL left.
async fn crash(lock: &Lock, age: Duration) {
    let guard = lock.acquire().await.unwrap();
    sleep(age).await;
    guard.extend(guard.ttl().get()).await.unwrap();
    drop(guard.into_lease().await.unwrap());
}

/// Whether the job ran.
async fn run(job: &OncePer) -> bool {
    let outcome = job.run(async |_| Ok::<_, ()>(())).await;
    outcome.unwrap().unwrap().is_some()
}

/// The seconds for which a run that waited `ttl` for a crashed holder keeps its name.
async fn hold_after_late_start(ttl: u64, retry: bool, unaligned: bool) -> u64 {
    let lock = new_lock(ttl);
    crash(&lock, PERIOD * 2).await;
    let job = lock.once_per(PERIOD).with_retry_failed(retry);
    assert!(run(&job.unaligned(unaligned)).await);
    let status = lock.inspect().await.unwrap();
    status.holders[0].remaining.unwrap().as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_late_start_shortens_an_aligned_hold_to_no_less_than_a_tenth() {
    for retry in [false, true] {
        let hold = hold_after_late_start(60, retry, false).await;
        assert!((138..=140).contains(&hold), "{hold}");
        assert_eq!(hold_after_late_start(190, retry, false).await, 40);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_start_does_not_shorten_an_unaligned_hold() {
    for retry in [false, true] {
        assert_eq!(hold_after_late_start(60, retry, true).await, 400);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_costs_no_run_unless_it_can_hide_a_success() {
    // A holder of an earlier period; a pause that ends before a hold would; an unaligned job.
    for (age, pause, unaligned) in [(201, 100, false), (0, 190, false), (0, 500, true)] {
        let lock = new_lock(20);
        crash(&lock, Duration::from_secs(age)).await;
        let job = lock.once_per(PERIOD).with_retry_failed(true);
        let job = job.unaligned(unaligned);
        let mut paused = Box::pin(run(&job));
        let undecided = timeout(Duration::from_millis(100), &mut paused);
        assert!(undecided.await.is_err());
        sleep(Duration::from_secs(pause)).await;
        assert!(paused.await, "{age} {pause}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_interval_timer_runs_on_every_tick() {
    let job = new_lock(20).once_per(PERIOD).unaligned(true);
    let start = Instant::now();
    for tick in 0..100 {
        // Every other call is early, relative to the previous one.
        let latency = Duration::from_millis(50) * ((tick + 1) % 2);
        sleep_until(start + PERIOD * tick + latency).await;
        assert!(run(&job).await, "tick {tick}");
    }
}
