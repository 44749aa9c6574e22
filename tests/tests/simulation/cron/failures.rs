//! The last failure, which a record keeps after the job has recovered.

use leasehold::JobRun;

use super::{fleet::Process, *};

const FAILED: JobEnding = JobEnding::Failed(Some(3));

impl Fleet {
    /// A run of an hourly job, whose start is on record.
    async fn begin(&self, hour: u32) -> (Process, JobGuard) {
        self.at(HOUR * hour).await;
        let process = self.process(self.now());
        let run = start(&job(&process.client, "@hourly"), false).await;
        sleep(SECOND).await;
        (process, run.unwrap().unwrap())
    }

    /// Returns how many requests the run has sent.
    async fn end_with(&self, hour: u32, ending: JobEnding) -> i64 {
        let (process, run) = self.begin(hour).await;
        run.finish(ending).await.unwrap();
        process.requests()
    }

    async fn crash(&self, hour: u32) {
        let (process, _run) = self.begin(hour).await;
        process.crash_after(0);
        sleep(MINUTE * 10).await;
    }

    /// The hour, the outcome and the status of the last failure.
    async fn last_failure(&self) -> Option<(u64, JobOutcome, Option<i32>)> {
        let run = self.record().await.last_failure?;
        Some((hour_of(&run), run.outcome, run.status))
    }
}

