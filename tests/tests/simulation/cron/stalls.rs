//! Jobs whose calls all come on time, but whose work is not done.

use super::*;

impl Fleet {
    /// Makes a call that skips a busy lock, and returns whether the job is healthy afterwards.
    async fn skip(&self, at: Duration, expression: &str) -> bool {
        let job = job(&self.at(at).await, expression).with_also(["disk"]);
        assert_eq!(call(&job.with_skip_if_busy(true)).await, None);
        self.record().await.is_healthy()
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_run_fails_the_check_an_hour_after_the_first_skip_and_until_it_ends() {
    const SCHEDULE: &str = "*/20 * * * *";
    for fleet in fleets() {
        let hung = start(&job(&fleet.client(), SCHEDULE), false).await;
        for minute in [20, 40, 60, 80, 100] {
            let is_healthy = fleet.skip(MINUTE * minute, SCHEDULE).await;
            assert_eq!(is_healthy, minute < 80, "{minute}");
        }
        let mut record = fleet.record().await;
        assert_eq!(record.due_at, new_year() + MINUTE * 20);
        record.set_overdue_after(HOUR * 2);
        assert!(record.is_healthy());
        let finished = hung.unwrap().unwrap().finish(JobEnding::Succeeded);
        finished.await.unwrap();
        assert!(fleet.record().await.is_healthy());
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_another_lock_skips_for_a_day_fails_the_check() {
    for (schedule, gap, excused) in [("0 */6 * * *", HOUR * 6, 4), ("@weekly", DAY * 7, 1)] {
        for fleet in fleets() {
            let sunday = DAY * 3;
            call(&job(&fleet.at(sunday).await, schedule)).await.unwrap();
            for skip in 1..=excused + 1 {
                let disk = fleet.at(sunday + gap * skip - MINUTE).await.lock("disk");
                let disk = disk.acquire().await.unwrap();
                let is_healthy = fleet.skip(sunday + gap * skip, schedule).await;
                assert_eq!(is_healthy, skip <= excused, "{schedule} {skip}");
                disk.release().await.unwrap();
            }
            let next = fleet.at(sunday + gap * (excused + 2)).await;
            call(&job(&next, schedule)).await.unwrap();
            assert!(fleet.record().await.is_healthy());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn overlapping_runs_fail_the_check_if_all_hang_but_not_if_one_is_slow() {
    for (all_hang, fleet) in both_ways() {
        let mut running = Vec::new();
        for minute in [0, 20, 40, 60, 80] {
            let job = job(&fleet.at(MINUTE * minute).await, "*/20 * * * *");
            let run = start(&job, false).await.unwrap().unwrap();
            run.detach().await;
            match all_hang || minute == 0 {
                true => running.push(run),
                false => run.finish(JobEnding::Succeeded).await.unwrap(),
            }
            let is_healthy = fleet.record().await.is_healthy();
            assert_eq!(is_healthy, !all_hang || minute < 80, "{minute}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_runs_that_overlap_pass_the_check_while_they_keep_ending() {
    for fleet in fleets() {
        let mut running = Vec::new();
        for hour in 0..5 {
            let run = start(&job(&fleet.at(HOUR * hour).await, "@hourly"), false).await;
            let run = run.unwrap().unwrap();
            run.detach().await;
            running.push(run);
            fleet.at(HOUR * hour + MINUTE * 20).await;
            if hour >= 2 {
                // Until the first has ended, they cannot be told from runs that hang.
                assert_eq!(fleet.record().await.is_healthy(), hour > 2, "{hour}");
                fleet.at(HOUR * hour + MINUTE * 30).await;
                let oldest = running.remove(0);
                oldest.finish(JobEnding::Succeeded).await.unwrap();
            }
        }
    }
}

impl Fleet {
    /// Makes a daily job's call in the zone that is `hours` behind UTC, and checks the job.
    async fn noon(&self, day: u32, hours: u32) -> bool {
        let cron = Cron::new("0 12 * * *", &format!("Etc/GMT+{hours}")).unwrap();
        let lock = self.at(DAY * day + HOUR * (12 + hours)).await.lock("job");
        call(&lock.cron(cron).with_record(true)).await.unwrap();
        self.record().await.is_healthy()
    }
}

#[tokio::test(start_paused = true)]
async fn hosts_in_two_zones_fail_the_check_until_they_agree_but_a_rollout_does_not() {
    for (is_rollout, fleet) in both_ways() {
        for day in 0..8 {
            let is_mixed = day < if is_rollout { 1 } else { 5 };
            let mut is_healthy = fleet.noon(day, 1).await;
            if is_mixed {
                is_healthy = fleet.noon(day, 5).await;
            }
            assert_eq!(is_healthy, is_rollout || !(2..=5).contains(&day), "{day}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_another_keeps_skipping_fails_the_check_at_its_second_call() {
    for fleet in fleets() {
        for hour in 0..30 {
            let client = fleet.at(HOUR * hour).await;
            call(&job(&client, "@hourly")).await.unwrap();
            if hour % 24 == 0 {
                assert_eq!(call(&job(&client, "@daily")).await, None);
            }
            assert_eq!(fleet.record().await.is_healthy(), hour < 24, "{hour}");
        }
    }
}

/// The host's zone is another than the job's, so one call each day looks like a scheduler's mistake.
#[tokio::test(start_paused = true)]
async fn frequent_calls_blame_the_time_zone_for_a_missed_occurrence_but_not_for_a_skipped_one() {
    let cron = Cron::new("0 12 * * *", "Pacific/Marquesas").unwrap();
    let first = cron.next_after(new_year()).unwrap().at;
    for (is_skipped, fleet) in both_ways() {
        let daily = async |at| {
            fleet.sleep_until(first + at).await;
            let job = fleet.client().lock("job").cron(cron.clone());
            let job = job.with_record(true).with_also(["disk"]);
            job.with_skip_if_busy(true)
        };
        call(&daily(Duration::ZERO).await).await.unwrap();
        if is_skipped {
            let job = daily(DAY).await;
            let disk = fleet.client().lock("disk").acquire().await.unwrap();
            assert_eq!(call(&job).await, None);
            disk.release().await.unwrap();
        }
        let mut failures = 0;
        for quarter in 5..96 {
            let job = daily(DAY + MINUTE * 15 * quarter).await;
            failures += u32::from(job.call().await.is_err());
        }
        let has_failed = fleet.record().await.has_failed();
        assert_eq!([failures > 0, has_failed], [!is_skipped; 2]);
    }
}
