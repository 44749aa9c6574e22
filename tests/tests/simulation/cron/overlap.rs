//! Runs that release the lock before their work begins, as with `--allow-overlap`.

use super::*;

impl Fleet {
    /// A call of a job that is due every minute.
    async fn start(&self, minute: u32) -> Option<JobGuard> {
        let job = job(&self.at(MINUTE * minute).await, "* * * * *");
        let run = job.call().await.unwrap().into_run()?;
        run.detach().await;
        Some(run)
    }
}

#[tokio::test(start_paused = true)]
async fn each_occurrence_starts_once_beside_the_earlier_runs_and_a_gap_is_a_miss() {
    for fleet in fleets() {
        let mut running = Vec::new();
        for minute in [0, 1, 2, 5] {
            running.push(fleet.start(minute).await.unwrap());
            assert!(fleet.start(minute).await.is_none());
            let record = fleet.record().await;
            let run = &record.last_run;
            assert_eq!(
                (run.outcome, &record.last_success),
                (JobOutcome::Running, &None)
            );
            assert!(!record.has_failed() && !record.is_overdue());
            assert_eq!(
                record.last_miss.map(|it| it.count),
                (minute == 5).then_some(2)
            );
        }
        for run in running {
            run.finish(JobEnding::Succeeded).await.unwrap();
        }
        let record = fleet.record().await;
        assert_eq!(record.last_success, Some(record.last_run));
        assert_eq!(fleet.extra_entries().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_replaces_its_own_start_and_keeps_the_success_before_it() {
    for (has_status, fleet) in both_ways() {
        let first = fleet.start(0).await.unwrap();
        let token = first.guard().fencing_token();
        first.finish(JobEnding::Succeeded).await.unwrap();
        let run = fleet.start(1).await.unwrap();
        let ending = match has_status {
            true => JobEnding::Failed(Some(3)),
            false => terminated(None, false),
        };
        run.finish(ending).await.unwrap();
        let record = fleet.record().await;
        let expected = match has_status {
            true => (JobOutcome::Failed, Some(3)),
            false => (JobOutcome::Terminated, None),
        };
        assert_eq!((record.last_run.outcome, record.last_run.status), expected);
        let success = record.last_success.unwrap();
        assert_eq!(success.fencing_token, token);
        let next = fleet.start(2).await.unwrap();
        next.finish(JobEnding::Succeeded).await.unwrap();
        let failure = fleet.record().await.last_finished.unwrap();
        assert_eq!((failure.outcome, failure.status), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_an_overtaken_run_alerts_for_fifteen_minutes_after_its_end() {
    for fleet in fleets() {
        let mut slow = fleet.start(0).await;
        let fail = |run: JobGuard, status| run.finish(JobEnding::Failed(Some(status)));
        let mut alerts = Vec::new();
        for minute in 1..40 {
            let run = fleet.start(minute).await.unwrap();
            let token = run.guard().fencing_token();
            match minute {
                3..6 => fail(run, 1).await.unwrap(),
                _ => run.finish(JobEnding::Succeeded).await.unwrap(),
            }
            if minute == 10 {
                fail(slow.take().unwrap(), 2).await.unwrap();
            }
            let record = fleet.record().await;
            assert_eq!(record.last_run.fencing_token, token);
            let status = record.last_finished.as_ref().unwrap().status;
            alerts.extend(record.has_failed().then(|| (minute, status.unwrap())));
            assert!(fleet.extra_entries().await <= 4, "{minute}");
        }
        let expected = (3..=25).map(|it| (it, if it < 10 { 1 } else { 2 }));
        assert_eq!(alerts, Vec::from_iter(expected));
        assert_eq!(fleet.extra_entries().await, 1, "the failure");
        assert_eq!(fleet.record().await.last_failure.unwrap().status, Some(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_alerts_until_fifteen_minutes_after_a_later_run_has_noticed_it() {
    for fleet in fleets() {
        let process = fleet.process(fleet.now());
        let run = start(&job(&process.client, "* * * * *"), false).await;
        run.as_ref().unwrap().as_ref().unwrap().detach().await;
        let mut alerts = Vec::new();
        for minute in 1..30 {
            let next = fleet.start(minute).await.unwrap();
            next.finish(JobEnding::Succeeded).await.unwrap();
            (minute == 5).then(|| process.crash_after(0));
            fleet.at(MINUTE * minute + SECOND * 45).await;
            alerts.extend(fleet.record().await.has_failed().then_some(minute));
            assert!(fleet.extra_entries().await <= 1, "{minute}");
        }
        assert_eq!(alerts, Vec::from_iter(5..=20));
        let failure = fleet.record().await.last_failure.unwrap();
        assert_eq!(
            (failure.outcome, failure.started_at < new_year() + SECOND),
            (JobOutcome::Crashed, true)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_was_only_cut_off_clears_the_report_of_its_crash() {
    for (ends_meanwhile, fleet) in both_ways() {
        let process = fleet.process(fleet.now());
        let run = start(&job(&process.client, "@hourly"), false).await;
        let mut run = run.unwrap();
        run.as_ref().unwrap().detach().await;
        let meanwhile = async {
            let manual = job(&fleet.at(MINUTE * 2).await, "@hourly");
            manual
                .run_now(async |_| Ok::<_, ()>(()))
                .await
                .unwrap()
                .unwrap();
            assert!(fleet.record().await.has_failed());
            if let Some(run) = run.take_if(|_| ends_meanwhile) {
                run.finish(JobEnding::Succeeded).await.unwrap();
            }
        };
        tokio::join!(biased; process.disconnect_after(0, MINUTE * 3), meanwhile);
        sleep(MINUTE).await;
        let record = fleet.record().await;
        assert!(
            record.is_healthy() && record.last_failure.is_none(),
            "{record:?}"
        );
        assert_eq!(record.overlapping_run.is_some(), !ends_meanwhile);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_dropped_has_failed() {
    for fleet in fleets() {
        drop(fleet.start(0).await);
        sleep(SECOND).await;
        assert_eq!(fleet.record().await.last_run.outcome, JobOutcome::Failed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_at_any_step_starts_no_occurrence_twice_and_delays_the_work_briefly() {
    for (requests, fleet) in (0..12).flat_map(|it| fleets().map(move |fleet| (it, fleet))) {
        let process = fleet.process(fleet.now());
        let first = job(&process.client, "@daily");
        let start = async {
            let run = first.call().await.ok()?.into_run()?;
            let began = fleet.now();
            run.detach().await;
            assert!(fleet.now() < began + SECOND * 15, "{requests}");
            Some(run)
        };
        let ((), started) = tokio::join!(biased; process.disconnect_after(requests, MINUTE), start);
        let again = call(&job(&fleet.at(MINUTE * 10).await, "@daily")).await;
        assert_eq!(started.is_some(), again.is_none(), "{requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_never_started_frees_only_its_own_claim() {
    for (is_overtaken, fleet) in both_ways() {
        let unstarted = fleet.start(0).await.unwrap();
        if is_overtaken {
            let manual = job(&fleet.client(), "* * * * *").call_now().await;
            manual.unwrap().detach().await;
        }
        unstarted.finish(JobEnding::NotStarted(None)).await.unwrap();
        assert_eq!(fleet.start(0).await.is_some(), !is_overtaken);
        assert!(fleet.start(0).await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_detached_run_is_not_retried() {
    for fleet in fleets() {
        let retried = |client| job(&client, "@hourly").with_retry_failed(true);
        let run = start(&retried(fleet.client()), false).await.unwrap();
        run.as_ref().unwrap().detach().await;
        assert_eq!(call(&retried(fleet.at(MINUTE * 10).await)).await, None);
    }
}