fn hour_of(run: &JobRun) -> u64 {
    run.started_at.duration_since(new_year()).unwrap().as_secs() / 3600
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_failure_stays_after_a_recovery_until_the_next_one() {
    for fleet in fleets() {
        fleet.end_with(0, JobEnding::Succeeded).await;
        assert_eq!(fleet.last_failure().await, None);
        for (hour, ending, outcome, status) in [
            (1, Some(FAILED), JobOutcome::Failed, Some(3)),
            (4, None, JobOutcome::Crashed, None),
            (
                7,
                Some(terminated(None, false)),
                JobOutcome::Terminated,
                None,
            ),
        ] {
            match ending {
                Some(ending) => drop(fleet.end_with(hour, ending).await),
                None => fleet.crash(hour).await,
            }
            let expected = Some((hour.into(), outcome, status));
            assert_eq!(fleet.last_failure().await, expected);
            for later in [1, 2] {
                fleet.end_with(hour + later, JobEnding::Succeeded).await;
                assert_eq!(fleet.last_failure().await, expected);
                assert!(fleet.record().await.is_healthy());
                assert_eq!(fleet.extra_entries().await, 0);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_stops_running_fails_its_check_for_a_year() {
    for (is_cron, fleet) in both_ways() {
        let hourly = match fleet.client() {
            client if is_cron => job(&client, "@hourly"),
            client => client.lock("job").once_per(HOUR).with_record(true),
        };
        assert!(
            hourly
                .run(async |_| Err::<(), _>(()))
                .await
                .unwrap()
                .is_err()
        );
        fleet.at(DAY * 365).await;
        let monitor = fleet.process(fleet.now());
        monitor.hide_ages();
        let record = monitor.client.job("job").await.unwrap().unwrap();
        assert!(record.has_failed() && record.is_overdue());
        assert_eq!(hour_of(&record.last_run), 0);
        assert_eq!(fleet.at(DAY * 367).await.job("job").await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_reports_its_success_late_does_not_displace_the_failure() {
    for fleet in fleets() {
        fleet.end_with(0, FAILED).await;
        let (process, run) = fleet.begin(1).await;
        let meanwhile = async {
            let _ = run.finish(JobEnding::Succeeded).await;
            let manual = job(&fleet.at(MINUTE * 70).await, "@hourly");
            let next = manual.call_now().await.unwrap();
            sleep(SECOND).await;
            assert_eq!(
                fleet.last_failure().await,
                Some((1, JobOutcome::Crashed, None))
            );
            next
        };
        let outage = process.disconnect_after(0, MINUTE * 15);
        let ((), next) = tokio::join!(biased; outage, meanwhile);
        sleep(MINUTE).await;
        let expected = Some((0, JobOutcome::Failed, Some(3)));
        assert_eq!(fleet.last_failure().await, expected);
        next.finish(JobEnding::Succeeded).await.unwrap();
        assert_eq!(fleet.last_failure().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_recorded_after_its_successor_counts_no_misses_from_the_failure() {
    for (requests, fleet) in (1..12).flat_map(|it| fleets().map(move |fleet| (it, fleet))) {
        fleet.end_with(0, FAILED).await;
        for hour in 1..4 {
            fleet.end_with(hour, JobEnding::Succeeded).await;
        }
        fleet.at(HOUR * 4).await;
        let process = fleet.process(fleet.now());
        let outage = process.disconnect_after(requests, MINUTE * 65);
        let delayed = async {
            let run = start(&job(&process.client, "@hourly"), false).await;
            sleep(MINUTE * 70).await;
            if let Ok(Some(run)) = run {
                let _ = run.finish(JobEnding::Succeeded).await;
            }
        };
        let next = async {
            fleet.end_with(5, JobEnding::Succeeded).await;
            fleet.record().await.last_miss.is_some()
        };
        let ((), (), missed) = tokio::join!(biased; outage, delayed, next);
        assert_eq!(
            fleet.record().await.last_miss.is_some(),
            missed,
            "{requests}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_whose_start_was_not_removed_is_no_failure() {
    for (requests, fleet) in (1..8).flat_map(|it| fleets().map(move |fleet| (it, fleet))) {
        fleet.end_with(0, FAILED).await;
        let (process, run) = fleet.begin(1).await;
        process.crash_after(requests);
        let _ = run.finish(JobEnding::Succeeded).await;
        fleet.at(MINUTE * 90).await;
        let hour = u64::from(fleet.record().await.has_failed());
        assert!(requests < 4 || hour == 0);
        fleet.end_with(2, JobEnding::Succeeded).await;
        assert_eq!(fleet.last_failure().await.unwrap().0, hour, "{requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_crashes_beside_a_failure_leave_few_entries() {
    for fleet in fleets() {
        fleet.end_with(0, FAILED).await;
        fleet.end_with(1, JobEnding::Succeeded).await;
        for hour in 2..8 {
            fleet.crash(hour).await;
            assert_eq!(fleet.last_failure().await.unwrap().0, u64::from(hour));
            assert!(fleet.extra_entries().await <= 1, "{hour}");
        }
        fleet.end_with(8, JobEnding::Succeeded).await;
        assert_eq!(
            fleet.last_failure().await,
            Some((7, JobOutcome::Crashed, None))
        );
        assert_eq!(fleet.extra_entries().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_did_not_start_neither_is_the_last_failure_nor_displaces_it() {
    for fleet in fleets() {
        fleet.end_with(0, FAILED).await;
        fleet.end_with(1, JobEnding::Succeeded).await;
        let missing = job(&fleet.at(HOUR * 2).await, "@hourly");
        missing.fail_to_start(127).await.unwrap();
        assert!(fleet.record().await.last_run.unstarted);
        let expected = Some((0, JobOutcome::Failed, Some(3)));
        assert_eq!(fleet.last_failure().await, expected);
        fleet.end_with(2, JobEnding::Succeeded).await;
        assert_eq!(fleet.last_failure().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn keeping_a_failure_takes_no_further_request() {
    for fleet in fleets() {
        let mut requests = Vec::new();
        for hour in 0..45 {
            let ending = match hour {
                21 | 43 => FAILED,
                _ => JobEnding::Succeeded,
            };
            requests.push(fleet.end_with(hour, ending).await);
        }
        // The second failure removes the first, which was spared when it left the history.
        let further = (20..45).map(|hour| (hour, requests[hour] - requests[20]));
        let further = Vec::from_iter(further.filter(|it| it.1 != 0));
        assert_eq!(further, [(41, -1), (43, 1)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_does_not_outlast_the_success_after_it() {
    for fleet in fleets() {
        let weekdays = async |day| job(&fleet.at(DAY * day).await, "0 0 * * 1-5");
        let friday = start(&weekdays(1).await, false).await.unwrap().unwrap();
        friday.finish(FAILED).await.unwrap();
        call(&weekdays(4).await).await.unwrap();
        for day in [15, 369] {
            fleet.at(DAY * day).await;
            let record = fleet.record().await;
            assert!(!record.has_failed() && record.is_overdue(), "{day}");
        }
    }
}
