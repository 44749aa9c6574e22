//! Missed occurrences, and names with two schedules.

use super::*;

impl Fleet {
    /// The count and the time since midnight of the last miss, if it fails the check.
    async fn alert(&self) -> Option<(u32, Duration)> {
        let record = self.record().await;
        let miss = record.last_miss.filter(|_| record.has_missed())?;
        Some((miss.count, miss.last.duration_since(new_year()).unwrap()))
    }

    async fn run(&self, at: Duration, expression: &str) {
        assert!(call(&job(&self.at(at).await, expression)).await.is_some());
    }

    pub(super) async fn entries(&self) -> usize {
        let status = self.client().inspect("leasehold-job.job").await;
        status.unwrap().holders.len()
    }

    /// How many entries the record has beside those of its history.
    pub(super) async fn extra_entries(&self) -> usize {
        let history = self.client().job_history("job").await.unwrap();
        self.entries().await - history.len()
    }
}

#[tokio::test(start_paused = true)]
async fn a_missed_day_alerts_although_the_deadline_is_a_day() {
    for fleet in fleets() {
        let cron = Cron::new("@daily", "UTC")
            .unwrap()
            .with_deadline(DAY)
            .unwrap();
        for day in [0, 1, 3] {
            let lock = fleet.at(DAY * day).await.lock("job");
            call(&lock.cron(cron.clone()).with_record(true))
                .await
                .unwrap();
            assert_eq!(fleet.alert().await, (day == 3).then_some((1, DAY * 2)));
        }
        fleet.at(DAY * 3 + MINUTE * 16).await;
        assert_eq!(fleet.alert().await, None);
        assert_eq!(fleet.record().await.last_miss.unwrap().count, 1);
        assert!(fleet.client().forget_job("job").await.unwrap());
        // The note of the deletion.
        assert_eq!(fleet.entries().await, 1);
    }
}

