//! The reason that a skipped call gives.

use leasehold::{JobCall, SkipReason};

use super::*;

/// With the holder's owner.
async fn reason(job: OncePer) -> (SkipReason, Option<String>) {
    let JobCall::Skipped(skip) = job.call().await.unwrap() else {
        panic!("the call is not skipped");
    };
    (skip.reason(), skip.holder().map(|it| it.value.clone()))
}

#[tokio::test(start_paused = true)]
async fn a_cron_call_tells_a_run_from_a_pause_and_a_passed_deadline() {
    for (retry, fleet) in both_ways() {
        let hourly = async |at| {
            let job = job(&fleet.at(at).await, "@hourly");
            job.with_skip_if_busy(true).with_retry_failed(retry)
        };
        let started = (SkipReason::AlreadyStarted, None);
        let run = start(&hourly(SECOND).await, false).await.unwrap().unwrap();
        assert_eq!(reason(hourly(MINUTE).await).await, started);
        run.finish(JobEnding::Succeeded).await.unwrap();
        assert_eq!(reason(hourly(MINUTE * 20).await).await, started);
        let late = reason(hourly(MINUTE * 40).await).await;
        assert_eq!(late, (SkipReason::PastDeadline, None));
        let pause = fleet.at(HOUR).await.lock("job").acquire().await.unwrap();
        for (at, expected) in [(HOUR, SkipReason::Taken), (HOUR * 2, SkipReason::Busy)] {
            let owner = Some(pause.owner().to_string());
            assert_eq!(reason(hourly(at).await).await, (expected, owner));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_tells_a_run_from_another_holder() {
    for fleet in fleets() {
        let hourly = || fleet.client().lock("job").once_per(HOUR);
        let run = start(&hourly(), false).await.unwrap().unwrap();
        assert_eq!(reason(hourly()).await, (SkipReason::AlreadyStarted, None));
        run.finish(JobEnding::Succeeded).await.unwrap();
        assert_eq!(reason(hourly()).await, (SkipReason::AlreadyStarted, None));
        let other = fleet.at(HOUR).await.lock("job").acquire().await.unwrap();
        let owner = Some(other.owner().to_string());
        assert_eq!(reason(hourly()).await, (SkipReason::Taken, owner));
    }
}
