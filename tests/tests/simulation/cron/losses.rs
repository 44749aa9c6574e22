//! What monitors say after the store has reported that it may have lost writes.

use super::*;

impl Fleet {
    pub(super) async fn restart(&self, minute: u32) {
        self.at(MINUTE * minute).await;
        self.report_loss();
    }

    pub(super) async fn run_hourly(&self, minute: u32) {
        let hourly = job(&self.at(MINUTE * minute).await, "@hourly");
        call(&hourly).await.unwrap();
    }

    /// Whether the job is unconfirmed, and whether it is healthy.
    pub(super) async fn verdict(&self) -> [bool; 2] {
        let record = self.record().await;
        [record.is_unconfirmed(), record.is_healthy()]
    }
}

pub(super) const HEALTHY: [bool; 2] = [false, true];
pub(super) const UNCONFIRMED: [bool; 2] = [true, false];
pub(super) const UNHEALTHY: [bool; 2] = [false, false];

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
        let expected = if was_due { UNCONFIRMED } else { UNHEALTHY };
        for (minute, expected) in [(120, expected), (135, expected), (136, HEALTHY)] {
            fleet.at(MINUTE * minute).await;
            assert_eq!(fleet.verdict().await, expected, "{minute}");
        }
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
async fn the_occurrences_before_the_loss_are_unconfirmed_and_the_later_ones_missed() {
    for fleet in fleets() {
        fleet.run_hourly(0).await;
        fleet.restart(150).await;
        fleet.run_hourly(240).await;
        let miss = fleet.record().await.last_miss.unwrap();
        assert_eq!((miss.count, miss.last), (1, new_year() + HOUR * 3));
        let expected = [
            "4 succeeded",
            "3 to 3 missed 1",
            "1 to 2 unconfirmed 2",
            "0 succeeded",
        ];
        assert_eq!(fleet.outline(HOUR).await, expected);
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
        let outcome = if began_before {
            "0 unconfirmed"
        } else {
            "0 crashed"
        };
        assert_eq!(fleet.outline(HOUR).await, ["1 succeeded", outcome]);
        // The store has kept a later run, so it would have kept this one's result.
        fleet.restart(70).await;
        assert_eq!(fleet.outline(HOUR).await, ["1 succeeded", "0 crashed"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_from_before_the_loss_stays_in_effect_and_fails_the_check_from_an_hour_later_until_it_is_changed()
 {
    for (resumes, fleet) in both_ways() {
        let pause = async || fleet.client().pause_job("job", None, DAY, "ops").await;
        let marked = async || fleet.client().job_pause("job").await.unwrap();
        fleet.run_hourly(0).await;
        pause().await.unwrap();
        fleet.restart(10).await;
        assert_eq!(call(&job(&fleet.at(HOUR).await, "@hourly")).await, None);
        fleet.at(MINUTE * 69).await;
        assert_eq!(fleet.verdict().await, HEALTHY);
        assert!(!marked().await.unwrap().unconfirmed);
        fleet.at(MINUTE * 71).await;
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
        if !resumes {
            fleet.at(HOUR * 5).await;
            assert_eq!(fleet.verdict().await, HEALTHY);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn such_a_pause_is_unconfirmed_after_its_end_if_a_lost_resume_may_have_cost_a_run() {
    // The end of a pause from 01:00, the loss and the call for 03:00, in minutes.
    for (until, loss, called, expected) in [
        (170, 120, Some(180), HEALTHY),
        (190, 120, Some(180), UNCONFIRMED),
        (190, 120, None, UNCONFIRMED),
        (190, 200, Some(180), HEALTHY),
        (190, 200, None, UNCONFIRMED),
    ] {
        for fleet in fleets() {
            let daily = async |minute| job(&fleet.at(MINUTE * minute).await, "0 3 * * *");
            let run = daily(0).await.call_now().await.unwrap();
            run.finish(JobEnding::Succeeded).await.unwrap();
            let (client, length) = (fleet.at(HOUR).await, MINUTE * until - HOUR);
            client.pause_job("job", None, length, "ops").await.unwrap();
            if loss < 180 {
                fleet.restart(loss).await;
            }
            if let Some(minute) = called {
                call(&daily(minute).await).await;
            }
            if loss > 180 {
                fleet.restart(loss).await;
                assert_eq!(fleet.verdict().await, HEALTHY);
            }
            fleet.at(HOUR * 12).await;
            assert_eq!(fleet.verdict().await, expected, "{until} {loss} {called:?}");
            call(&daily(27 * 60).await).await.unwrap();
            assert_eq!(fleet.verdict().await, HEALTHY);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_planned_restart_under_a_pause_never_fails_the_check() {
    for (resumes, fleet) in both_ways() {
        let frequent = async |minute| job(&fleet.at(MINUTE * minute).await, "* * * * *");
        call(&frequent(0).await).await.unwrap();
        let length = if resumes { DAY } else { MINUTE * 10 };
        let client = fleet.client();
        client.pause_job("job", None, length, "ops").await.unwrap();
        for minute in 1..90 {
            match minute {
                2..5 => drop(fleet.at(MINUTE * minute).await),
                5 => fleet.restart(5).await,
                _ => drop(call(&frequent(minute).await).await),
            }
            if resumes && minute == 20 {
                fleet.client().resume_job("job", None, "ops").await.unwrap();
            }
            assert_eq!(fleet.verdict().await, HEALTHY, "{minute}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_without_a_record_is_unconfirmed_only_once_it_has_skipped_an_occurrence() {
    for fleet in fleets() {
        let (cron, client) = (Cron::new("0 3 * * *", "UTC").unwrap(), fleet.client());
        client
            .pause_job("job", Some(&cron), DAY, "ops")
            .await
            .unwrap();
        fleet.restart(10).await;
        for (minute, expected) in [(179, false), (181, true)] {
            let pause = fleet.at(MINUTE * minute).await.job_pause("job").await;
            assert_eq!(pause.unwrap().unwrap().unconfirmed, expected);
        }
        assert!(fleet.ack().await.unwrap().pause.is_some());
        assert!(
            !fleet
                .client()
                .job_pause("job")
                .await
                .unwrap()
                .unwrap()
                .unconfirmed
        );
    }
}

/// The holder is a call that finds the occurrence unconfirmed, and is slow to withdraw.
#[tokio::test(start_paused = true)]
async fn a_holder_without_a_marker_is_not_blamed_for_an_unconfirmed_occurrence() {
    for fleet in fleets() {
        fleet.restart(1).await;
        let holder = fleet.client().lock("job").acquire().await.unwrap();
        let error = job(&fleet.client(), "@hourly").call().await.unwrap_err();
        assert!(error.to_string().contains("is unconfirmed"), "{error}");
        assert!(!error.hint().unwrap().contains("--force"), "{error:?}");
        holder.release().await.unwrap();
    }
}
