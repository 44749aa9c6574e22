//! An operator's pause: what it skips, and what monitors see.

use leasehold::{JobCall, SkipReason};

use super::*;

impl Fleet {
    async fn host(&self, minute: u32) -> OncePer {
        job(&self.at(MINUTE * minute).await, "@hourly")
    }

    /// Returns how many occurrences the pause skips.
    async fn pause(&self, minute: u32, duration: Duration) -> usize {
        let client = self.at(MINUTE * minute).await;
        let change = client
            .pause_job("job", None, duration, "ops")
            .await
            .unwrap();
        change.unwrap().skipped().count()
    }

    async fn resume(&self, minute: u32) -> bool {
        let client = self.at(MINUTE * minute).await;
        client
            .resume_job("job", None, "ops")
            .await
            .unwrap()
            .is_some()
    }
}

async fn reason(job: OncePer) -> SkipReason {
    match job.call().await.unwrap() {
        JobCall::Skipped(skip) => skip.reason(),
        JobCall::Run(_) => panic!("the call is not skipped"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_skips_only_its_own_occurrences_and_never_alerts() {
    for (are_hosts_down, fleet) in both_ways() {
        let mut hours = Vec::new();
        for minute in (0..=480).step_by(5) {
            let hourly = fleet.host(minute).await.with_retry_failed(true);
            match minute {
                10 => assert_eq!(fleet.pause(minute, HOUR * 2).await, 2),
                170 => assert_eq!(fleet.pause(minute, MINUTE * 20).await, 1),
                250 => assert_eq!(fleet.pause(minute, DAY).await, 24),
                310 => assert_eq!(fleet.pause(minute, HOUR * 3).await, 4),
                320 => hourly
                    .run_now(async |_| Ok::<_, ()>(()))
                    .await
                    .unwrap()
                    .unwrap(),
                365 => assert!(fleet.resume(minute).await),
                370 => assert!(!fleet.resume(minute).await),
                _ => {}
            }
            if !are_hosts_down || [0, 240, 420, 480].contains(&minute) {
                let ran = call(&hourly).await;
                hours.extend(ran.map(|it| (it.as_secs() / 3600, minute)));
            }
            let record = fleet.record().await;
            assert!(
                record.is_healthy() && record.last_miss.is_none(),
                "{minute}: {record:?}"
            );
            let is_paused = matches!(minute, 10..130 | 170..190 | 250..365);
            assert_eq!(record.pause.is_some(), is_paused, "{minute}");
            assert!(!hourly.is_due().await.unwrap(), "{minute}");
        }
        assert_eq!(hours, [(0, 0), (4, 240), (7, 420), (8, 480)]);
        assert_eq!(fleet.extra_entries().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_excuses_no_occurrence_before_or_after_it() {
    for (is_overdue, fleet) in both_ways() {
        call(&fleet.host(0).await).await.unwrap();
        let minute = if is_overdue { 110 } else { 70 };
        let skipped = fleet.pause(minute, HOUR).await;
        assert_eq!(skipped, if is_overdue { 1 } else { 2 });
        fleet.at(MINUTE * 210).await;
        assert_eq!(fleet.record().await.is_overdue(), is_overdue);
        fleet.at(MINUTE * 220).await;
        assert!(fleet.record().await.is_overdue());
        call(&fleet.host(240).await).await.unwrap();
        let miss = fleet.record().await.last_miss.unwrap();
        assert_eq!(miss.count, 1 + u32::from(is_overdue));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_a_waiting_call_and_not_the_run_before_it() {
    for fleet in fleets() {
        let run = start(&fleet.host(0).await, false).await.unwrap().unwrap();
        let waiting = fleet.host(60).await.with_wait(HOUR);
        let (reason, _) = tokio::join!(biased; reason(waiting), fleet.pause(62, MINUTE));
        assert_eq!(reason, SkipReason::Paused);
        run.finish(JobEnding::Succeeded).await.unwrap();
        assert!(fleet.record().await.last_skip.is_some());
        assert_eq!(call(&fleet.host(70).await).await, None);
        assert_eq!(call(&fleet.host(120).await).await, Some(HOUR * 2));
        assert_eq!(fleet.record().await.last_skip, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_needs_no_record() {
    for (is_forgotten, fleet) in both_ways() {
        call(&fleet.host(0).await.with_record(is_forgotten))
            .await
            .unwrap();
        fleet.pause(10, DAY).await;
        assert_eq!(
            fleet.client().forget_job("job").await.unwrap(),
            is_forgotten
        );
        assert_eq!(
            reason(fleet.host(15).await).await,
            SkipReason::AlreadyStarted
        );
        assert_eq!(reason(fleet.host(180).await).await, SkipReason::Paused);
        let pause = fleet.client().job_pause("job").await.unwrap().unwrap();
        assert!(pause.by.starts_with("ops@"));
        assert_eq!(fleet.pause(185, HOUR).await, 4);
        assert!(fleet.resume(190).await);
        assert_eq!(call(&fleet.host(240).await).await, Some(HOUR * 4));
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_resume_uncovers_nothing_and_can_be_repeated() {
    for requests in 0..20 {
        for fleet in fleets() {
            call(&fleet.host(0).await).await.unwrap();
            fleet.pause(10, DAY).await;
            fleet.at(MINUTE * 61).await;
            let operator = fleet.process(fleet.now());
            operator.crash_after(requests);
            let _ = timeout(MINUTE, operator.client.resume_job("job", None, "ops")).await;
            assert!(requests < 19 || !operator.has_crashed());
            assert_eq!(call(&fleet.host(65).await).await, None, "{requests}");
            fleet.resume(70).await;
            assert_eq!(fleet.record().await.pause, None, "{requests}");
            assert_eq!(call(&fleet.host(120).await).await, Some(HOUR * 2));
            assert!(fleet.record().await.is_healthy(), "{requests}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_never_run_is_paused_by_its_schedule() {
    for fleet in fleets() {
        let (client, hourly) = (
            fleet.at(MINUTE * 40).await,
            Cron::new("@hourly", "UTC").unwrap(),
        );
        let change = client.pause_job("job", Some(&hourly), HOUR * 3, "ops");
        let change = change.await.unwrap().unwrap();
        assert_eq!((change.skipped().count(), change.unfinished), (3, None));
        assert_eq!(reason(fleet.host(60).await).await, SkipReason::Paused);
        // A manual run starts the record, which must know of the pause.
        let manual = fleet.host(70).await;
        manual
            .run_now(async |_| Ok::<_, ()>(()))
            .await
            .unwrap()
            .unwrap();
        fleet.at(MINUTE * 215).await;
        let record = fleet.record().await;
        assert!(record.pause.is_some() && record.is_healthy(), "{record:?}");
        assert_eq!(call(&fleet.host(240).await).await, Some(HOUR * 4));
        assert_eq!(fleet.record().await.last_miss, None);
    }
}

const MINUTES_PER_DAY: u32 = 24 * 60;

#[tokio::test(start_paused = true)]
async fn a_pause_of_weeks_keeps_the_last_runs_also_if_it_is_extended() {
    for (has_crashed, fleet) in both_ways() {
        call(&fleet.host(0).await).await.unwrap();
        fleet.at(HOUR).await;
        let process = fleet.process(fleet.now());
        let run = job(&process.client, "@hourly").call().await.unwrap();
        sleep(MINUTE * 20).await;
        if has_crashed {
            process.crash_after(0);
        } else {
            let run = run.into_run().unwrap();
            run.finish(JobEnding::Failed(Some(3))).await.unwrap();
        }
        fleet.at(MINUTE * 90).await;
        let before = fleet.record().await;
        assert!(before.has_failed() && before.last_success.is_some());
        for day in 0..60 {
            let minute = day * MINUTES_PER_DAY + 90;
            if day % 20 == 0 {
                fleet.pause(minute, DAY * 21).await;
            }
            fleet.at(MINUTE * (minute + 1)).await;
            let record = fleet.record().await;
            assert_eq!(record.last_run, before.last_run, "{day}");
            assert_eq!(record.last_success, before.last_success, "{day}");
            assert!(record.pause.is_some() && !record.is_overdue(), "{day}");
        }
        let entries = fleet.client().inspect("leasehold-job.job").await.unwrap();
        assert_eq!(entries.holders.len(), 3, "two runs and the pause");
        let first = 61 * MINUTES_PER_DAY + 120;
        assert_eq!(call(&fleet.host(first).await).await, Some(MINUTE * first));
        let record = fleet.record().await;
        assert!(record.is_healthy() && record.last_miss.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn pauses_of_over_a_year_keep_the_last_run() {
    for fleet in fleets() {
        call(&fleet.host(0).await).await.unwrap();
        let before = fleet.record().await;
        for day in [0, 250] {
            fleet.pause(day * MINUTES_PER_DAY + 10, DAY * 300).await;
        }
        fleet.at(DAY * 540).await;
        let record = fleet.record().await;
        assert!(
            record.last_run == before.last_run && record.is_healthy(),
            "{record:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_ends_during_a_long_pause_stays_on_record() {
    for (is_manual, fleet) in both_ways() {
        let mut run = start(&fleet.host(0).await, false).await.unwrap().unwrap();
        fleet.pause(10, DAY * 30).await;
        if is_manual {
            run.finish(JobEnding::Succeeded).await.unwrap();
            run = start(&fleet.host(20).await, true).await.unwrap().unwrap();
        }
        fleet.at(MINUTE * 30).await;
        assert_eq!(fleet.record().await.last_run.outcome, JobOutcome::Running);
        run.finish(JobEnding::Succeeded).await.unwrap();
        let before = fleet.record().await;
        fleet.at(DAY * 30).await;
        let record = fleet.record().await;
        assert!(record.is_healthy() && record.last_run == before.last_run);
        // Nobody runs the job after its pause.
        fleet.at(DAY * 31).await;
        assert!(fleet.record().await.is_overdue());
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_pause_keeps_an_earlier_pause_that_excuses_the_time_before_it() {
    for (is_called, fleet) in both_ways() {
        call(&fleet.host(0).await).await.unwrap();
        fleet.pause(10, HOUR * 2).await;
        if is_called {
            assert_eq!(reason(fleet.host(120).await).await, SkipReason::Paused);
        }
        fleet.pause(170, DAY * 30).await;
        fleet.at(DAY * 30).await;
        let record = fleet.record().await;
        assert!(record.is_healthy(), "{record:?}");
        assert_eq!(record.last_skip.is_some(), is_called);
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_pause_copies_no_entry() {
    for fleet in fleets() {
        call(&fleet.host(0).await).await.unwrap();
        fleet.pause(10, DAY * 3).await;
        let entries = fleet.client().inspect("leasehold-job.job").await.unwrap();
        assert!(entries.holders.iter().all(|it| !it.value.contains("lag=")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_resume_reports_the_schedule_that_hosts_have_called_last() {
    for (is_faster, fleet) in both_ways() {
        let [old, new] = if is_faster {
            ["@daily", "@hourly"]
        } else {
            ["@hourly", "0 */3 * * *"]
        };
        call(&job(&fleet.client(), old)).await.unwrap();
        fleet.pause(10, DAY * 2).await;
        let changed = job(&fleet.at(HOUR * 3).await, new);
        assert_eq!(reason(changed).await, SkipReason::Paused);
        let client = fleet.at(MINUTE * 190).await;
        let change = client.resume_job("job", None, "ops").await.unwrap();
        let next = HOUR * if is_faster { 4 } else { 6 };
        assert_eq!(change.unwrap().next_run(), Some(new_year() + next));
    }
}