/// The end of a run may interrupt the write of its note, and only a complete note has a true age.
#[tokio::test(start_paused = true)]
async fn a_monitor_with_a_wrong_clock_sees_a_miss_however_short_the_run() {
    for fleet in fleets() {
        fleet.run(SECOND, "@hourly").await;
        for round in 1..=120 {
            let (at, length) = (HOUR * 2 * round, SECOND / 1000 * (round % 60));
            let job = job(&fleet.at(at).await, "@hourly");
            let work = job.run(async |_| {
                sleep(length).await;
                Ok::<_, ()>(())
            });
            assert_eq!(work.await.unwrap(), Ok(Some(())));
            let monitor = fleet.process(fleet.now() + HOUR * 3).client;
            let record = monitor.job("job").await.unwrap().unwrap();
            assert!(record.has_missed(), "{length:?}");
            fleet.at(at + MINUTE * 10).await;
            let missed = HOUR * (2 * round - 1);
            assert_eq!(fleet.alert().await, Some((1, missed)), "{length:?}");
            assert_eq!(fleet.extra_entries().await, 0, "{length:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_miss_alerts_for_fifteen_minutes_whatever_the_length_of_the_schedule() {
    let minutes: Vec<_> = (0..60).map(|it| it.to_string()).collect();
    for expression in ["* * * * *".into(), format!("{} * * * *", minutes.join(","))] {
        for fleet in fleets() {
            fleet.run(SECOND, &expression).await;
            for minute in 3..=19 {
                fleet.run(MINUTE * minute, &expression).await;
                assert_eq!(
                    fleet.alert().await,
                    (minute < 19).then_some((2, MINUTE * 2))
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_gap_beyond_an_explicit_allowance_alerts() {
    for fleet in fleets() {
        for (minute, is_alert) in [(0, false), (5, false), (20, true), (23, true), (40, true)] {
            let job = job(&fleet.at(MINUTE * minute).await, "* * * * *");
            call(&job.with_overdue_after(MINUTE * 10)).await.unwrap();
            let mut record = fleet.record().await;
            assert_eq!(record.has_missed(), is_alert, "{minute}");
            record.set_overdue_after(HOUR);
            assert!(!record.has_missed());
            record.set_overdue_after(MINUTE);
            assert_eq!(record.has_missed(), minute > 0);
        }
        assert_eq!(fleet.extra_entries().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn no_miss_is_invented() {
    for fleet in fleets() {
        // The first run, a changed schedule, and a run that has left only its marker.
        fleet.run(HOUR, "@hourly").await;
        fleet.run(HOUR * 3, "*/30 * * * *").await;
        let unrecorded = job(&fleet.at(MINUTE * 210).await, "*/30 * * * *");
        call(&unrecorded.with_record(false)).await.unwrap();
        fleet.run(HOUR * 4, "*/30 * * * *").await;
        // A manual run makes up for its own occurrence.
        let manual = job(&fleet.at(MINUTE * 295).await, "*/30 * * * *");
        manual
            .run_now(async |_| Ok::<_, ()>(()))
            .await
            .unwrap()
            .unwrap();
        fleet.run(HOUR * 5, "*/30 * * * *").await;
        fleet.at(MINUTE * 330).await;
        let fast = fleet.process(fleet.now() + DAY).client;
        call(&job(&fast, "*/30 * * * *")).await.unwrap();
        assert_eq!(fleet.record().await.last_miss, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_miss_is_counted_between_skewed_hosts_and_other_spellings() {
    for fleet in fleets() {
        fleet.at(HOUR - MINUTE * 4).await;
        call(&job(&fleet.process(new_year() + HOUR).client, "@hourly"))
            .await
            .unwrap();
        fleet.run(HOUR * 2, "0 * * * *").await;
        assert_eq!(fleet.alert().await, None);
        fleet.run(HOUR * 4, "@hourly").await;
        assert_eq!(fleet.alert().await, Some((1, HOUR * 3)));
        assert!(fleet.record().await.conflicting_schedules.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn schedules_that_alternate_are_a_conflict_until_one_of_them_stops() {
    for fleet in fleets() {
        for hour in 0..60 {
            fleet.run(HOUR * hour, "@hourly").await;
            let conflicts = fleet.record().await.conflicting_schedules;
            let expected = (3..52).contains(&hour).then_some("30 2 * * * UTC");
            assert_eq!(conflicts, Vec::from_iter(expected), "{hour}");
            if [2, 26].contains(&hour) {
                fleet.run(HOUR * hour + MINUTE * 30, "30 2 * * *").await;
            }
            assert!(fleet.extra_entries().await <= 3);
        }
        assert_eq!(
            (fleet.entries().await, fleet.record().await.last_miss),
            (20, None)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_line_that_another_schedule_skips_is_a_conflict() {
    for fleet in fleets() {
        fleet.run(Duration::ZERO, "@hourly").await;
        for minute in 0..5 {
            assert_eq!(
                call(&job(&fleet.at(MINUTE * minute).await, "@daily")).await,
                None
            );
            assert_eq!(fleet.record().await.conflicting_schedules, ["@daily UTC"]);
        }
        assert_eq!(fleet.entries().await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_schedule_is_no_conflict_and_neither_is_a_later_return() {
    for fleet in fleets() {
        fleet.run(Duration::ZERO, "@hourly").await;
        // The new line is called every minute.
        assert_eq!(
            call(&job(&fleet.at(MINUTE * 10).await, "@daily")).await,
            None
        );
        for (at, expression) in [
            (DAY, "@daily"),
            (DAY * 2, "@daily"),
            (DAY * 2 + HOUR, "@hourly"),
        ] {
            assert!(fleet.record().await.conflicting_schedules.is_empty());
            fleet.run(at, expression).await;
        }
        let record = fleet.record().await;
        assert_eq!(
            (record.conflicting_schedules.len(), record.last_miss),
            (0, None)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_overrun_that_is_skipped_on_purpose_is_no_miss() {
    for (is_quiet, fleet) in both_ways() {
        let every = async |minute| {
            job(&fleet.at(MINUTE * minute).await, "*/5 * * * *").with_skip_if_busy(is_quiet)
        };
        let guard = start(&every(0).await, false).await.unwrap().unwrap();
        for minute in [5, 5, 10] {
            let skipped = every(minute).await.call().await;
            assert_eq!(skipped.is_ok_and(|it| it.into_run().is_none()), is_quiet);
        }
        guard.finish(JobEnding::Succeeded).await.unwrap();
        fleet.at(MINUTE * 14 + SECOND * 45).await;
        assert_eq!(fleet.record().await.is_overdue(), !is_quiet);
        call(&every(20).await).await.unwrap();
        assert_eq!(
            fleet.alert().await,
            Some((if is_quiet { 1 } else { 3 }, MINUTE * 15))
        );
        assert_eq!(fleet.extra_entries().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_dies_at_any_write_of_its_record_does_not_stay_running() {
    let mut crashes = 0;
    for (requests, fleet) in (1..7).flat_map(|it| fleets().map(move |fleet| (it, fleet))) {
        let process = fleet.process(fleet.now());
        let hourly = process.client.lock("job").once_per(HOUR).with_record(true);
        let _guard = hourly.call().await.unwrap().into_run().unwrap();
        process.crash_after(requests);
        if let Some(record) = fleet.at(MINUTE * 2).await.job("job").await.unwrap() {
            assert_eq!(record.last_run.outcome, JobOutcome::Crashed, "{requests}");
            crashes += 1;
        }
    }
    assert_eq!(crashes, 8);
}
