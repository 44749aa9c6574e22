//! Confirming that a crashed holder has expired: for a job with several locks, and for schedulers
//! that bring their own timing, such as ShedLock.

use leasehold::{LockRequest, MultiGuard};
use tokio::time::Instant;

use super::*;

async fn attempt(client: &Client, min_hold: Duration) -> Option<MultiGuard> {
    let mut request = LockRequest::new(["job"]);
    (request.confirm_expiry, request.min_hold) = (true, Some(min_hold));
    match client.acquire(&request).await {
        Err(error) if error.kind() == ErrorKind::Busy => None,
        acquired => Some(acquired.unwrap()),
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_crash_one_of_two_confirming_attempts_runs_and_the_next_period_is_free() {
    // The holds are shorter and longer than the TTL.
    for hold in [SECOND * 10, MINUTE * 50] {
        for fleet in fleets() {
            let crashed = fleet.process(fleet.now());
            let _guard = attempt(&crashed.client, hold).await.unwrap();
            crashed.crash_after(0);
            let run = async |at| {
                let guard = attempt(&fleet.at(at).await, hold).await?;
                guard.release().await.ok()
            };
            let (first, second) = tokio::join!(run(HOUR), run(HOUR + SECOND / 3));
            assert!(first.is_some() != second.is_some(), "{hold:?}");
            assert!(run(HOUR * 2).await.is_some(), "{hold:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_confirming_attempt_does_not_wait_for_a_live_holder() {
    for fleet in fleets() {
        let _guard = attempt(&fleet.client(), MINUTE).await.unwrap();
        let (client, began) = (fleet.at(HOUR).await, Instant::now());
        assert!(attempt(&client, MINUTE).await.is_none());
        assert!(began.elapsed() < SECOND);
        let mut several = LockRequest::new(["a", "b"]);
        several.confirm_expiry = true;
        assert_eq!(several.validate().unwrap_err().kind(), ErrorKind::Invalid);
        let mut rate = LockRequest::new(["a"]);
        rate.mode = leasehold::Mode::permits(2, 1).unwrap();
        (rate.confirm_expiry, rate.min_hold) = (true, Some(MINUTE));
        assert_eq!(rate.validate().unwrap_err().kind(), ErrorKind::Invalid);
    }
}

async fn with_crash_hold(client: &Client, min_hold: Duration) -> Option<MultiGuard> {
    let mut request = LockRequest::new(["job"]);
    (request.confirm_expiry, request.min_hold) = (true, Some(min_hold));
    request.crash_hold = Some(MINUTE * 10);
    match client.acquire(&request).await {
        Err(error) if error.kind() == ErrorKind::Busy => None,
        acquired => Some(acquired.unwrap()),
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_hold_outlasts_the_ttl_and_its_expiry_takes_one_ttl_to_confirm() {
    for fleet in fleets() {
        let crashed = fleet.process(fleet.now());
        let _guard = with_crash_hold(&crashed.client, SECOND).await.unwrap();
        crashed.crash_after(0);
        let early = fleet.at(MINUTE * 9).await;
        assert!(with_crash_hold(&early, SECOND).await.is_none());
        let (client, began) = (fleet.at(MINUTE * 11).await, Instant::now());
        assert!(with_crash_hold(&client, SECOND).await.is_some());
        assert!(began.elapsed() < SECOND * 35);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_cuts_a_crash_hold_to_the_minimum_hold() {
    for fleet in fleets() {
        let run = async |at, min_hold| {
            let guard = with_crash_hold(&fleet.at(at).await, min_hold).await?;
            guard.release().await.ok()
        };
        assert!(run(SECOND, Duration::ZERO).await.is_some());
        assert!(run(SECOND * 2, MINUTE).await.is_some());
        assert!(run(SECOND * 50, MINUTE).await.is_none());
        assert!(run(SECOND * 70, MINUTE).await.is_some());
    }
}

/// Calls a job with three further locks, whose deadline is 30 s.
async fn call_with_locks(client: &Client, ttl: Duration, manual: bool) -> Option<JobGuard> {
    let cron = Cron::new("* * * * *", "UTC").unwrap();
    let job = client.lock("job").with_ttl(ttl).cron(cron).with_wait(HOUR);
    match start(&job.with_also(["a", "b", "z"]), manual).await {
        Err(error) if error.kind() == ErrorKind::Busy => None,
        acquired => acquired.unwrap(),
    }
}

impl Fleet {
    /// The cleanup task of its store lives on, and removes the locks after some minutes.
    async fn crash_with_locks(&self, ttl: Duration, at: Duration) -> JobGuard {
        let process = self.process(self.now());
        let held = call_with_locks(&process.client, ttl, false).await.unwrap();
        self.at(at).await;
        process.crash_after(0);
        held
    }
}

/// The crash comes long before the calls, just before them, and while they wait.
#[tokio::test(start_paused = true)]
async fn a_crash_with_several_locks_delays_the_next_occurrence_by_one_ttl() {
    let (ttl, due) = (SECOND * 15, MINUTE);
    for crash in [1, 59, 63, 65, 67].map(Duration::from_secs) {
        for fleet in fleets() {
            let call = async || call_with_locks(&fleet.at(due).await, ttl, false).await;
            let (_dead, one, other) =
                tokio::join!(biased; fleet.crash_with_locks(ttl, crash), call(), call());
            assert!(one.is_some() != other.is_some(), "{crash:?}");
            assert!(fleet.now() < new_year() + due.max(crash) + ttl + SECOND * 5);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_with_several_locks_delays_a_manual_run_by_one_ttl() {
    let (fleet, ttl) = (Fleet::new(true, new_year()), SECOND * 15);
    let _dead = fleet.crash_with_locks(ttl, SECOND).await;
    let (client, began) = (fleet.at(MINUTE).await, Instant::now());
    assert!(call_with_locks(&client, ttl, true).await.is_some());
    assert!((ttl..ttl + SECOND * 5).contains(&began.elapsed()));
}

#[tokio::test(start_paused = true)]
async fn a_crash_with_several_locks_costs_one_occurrence_if_the_ttl_exceeds_the_deadline() {
    let (fleet, ttl) = (Fleet::new(true, new_year()), SECOND * 40);
    let _dead = fleet.crash_with_locks(ttl, SECOND).await;
    for (minute, runs) in [(1, false), (2, true)] {
        let held = call_with_locks(&fleet.at(MINUTE * minute).await, ttl, false).await;
        assert_eq!(held.is_some(), runs, "{minute}");
    }
}

#[tokio::test(start_paused = true)]
async fn confirming_one_expiry_leaves_the_live_holder_of_another_lock_alone() {
    for (manual, fleet) in both_ways() {
        let dead = fleet.process(fleet.now());
        let lock = dead.client.lock("a").with_ttl(SECOND * 15);
        let _dead = lock.acquire().await.unwrap();
        dead.crash_after(0);
        let lock = fleet.client().lock("b").with_ttl(SECOND * 15);
        let live = lock.acquire().await.unwrap();
        let held = call_with_locks(&fleet.at(MINUTE).await, SECOND * 15, manual).await;
        assert!(held.is_none());
        live.release().await.unwrap();
    }
}
