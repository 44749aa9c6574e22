//! Runs that end during an outage, in a process that exits once it has finished them.

use leasehold::CancellationToken;
use tokio::time::Instant;

use super::*;

/// Longer than the minimum hold of a success, which is 5 min.
const TTL: Duration = Duration::from_secs(600);

fn daily(client: &Client) -> OncePer {
    let cron = Cron::new("@daily", "UTC").unwrap();
    let job = client.lock("job").with_ttl(TTL).cron(cron);
    job.with_record(true).with_retry_failed(true)
}

#[tokio::test(start_paused = true)]
async fn a_success_is_stored_after_an_outage_and_the_other_host_never_repeats_it() {
    let outages = [20, 400, 401, 402, 403].map(Duration::from_secs);
    for (outage, requests) in (0..6).flat_map(|it| outages.map(|outage| (outage, it))) {
        for fleet in fleets() {
            let process = fleet.process(fleet.now());
            let run = start(&daily(&process.client), false)
                .await
                .unwrap()
                .unwrap();
            let other = daily(&fleet.at(SECOND * 5).await);
            let finish = async {
                let finished =
                    run.finish_with_retries(JobEnding::Succeeded, CancellationToken::new());
                finished.await.unwrap();
                assert!(fleet.now() < new_year() + outage + SECOND * 10);
                process.crash_after(0);
            };
            let outage_ends = process.disconnect_after(requests, outage);
            let (_, _, ran) = tokio::join!(biased; outage_ends, finish, call(&other));
            let later = call(&daily(&fleet.at(TTL * 2).await)).await;
            assert_eq!((ran, later), (None, None), "{outage:?} {requests}");
            let run = fleet.record().await.last_run;
            assert_eq!(run.outcome, JobOutcome::Succeeded, "{outage:?} {requests}");
            assert!(run.duration.unwrap() < SECOND * 6);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_frees_all_its_locks_after_an_outage_and_is_retried() {
    for fleet in fleets() {
        let process = fleet.process(fleet.now());
        let job = |client: &Client| daily(client).with_record(false).with_also(["data"]);
        let run = start(&job(&process.client), false).await.unwrap().unwrap();
        sleep(SECOND).await;
        let finish = run.finish_with_retries(JobEnding::Failed(None), CancellationToken::new());
        let ((), finished) = tokio::join!(biased; process.disconnect_after(0, MINUTE), finish);
        finished.unwrap();
        process.crash_after(0);
        assert!(call(&job(&fleet.client())).await.is_some());
        assert!(fleet.now() < new_year() + MINUTE + SECOND * 5);
    }
}

#[tokio::test(start_paused = true)]
async fn retries_end_with_the_lease_or_when_stopped_and_other_callers_make_none() {
    for (stop_after, expected) in [(None, 5..9), (Some(MINUTE), 60..66), (Some(HOUR), 590..605)] {
        let fleet = Fleet::new(false, new_year());
        let process = fleet.process(fleet.now());
        let run = start(&daily(&process.client), false)
            .await
            .unwrap()
            .unwrap();
        let (stop, began) = (CancellationToken::new(), Instant::now());
        let finish = async {
            let finished = match stop_after {
                Some(_) => {
                    run.finish_with_retries(JobEnding::Succeeded, stop.clone())
                        .await
                }
                None => run.finish(JobEnding::Succeeded).await,
            };
            let waited = began.elapsed().as_secs();
            assert!(finished.is_err() && expected.contains(&waited), "{waited}");
        };
        let signal = async {
            sleep(stop_after.unwrap_or_default()).await;
            stop.cancel();
        };
        tokio::join!(biased; process.disconnect_after(0, HOUR), finish, signal);
    }
}
