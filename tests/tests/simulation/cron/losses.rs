//! What monitors say after the store has reported that it may have lost writes.

use super::*;

impl Fleet {
    async fn restart(&self, minute: u32) {
        self.at(MINUTE * minute).await;
        self.report_loss();
    }

    async fn run_hourly(&self, minute: u32) {
        let hourly = job(&self.at(MINUTE * minute).await, "@hourly");
        call(&hourly).await.unwrap();
    }

    /// Whether the job is unconfirmed, and whether it is healthy.
    async fn verdict(&self) -> [bool; 2] {
        let record = self.record().await;
        [record.is_unconfirmed(), record.is_healthy()]
    }
}

const HEALTHY: [bool; 2] = [false, true];
const UNCONFIRMED: [bool; 2] = [true, false];
const UNHEALTHY: [bool; 2] = [false, false];

#[tokio::test(start_paused = true)]
async fn a_job_is_unconfirmed_only_if_it_was_due_before_the_loss() {
    for (was_due, fleet) in both_ways() {
        fleet.run_hourly(0).await;
        fleet.restart(if was_due { 61 } else { 59 }).await;
        for (minute, otherwise) in [(62, HEALTHY), (110, UNHEALTHY)] {
            fleet.at(MINUTE * minute).await;
            let expected = if was_due { UNCONFIRMED } else { otherwise };
            assert_eq!(fleet.verdict().await, expected, "{minute}");
        }
        fleet.run_hourly(120).await;
        let expected = if was_due { HEALTHY } else { UNHEALTHY };
        assert_eq!(fleet.verdict().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_period_is_unconfirmed_until_it_is_run_by_hand() {
    for (unaligned, fleet) in both_ways() {
        let hourly = |client: Client| {
            let job = client.lock("job").once_per(HOUR);
            job.unaligned(unaligned).with_record(true)
        };
        call(&hourly(fleet.client())).await.unwrap();
        fleet.restart(59).await;
        assert_eq!(fleet.verdict().await, HEALTHY);
        fleet.restart(61).await;
        assert_eq!(fleet.verdict().await, UNCONFIRMED);
        let run = hourly(fleet.client()).call_now().await.unwrap();
        run.finish(JobEnding::Succeeded).await.unwrap();
        assert_eq!(fleet.verdict().await, HEALTHY);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_occurrences_after_the_loss_count_as_missed() {
    for fleet in fleets() {
        fleet.run_hourly(0).await;
        fleet.restart(150).await;
        fleet.run_hourly(240).await;
        let miss = fleet.record().await.last_miss.unwrap();
        assert_eq!((miss.count, miss.last), (1, new_year() + HOUR * 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_from_before_the_loss_is_unconfirmed_once_it_has_no_heartbeat() {
    for (began_before, fleet) in both_ways() {
        fleet.restart(0).await;
        fleet.at(MINUTE).await;
        let host = fleet.process(fleet.now());
        let _run = start(&job(&host.client, "@hourly"), false).await.unwrap();
        if began_before {
            fleet.restart(2).await;
        }
        fleet.at(MINUTE * 5).await;
        assert_eq!(fleet.verdict().await, HEALTHY);
        host.crash_after(0);
        fleet.at(MINUTE * 10).await;
        let expected = if began_before { UNCONFIRMED } else { UNHEALTHY };
        assert_eq!(fleet.verdict().await, expected);
        fleet.run_hourly(60).await;
        assert_eq!(fleet.verdict().await, HEALTHY);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_from_before_the_loss_stays_in_effect_and_fails_the_check_until_it_is_changed() {
    for (resumes, fleet) in both_ways() {
        let pause = async || fleet.client().pause_job("job", None, DAY, "ops").await;
        let marked = async || fleet.client().job_pause("job").await.unwrap();
        fleet.run_hourly(0).await;
        pause().await.unwrap();
        fleet.restart(10).await;
        assert_eq!(call(&job(&fleet.at(HOUR).await, "@hourly")).await, None);
        assert_eq!(fleet.verdict().await, UNCONFIRMED);
        assert!(marked().await.unwrap().unconfirmed);

        // The change comes in the very second of the loss.
        sleep(SECOND / 2).await;
        fleet.report_loss();
        match resumes {
            true => fleet.client().resume_job("job", None, "ops").await.unwrap(),
            false => pause().await.unwrap(),
        };
        assert_eq!(fleet.verdict().await, HEALTHY);
        let expected = (!resumes).then_some(false);
        assert_eq!(marked().await.map(|it| it.unconfirmed), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn after_its_end_such_a_pause_excuses_only_the_occurrences_that_a_call_has_skipped() {
    for (is_called, fleet) in both_ways() {
        fleet.run_hourly(0).await;
        let client = fleet.at(MINUTE * 40).await;
        client.pause_job("job", None, HOUR, "ops").await.unwrap();
        if is_called {
            assert_eq!(call(&job(&fleet.at(HOUR).await, "@hourly")).await, None);
        }
        fleet.restart(105).await;
        let expected = if is_called { HEALTHY } else { UNCONFIRMED };
        assert_eq!(fleet.verdict().await, expected);
    }
}
