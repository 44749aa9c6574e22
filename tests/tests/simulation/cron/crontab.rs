//! The rules that only a crontab's lines have: late starts, prompt skips, and their commands.

use super::*;

impl Fleet {
    async fn hourly(&self, at: Duration) -> OncePer {
        job(&self.at(at).await, "@hourly")
    }

    async fn starts_late(&self, at: Duration, retry_failed: bool) -> bool {
        let job = self.hourly(at).await.with_retry_failed(retry_failed);
        job.is_due().await.unwrap()
    }

    async fn remove(&self, lock: &str) {
        let client = self.client();
        for holder in client.inspect(lock).await.unwrap().holders {
            client.force_release(lock, &holder.value).await.unwrap();
        }
    }

    /// Starts the run of midnight, which renews its lease every 10 s.
    async fn overrun(&self) -> JobGuard {
        let job = self.hourly(Duration::ZERO).await;
        start(&job, false).await.unwrap().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_start_needs_an_earlier_run_on_the_same_schedule_and_ends_with_the_deadline() {
    for fleet in fleets() {
        assert!(!fleet.starts_late(MINUTE, false).await);
        call(&job(&fleet.client(), "0 */2 * * *")).await.unwrap();
        assert!(!fleet.starts_late(HOUR + MINUTE, false).await);
        call(&fleet.hourly(HOUR * 2).await).await.unwrap();
        for (minute, is_due) in [(121, false), (181, true), (209, true), (211, false)] {
            assert_eq!(
                fleet.starts_late(MINUTE * minute, false).await,
                is_due,
                "{minute}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_start_retries_a_failure_but_no_success_whose_marker_is_lost() {
    for (succeeds, fleet) in both_ways() {
        let job = fleet.hourly(Duration::ZERO).await.with_retry_failed(true);
        let work = job.run(async |_| succeeds.then_some(()).ok_or(()));
        assert_ne!(work.await.unwrap(), Ok(None));
        fleet.remove("leasehold-run.job").await;
        assert!(!fleet.starts_late(MINUTE * 2, false).await);
        assert_eq!(fleet.starts_late(MINUTE * 3, true).await, !succeeds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_start_that_waits_through_an_outage_repeats_no_run_whatever_the_store_loses() {
    let (markers, record) = ("leasehold-run.job", "leasehold-job.job");
    for (other_runs, lost, expected) in [
        (false, vec![], Ok(true)),
        (true, vec![], Ok(false)),
        (true, vec!["job", markers], Ok(false)),
        (true, vec!["job", markers, record], Err(ErrorKind::Busy)),
    ] {
        for fleet in fleets() {
            call(&fleet.hourly(Duration::ZERO).await).await.unwrap();
            assert!(fleet.starts_late(HOUR + MINUTE * 2, false).await);
            let process = fleet.process(fleet.now());
            let line = job(&process.client, "@hourly").with_wait(MINUTE * 20);
            let line = line.with_late_start(true);
            let meanwhile = async {
                let other = fleet.hourly(HOUR + MINUTE * 3).await;
                if other_runs {
                    call(&other).await.unwrap();
                }
                for lock in &lost {
                    fleet.remove(lock).await;
                }
            };
            let outage = process.disconnect_after(0, MINUTE * 5);
            let ((), (), run) = tokio::join!(biased; outage, meanwhile, line.call());
            let outcome = run
                .map(|it| it.into_run().is_some())
                .map_err(|it| it.kind());
            assert_eq!(outcome, expected, "{other_runs} {lost:?}");
        }
    }
}

/// Cron may have run the occurrence, on a host that has the command.
#[tokio::test(start_paused = true)]
async fn a_call_that_did_not_start_is_no_history_for_a_late_start() {
    for (retry_failed, fleet) in both_ways() {
        let job = fleet.hourly(Duration::ZERO).await;
        job.fail_to_start(127).await.unwrap();
        assert!(fleet.record().await.last_run.unstarted);
        assert!(!fleet.starts_late(HOUR + MINUTE, retry_failed).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_skipped_occurrence_never_starts_late_but_a_blocked_one_does() {
    for (skips, fleet) in both_ways() {
        let guard = fleet.overrun().await;
        let blocked = fleet.hourly(HOUR).await.with_skip_if_busy(skips);
        assert_eq!(blocked.call().await.is_ok(), skips);
        guard.finish(JobEnding::Succeeded).await.unwrap();
        assert_eq!(fleet.starts_late(HOUR + MINUTE * 2, false).await, !skips);
        assert!(fleet.starts_late(HOUR * 2 + MINUTE, false).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_line_waits_through_an_outage_and_then_skips_at_the_first_renewal_unless_it_has_a_wait() {
    for (at_once, fleet) in both_ways() {
        let _overrun = fleet.overrun().await;
        fleet.at(HOUR).await;
        let process = fleet.process(fleet.now());
        let line = job(&process.client, "@hourly").with_skip_at_once(at_once);
        let line = line.with_skip_if_busy(true).with_wait(MINUTE * 10);
        let ((), ran) = tokio::join!(biased; process.disconnect_after(0, MINUTE * 2), call(&line));
        let minutes = fleet
            .now()
            .duration_since(new_year() + HOUR)
            .unwrap()
            .as_secs()
            / 60;
        assert_eq!((ran, minutes), (None, if at_once { 2 } else { 10 }));
    }
}

impl Fleet {
    /// Calls a line with each of `commands` in turn. Returns whether a call and the check failed.
    async fn share_name(&self, at: Duration, schedule: &str, commands: &[&str]) -> [bool; 2] {
        let mut has_failed = false;
        for command in commands {
            let line = job(&self.at(at).await, schedule).with_command(command);
            has_failed |= line.run(async |_| Ok::<_, ()>(())).await.is_err();
        }
        [has_failed, !self.record().await.is_healthy()]
    }
}

#[tokio::test(start_paused = true)]
async fn two_commands_that_keep_displacing_each_other_fail_after_an_hour_until_one_is_renamed() {
    for (schedule, gap, first_failure) in [("*/5 * * * *", MINUTE * 5, 13), ("@daily", DAY, 1)] {
        for (takes_turns, fleet) in both_ways() {
            let mut commands = ["shop", "blog"];
            for round in 0..20 {
                let failed = fleet.share_name(gap * round, schedule, &commands).await;
                assert_eq!(failed, [round >= first_failure; 2], "{schedule} {round}");
                assert!(fleet.extra_entries().await <= 1);
                takes_turns.then(|| commands.reverse());
            }
            for round in 20..25 {
                let failed = fleet.share_name(gap * round, schedule, &["shop"]).await;
                assert!(round < 24 || failed == [false; 2]);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rollouts_of_an_edited_line_fail_nothing() {
    for fleet in fleets() {
        for minute in (0..300).step_by(5) {
            let commands = match minute {
                // Two rollouts in a row, and later a rollback.
                0..55 => ["v1", "v2"],
                55..110 => ["v3", "v2"],
                110..200 => ["v3", "v3"],
                200..255 => ["v3", "v2"],
                _ => ["v2", "v2"],
            };
            let failed = fleet.share_name(MINUTE * minute, "*/5 * * * *", &commands);
            assert_eq!(failed.await, [false; 2], "{minute}");
        }
    }
}
