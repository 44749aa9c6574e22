//! The attempt for schedulers that bring their own timing, such as ShedLock.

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
    }
}
