//! What a crontab's runner tells monitors: a new schedule, and an emptied store.

use leasehold::JobAbsence;

use super::{
    losses::{HEALTHY, UNCONFIRMED, UNHEALTHY},
    *,
};

impl Fleet {
    async fn load(&self, minute: u32, expression: &str) {
        let line = job(&self.at(MINUTE * minute).await, expression);
        line.announce_schedule(self.now() - SECOND).await.unwrap();
    }

    async fn absence(&self) -> Option<JobAbsence> {
        let mut listing = self.client().job_listing_of("job").await.unwrap();
        listing.absent.pop().map(|it| it.1)
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_line_is_due_only_at_its_new_time_and_keeps_its_history() {
    for fleet in fleets() {
        call(&job(&fleet.client(), "0 0,3 * * *")).await.unwrap();
        fleet.load(60, "0 5 * * *").await;
        fleet.load(270, "0 7 * * *").await;
        // Another runner, which loads the file later, changes nothing.
        fleet.load(450, "0 7 * * *").await;
        let record = fleet.record().await;
        assert_eq!(record.cron.as_deref(), Some("0 7 * * * UTC"));
        assert!(record.is_healthy());
        fleet.at(MINUTE * 490).await;
        assert!(fleet.record().await.is_overdue());
        let next_day = job(&fleet.at(HOUR * 31).await, "0 7 * * *");
        call(&next_day).await.unwrap();
        let expected = ["31 succeeded", "7 to 7 missed 1", "0 succeeded"];
        assert_eq!(fleet.outline(HOUR).await, expected);
        let status = fleet.client().inspect("leasehold-job.job").await.unwrap();
        assert!(!format!("{status:?}").contains("rescheduled"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_edit_hides_no_run_that_was_due_before_it() {
    for (is_overdue, fleet) in both_ways() {
        fleet.run_hourly(0).await;
        fleet
            .load(if is_overdue { 100 } else { 70 }, "0 7 * * *")
            .await;
        fleet.at(MINUTE * 101).await;
        assert_eq!(fleet.verdict().await, UNHEALTHY);
        let covered = fleet.ack().await.unwrap();
        assert_eq!(covered.due_at, Some(new_year() + HOUR * 7));
        fleet.at(HOUR * 6).await;
        assert_eq!(fleet.verdict().await, HEALTHY);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_record_is_unconfirmed_until_it_is_acknowledged_or_the_job_runs() {
    for (acks, fleet) in both_ways() {
        let hourly = job(&fleet.at(MINUTE * 190).await, "@hourly");
        hourly.report_loss(new_year() + MINUTE).await.unwrap();
        let client = fleet.client();
        let since = client.job_scheduled_since("job", "@hourly UTC", new_year(), true);
        since.await.unwrap();
        let Some(JobAbsence::Unconfirmed(miss)) = fleet.absence().await else {
            panic!("the job is not unconfirmed");
        };
        // A call can still start the run of 03:00.
        assert_eq!((miss.count, miss.last), (3, new_year() + HOUR * 2));
        if acks {
            fleet.ack().await.unwrap();
            assert!(matches!(
                fleet.absence().await,
                Some(JobAbsence::Acknowledged(_))
            ));
            // A pause excuses only the runs that it skips.
            let (operator, cron) = (
                fleet.at(MINUTE * 216).await,
                Cron::new("@hourly", "UTC").unwrap(),
            );
            operator
                .pause_job("job", Some(&cron), MINUTE, "ops")
                .await
                .unwrap();
            fleet.at(MINUTE * 218).await;
            assert_eq!(fleet.absence().await, Some(JobAbsence::Overdue));
            assert_eq!(fleet.ack().await.unwrap().misses[0].1.count, 1);
            assert_ne!(fleet.absence().await, Some(JobAbsence::Overdue));
        } else {
            fleet.run_hourly(191).await;
            assert_eq!(fleet.verdict().await, UNCONFIRMED);
            assert_eq!(
                fleet.outline(HOUR).await,
                ["3 succeeded", "0 to 2 unconfirmed 3"]
            );
            fleet.at(MINUTE * 206).await;
            assert_eq!(fleet.verdict().await, HEALTHY);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_that_has_survived_is_not_marked_as_lost() {
    for fleet in fleets() {
        fleet.run_hourly(0).await;
        let hourly = job(&fleet.at(MINUTE * 100).await, "@hourly");
        hourly.report_loss(new_year() + MINUTE * 70).await.unwrap();
        assert_eq!(fleet.outline(HOUR).await, ["0 succeeded"]);
    }
}

#[tokio::test(start_paused = true)]
async fn runners_share_a_witness_and_a_late_one_reports_no_run_that_is_on_record() {
    for fleet in fleets() {
        let client = fleet.client();
        let read = async || client.job_witnesses("job").await.unwrap();
        let known = read().await.choose().await.unwrap();
        assert_eq!(read().await.choose().await.unwrap(), known);
        assert!(read().await.contains(&known));
        for hour in 2..5 {
            fleet.run_hourly(hour * 60).await;
        }
        for last_seen in [HOUR, MINUTE] {
            let hourly = job(&fleet.client(), "@hourly");
            hourly.report_loss(new_year() + last_seen).await.unwrap();
            assert_eq!(fleet.outline(HOUR).await[3..], ["1 to 1 unconfirmed 1"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_skip_on_a_new_and_more_frequent_schedule_is_no_miss() {
    for fleet in fleets() {
        call(&job(&fleet.client(), "@daily")).await.unwrap();
        fleet.load(62, "*/5 * * * *").await;
        let disk = fleet.client().lock("disk").with_ttl(HOUR);
        let _disk = disk.acquire().await.unwrap();
        for minute in [65, 70, 75] {
            let line = job(&fleet.at(MINUTE * minute).await, "*/5 * * * *");
            let line = line.with_also(["disk"]).with_skip_if_busy(true);
            assert_eq!(call(&line).await, None);
            assert_eq!(fleet.verdict().await, HEALTHY, "{minute}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_record_is_told_from_a_lost_one_until_the_job_returns() {
    for fleet in fleets() {
        fleet.run_hourly(0).await;
        for expected in [true, false] {
            assert_eq!(fleet.client().forget_job("job").await.unwrap(), expected);
            assert_eq!(fleet.absence().await, Some(JobAbsence::Forgotten));
        }
        fleet.run_hourly(120).await;
        assert_eq!(fleet.entries().await, 1);
    }
}
