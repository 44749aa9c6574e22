//! A job's last twenty runs, and the misses between them.

use leasehold::JobHistoryEntry;

use super::*;

impl Fleet {
    pub(super) async fn history(&self) -> Vec<JobHistoryEntry> {
        self.client().job_history("job").await.unwrap()
    }

    /// Each entry as its due time in `unit`s since midnight, and its outcome.
    pub(super) async fn outline(&self, unit: Duration) -> Vec<String> {
        let units = |it: SystemTime| {
            it.duration_since(new_year())
                .unwrap()
                .div_duration_f64(unit)
        };
        let describe = |entry: JobHistoryEntry| {
            let due = entry
                .due_at
                .map_or("manual".into(), |it| units(it).to_string());
            let row = match (entry.run, entry.miss) {
                (Some(run), None) if run.unconfirmed => format!("{due} unconfirmed"),
                (Some(run), None) if run.unstarted => format!("{due} unstarted"),
                (Some(run), None) => format!("{due} {}", run.outcome),
                (None, Some(miss)) => {
                    let state = if miss.unconfirmed {
                        "unconfirmed"
                    } else {
                        "missed"
                    };
                    format!("{due} to {} {state} {}", units(miss.last), miss.count)
                }
                both => panic!("{both:?}"),
            };
            match entry.acknowledged {
                Some(ack) => format!("{row} by {}", ack.by.split('@').next().unwrap()),
                None => row,
            }
        };
        self.history().await.into_iter().map(describe).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn the_history_has_every_kind_of_run_and_the_misses_but_no_paused_occurrence() {
    for fleet in fleets() {
        assert_eq!(fleet.history().await, []);
        let hourly = async |at| job(&fleet.at(at).await, "@hourly");
        call(&hourly(SECOND).await).await.unwrap();
        let failing = start(&hourly(MINUTE * 67).await, false).await.unwrap();
        sleep(SECOND * 42).await;
        let ending = JobEnding::Failed(Some(3));
        failing.unwrap().finish(ending).await.unwrap();
        let manual = hourly(MINUTE * 90).await.call_now().await.unwrap();
        manual.finish(JobEnding::Succeeded).await.unwrap();
        fleet.at(HOUR * 4).await;
        let process = fleet.process(fleet.now());
        let _crashed = start(&job(&process.client, "@hourly"), false).await;
        sleep(SECOND).await;
        process.crash_after(0);
        call(&hourly(HOUR * 5).await).await.unwrap();
        let operator = fleet.at(MINUTE * 310).await;
        let pause = operator.pause_job("job", None, HOUR * 2, "root");
        pause.await.unwrap().unwrap();
        assert_eq!(call(&hourly(HOUR * 6).await).await, None);
        let _running = start(&hourly(HOUR * 9).await, false).await.unwrap();
        sleep(SECOND).await;
        let expected = [
            "9 running",
            "8 to 8 missed 1",
            "5 succeeded",
            "4 crashed",
            "2 to 3 missed 2",
            "manual succeeded",
            "1 failed",
            "0 succeeded",
        ];
        assert_eq!(fleet.outline(HOUR).await, expected);
        let failed = fleet.history().await.remove(6).run.unwrap();
        let start = failed.started_at.duration_since(new_year()).unwrap();
        let took = failed.duration.unwrap().as_secs();
        assert_eq!(
            (start.as_secs(), took, failed.status),
            (67 * 60, 42, Some(3))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_miss_stays_as_long_as_its_runs_and_the_record_stays_bounded() {
    for fleet in fleets() {
        let mut expected = Vec::new();
        for day in (0..60).filter(|it| *it > 30 || it % 3 != 1) {
            call(&job(&fleet.at(DAY * day).await, "@daily"))
                .await
                .unwrap();
            let miss = (day < 30 && day % 3 == 2).then(|| format!("{0} to {0} missed 1", day - 1));
            expected.insert(0, [Some(format!("{day} succeeded")), miss]);
            expected.truncate(20);
            let expected = Vec::from_iter(expected.iter().flatten().flatten().cloned());
            assert_eq!(fleet.outline(DAY).await, expected);
            assert_eq!(fleet.entries().await, expected.len());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_success_and_miss_outlast_the_history_without_showing_in_it() {
    for fleet in fleets() {
        call(&job(&fleet.client(), "@hourly")).await.unwrap();
        for hour in 2..24 {
            let job = job(&fleet.at(HOUR * hour).await, "@hourly");
            job.run(async |_| Err::<(), _>(()))
                .await
                .unwrap()
                .unwrap_err();
        }
        let expected = Vec::from_iter((4..24).rev().map(|it| format!("{it} failed")));
        assert_eq!(fleet.outline(HOUR).await, expected);
        let record = fleet.record().await;
        assert!(record.last_success.is_some() && record.last_miss.is_some());
        call(&job(&fleet.at(DAY * 8).await, "@daily"))
            .await
            .unwrap();
        assert_eq!(fleet.record().await.last_miss, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_miss_that_several_skipped_hosts_notice_is_listed_once_after_its_run() {
    for fleet in fleets() {
        let _long = start(&job(&fleet.client(), "*/10 * * * *"), false).await;
        fleet.at(MINUTE * 20).await;
        let hosts = [(); 2].map(|()| job(&fleet.client(), "*/10 * * * *").with_skip_if_busy(true));
        assert_eq!(tokio::join!(call(&hosts[0]), call(&hosts[1])), (None, None));
        assert_eq!(
            fleet.outline(MINUTE).await,
            ["10 to 10 missed 1", "0 running"]
        );
    }
}

/// Some of these labels have room for the occurrence, some for the schedule, and some for both.
#[tokio::test(start_paused = true)]
async fn a_run_has_its_occurrence_with_a_schedule_of_any_length() {
    let mut has_schedule = Vec::new();
    for hours in 1..50 {
        let fleet = Fleet::new(false, new_year());
        let expression = format!("0 {} * * *", vec!["3"; hours].join(","));
        call(&job(&fleet.at(MINUTE * 200).await, &expression))
            .await
            .unwrap();
        assert_eq!(fleet.outline(HOUR).await, ["3 succeeded"], "{hours}");
        let status = fleet.client().inspect("leasehold-job.job").await.unwrap();
        let has_occurrence = status.holders[0].value.contains("occurrence=");
        has_schedule.push((
            fleet.record().await.cron != Some(String::new()),
            has_occurrence,
        ));
    }
    has_schedule.dedup();
    assert_eq!(has_schedule, [(true, true), (true, false), (false, true)]);
}

#[tokio::test(start_paused = true)]
async fn hosts_whose_clocks_differ_by_seconds_do_not_move_the_old_runs() {
    for fleet in fleets() {
        for hour in 1..=20 {
            fleet.at(HOUR * hour + SECOND * 4 * (hour % 2)).await;
            let host = fleet.process(new_year() + HOUR * hour);
            call(&job(&host.client, "@hourly")).await.unwrap();
        }
        for entry in fleet.history().await {
            let late = entry
                .run
                .unwrap()
                .started_at
                .duration_since(entry.due_at.unwrap());
            assert!(late.unwrap() < SECOND);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_could_not_start_stays_in_the_history_and_is_no_miss() {
    for fleet in fleets() {
        fleet.run_hourly(0).await;
        for minute in [60, 61, 120, 240] {
            let hourly = job(&fleet.at(MINUTE * minute).await, "@hourly");
            hourly.fail_to_start(127).await.unwrap();
        }
        fleet.run_hourly(241).await;
        let expected = [
            "4 succeeded",
            "3 to 3 missed 1",
            "4 unstarted",
            "2 unstarted",
            "1 unstarted",
            "0 succeeded",
        ];
        let mut outline = fleet.outline(HOUR).await;
        outline.sort_by_key(|it| expected.iter().position(|row| row == it));
        assert_eq!(outline, expected);
        assert!(!fleet.record().await.has_failed());

        for hour in 5..60 {
            let hourly = job(&fleet.at(HOUR * hour).await, "@hourly");
            hourly.fail_to_start(127).await.unwrap();
            call(&hourly).await.unwrap();
        }
        assert_eq!(fleet.history().await.len(), 20 + 19);
        assert!(fleet.entries().await <= 20 + 19 + 1);
    }
}
