//! An operator acknowledges what fails a job's check.

use leasehold::{Acknowledged, JobExpectation};

use super::{
    losses::{HEALTHY, UNCONFIRMED, UNHEALTHY},
    *,
};

impl Fleet {
    pub(super) async fn ack(&self) -> Option<Acknowledged> {
        let client = self.client();
        let expectation = JobExpectation {
            schedule: None,
            due_at: client.job("job").await.unwrap().map(|it| it.due_at),
            overdue_after: None,
        };
        client
            .acknowledge_job("job", expectation, "ops")
            .await
            .unwrap()
    }

    async fn fail_hourly(&self, minute: u32) {
        let hourly = job(&self.at(MINUTE * minute).await, "@hourly");
        let run = start(&hourly, false).await.unwrap().unwrap();
        run.finish(JobEnding::Failed(Some(3))).await.unwrap();
    }

    async fn expect(&self, verdicts: &[(u32, [bool; 2])]) {
        for &(minute, expected) in verdicts {
            self.at(MINUTE * minute).await;
            assert_eq!(self.verdict().await, expected, "{minute}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_covered_but_not_that_of_a_run_which_was_still_going() {
    for fleet in fleets() {
        fleet.fail_hourly(0).await;
        let running = start(&job(&fleet.at(HOUR).await, "@hourly"), false).await;
        sleep(SECOND).await;
        assert_eq!(fleet.ack().await.unwrap().runs[0].status, Some(3));
        let record = fleet.record().await;
        assert!(record.is_healthy() && record.last_success.is_none());
        assert!(record.acknowledged.unwrap().by.starts_with("ops@"));
        assert!(fleet.ack().await.is_none());

        let ending = JobEnding::Failed(None);
        running.unwrap().unwrap().finish(ending).await.unwrap();
        assert_eq!(fleet.verdict().await, UNHEALTHY);
        assert_eq!(fleet.outline(HOUR).await, ["1 failed", "0 failed by ops"]);
    }
}

#[tokio::test(start_paused = true)]
async fn each_overlapping_run_and_each_failed_start_needs_its_own_acknowledgement() {
    for fleet in fleets() {
        let mut runs = Vec::new();
        for minute in [0, 10] {
            let frequent = job(&fleet.at(MINUTE * minute).await, "*/10 * * * *");
            let run = start(&frequent, false).await.unwrap().unwrap();
            run.detach().await;
            runs.push(run);
        }
        while let Some(run) = runs.pop() {
            sleep(SECOND).await;
            run.finish(JobEnding::Failed(Some(1))).await.unwrap();
            assert_eq!(fleet.verdict().await, UNHEALTHY);
            assert_eq!(fleet.ack().await.unwrap().runs.len(), 1);
            assert_eq!(fleet.verdict().await, HEALTHY);
        }
        for minute in [20, 30] {
            let frequent = job(&fleet.at(MINUTE * minute).await, "*/10 * * * *");
            frequent.fail_to_start(127).await.unwrap();
            assert_eq!(fleet.verdict().await, UNHEALTHY);
            assert!(fleet.ack().await.unwrap().runs[0].unstarted);
            assert_eq!(fleet.verdict().await, HEALTHY);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn overdue_occurrences_are_covered_but_later_ones_are_not() {
    for (misses_another, fleet) in both_ways() {
        fleet.run_hourly(0).await;
        // The run of 03:00 is not overdue before 03:35.
        fleet.expect(&[(190, UNHEALTHY)]).await;
        let covered = fleet.ack().await.unwrap();
        assert_eq!(covered.due_at, Some(new_year() + HOUR * 3));
        let mut expected = vec!["1 to 2 missed 2 by ops", "0 succeeded"];
        assert_eq!(fleet.outline(HOUR).await, expected);
        fleet.expect(&[(191, HEALTHY)]).await;
        if misses_another {
            fleet.expect(&[(214, HEALTHY), (216, UNHEALTHY)]).await;
            fleet.run_hourly(240).await;
            assert_eq!(fleet.verdict().await, UNHEALTHY);
            fleet.ack().await.unwrap();
            expected.splice(..0, ["4 succeeded", "3 to 3 missed 1 by ops"]);
        } else {
            fleet.run_hourly(200).await;
            expected.insert(0, "3 succeeded");
        }
        assert_eq!(fleet.verdict().await, HEALTHY);
        assert_eq!(fleet.outline(HOUR).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_occurrence_is_covered_and_a_later_loss_is_not() {
    for fleet in fleets() {
        fleet.run_hourly(0).await;
        fleet.restart(61).await;
        assert!(fleet.ack().await.unwrap().misses[0].1.unconfirmed);
        fleet.expect(&[(62, HEALTHY), (110, HEALTHY)]).await;
        fleet.restart(121).await;
        assert_eq!(fleet.verdict().await, UNCONFIRMED);
        fleet.ack().await.unwrap();
        fleet.run_hourly(180).await;
        assert_eq!(fleet.verdict().await, HEALTHY);
        let expected = [
            "3 succeeded",
            "2 to 2 unconfirmed 1 by ops",
            "1 to 1 unconfirmed 1 by ops",
            "0 succeeded",
        ];
        assert_eq!(fleet.outline(HOUR).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_without_a_result_and_a_pause_are_covered_and_the_pause_stays() {
    for fleet in fleets() {
        let host = fleet.process(fleet.now());
        let _run = start(&job(&host.client, "@hourly"), false).await.unwrap();
        let client = fleet.at(MINUTE).await;
        client.pause_job("job", None, DAY, "ops").await.unwrap();
        host.crash_after(0);
        fleet.restart(2).await;
        fleet.expect(&[(10, UNCONFIRMED)]).await;
        assert!(fleet.ack().await.unwrap().runs[0].unconfirmed);
        fleet.expect(&[(11, HEALTHY), (63, UNCONFIRMED)]).await;
        assert!(fleet.ack().await.unwrap().pause.is_some());
        assert_eq!(call(&job(&fleet.at(HOUR * 2).await, "@hourly")).await, None);
        fleet.expect(&[(300, HEALTHY)]).await;
        fleet.restart(301).await;
        fleet.expect(&[(362, UNCONFIRMED)]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_miss_that_is_acknowledged_during_a_pause_excuses_nothing_after_the_resume() {
    for fleet in fleets() {
        fleet.run_hourly(0).await;
        fleet.run_hourly(120).await;
        let client = fleet.client();
        client.pause_job("job", None, DAY, "ops").await.unwrap();
        fleet.ack().await.unwrap();
        let client = fleet.at(MINUTE * 190).await;
        client.resume_job("job", None, "ops").await.unwrap();
        fleet.expect(&[(270, HEALTHY), (280, UNHEALTHY)]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_period_is_overdue_again_after_its_next_period() {
    for (unaligned, fleet) in both_ways() {
        let hourly = fleet.client().lock("job").once_per(HOUR);
        call(&hourly.unaligned(unaligned).with_record(true)).await;
        fleet.restart(130).await;
        assert_eq!(fleet.verdict().await, UNCONFIRMED);
        fleet.ack().await.unwrap();
        let due = if unaligned { 240 } else { 180 };
        let verdicts = [(131, HEALTHY), (due + 5, HEALTHY), (due + 7, UNHEALTHY)];
        fleet.expect(&verdicts).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_job_is_covered_without_a_miss() {
    for fleet in fleets() {
        let lock = fleet.client().lock("job").with_ttl(HOUR);
        let hourly = lock.cron(Cron::new("@hourly", "UTC").unwrap());
        let _hung = start(&hourly.with_record(true), false).await;
        for hour in 1..=2 {
            let hourly = job(&fleet.at(HOUR * hour).await, "@hourly");
            assert_eq!(call(&hourly.with_skip_if_busy(true)).await, None);
        }
        fleet.expect(&[(130, UNHEALTHY)]).await;
        assert_eq!(fleet.ack().await.unwrap().misses, []);
        fleet.expect(&[(131, HEALTHY), (216, UNHEALTHY)]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_stays_as_long_as_its_row_and_no_longer() {
    for fleet in fleets() {
        fleet.fail_hourly(0).await;
        fleet.ack().await.unwrap();
        fleet.run_hourly(120).await;
        fleet.ack().await.unwrap();
        for hour in 3..=20 {
            fleet.run_hourly(hour * 60).await;
        }
        let oldest = ["1 to 1 missed 1 by ops", "0 failed by ops"];
        assert_eq!(fleet.outline(HOUR).await[19..], oldest);
        fleet.fail_hourly(21 * 60).await;
        for day in 1..=20 {
            call(&job(&fleet.at(DAY * day).await, "@daily")).await;
        }
        // The history, and the last failure.
        assert_eq!(fleet.entries().await, 21);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_that_follows_an_acknowledged_crash_of_the_same_run_alerts() {
    for fleet in fleets() {
        let host = fleet.process(fleet.now());
        let run = start(&job(&host.client, "@hourly"), false).await;
        let run = run.unwrap().unwrap();
        run.detach().await;
        let acknowledge = async {
            sleep(MINUTE * 2).await;
            let covered = fleet.ack().await.unwrap();
            assert_eq!(covered.runs[0].outcome, JobOutcome::Crashed);
            assert_eq!(fleet.verdict().await, HEALTHY);
        };
        tokio::join!(host.disconnect_after(0, MINUTE * 3), acknowledge);
        run.finish(JobEnding::Failed(Some(3))).await.unwrap();
        assert_eq!(fleet.verdict().await, UNHEALTHY);
    }
}
