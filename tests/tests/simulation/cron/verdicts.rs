//! What a record says about jobs of both kinds, with wrong clocks and changed schedules.

use leasehold::{ErrorKind, JobEnding, JobOutcome};
use tokio::time::sleep;

use super::{DAY, HOUR, MINUTE, SECOND, both_ways, call, fleet::new_year, fleets, job, start};

#[tokio::test(start_paused = true)]
async fn a_weekday_job_is_due_on_monday_also_after_a_manual_run() {
    for fleet in fleets() {
        call(&job(&fleet.at(DAY + HOUR * 6).await, "0 6 * * 1-5"))
            .await
            .unwrap();
        for _ in 0..2 {
            let record = fleet.record().await;
            assert_eq!(record.due_at, new_year() + DAY * 4 + HOUR * 6);
            assert_eq!(record.last_run.started_at + record.period, record.due_at);
            assert_eq!(record.grace, MINUTE * 65);
            assert_eq!(record.cron.as_deref(), Some("0 6 * * 1-5 UTC"));
            let manual = job(&fleet.at(DAY * 2).await, "0 6 * * 1-5");
            manual
                .run_now(async |_| Ok::<_, ()>(()))
                .await
                .unwrap()
                .unwrap();
        }
        assert!(fleet.record().await.last_run.manual);
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_outlasts_the_allowance_of_its_job() {
    for fleet in fleets() {
        let job = fleet.client().lock("job").once_per(MINUTE * 5);
        call(&job.with_record(true).with_overdue_after(HOUR * 14))
            .await
            .unwrap();
        for (hours, is_overdue) in [(14, false), (15, true), (28, true)] {
            fleet.at(HOUR * hours).await;
            assert_eq!(fleet.record().await.is_overdue(), is_overdue, "{hours}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_outlasts_the_success_of_a_longer_period() {
    for fleet in fleets() {
        call(&fleet.client().lock("job").once_per(DAY).with_record(true))
            .await
            .unwrap();
        let hourly = fleet.at(DAY).await.lock("job").once_per(HOUR);
        let failed = hourly
            .with_record(true)
            .run(async |_| Err::<(), _>(()))
            .await;
        assert_eq!(failed.unwrap(), Err(()));
        assert_eq!(
            fleet
                .client()
                .inspect("leasehold-job.job")
                .await
                .unwrap()
                .holders
                .len(),
            2
        );
        fleet.at(DAY * 10 - SECOND).await;
        let record = fleet.record().await;
        assert!(
            record.has_failed() && record.last_success.is_some(),
            "{record:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_shortened_period_fails_the_check_and_names_its_cure() {
    for fleet in fleets() {
        call(&fleet.client().lock("job").once_per(DAY).with_record(true))
            .await
            .unwrap();
        let hourly = async |hour| {
            fleet
                .at(HOUR * hour)
                .await
                .lock("job")
                .once_per(HOUR)
                .with_record(true)
        };
        for hour in 1..4 {
            let error = hourly(hour).await.call().await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Busy);
            assert!(error.hint().unwrap().contains("shortened"), "{error}");
            let record = fleet.record().await;
            assert!(
                record.has_failed() && record.last_run.unstarted,
                "{record:?}"
            );
        }
        let client = fleet.client();
        assert_eq!(
            client
                .inspect("leasehold-job.job")
                .await
                .unwrap()
                .holders
                .len(),
            2
        );
        let kept = client.inspect("job").await.unwrap().holders.remove(0);
        client.force_release("job", &kept.value).await.unwrap();
        call(&hourly(4).await).await.unwrap();
        assert!(!fleet.record().await.has_failed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_to_start_uses_up_nothing_and_replaces_no_run_of_its_period() {
    for (is_cron, fleet) in both_ways() {
        let hourly = async |at| match fleet.at(at).await {
            client if is_cron => job(&client, "@hourly"),
            client => client.lock("job").once_per(HOUR).with_record(true),
        };
        call(&hourly(SECOND).await).await.unwrap();
        for minute in [1, 20] {
            hourly(MINUTE * minute)
                .await
                .fail_to_start(127)
                .await
                .unwrap();
            assert!(!fleet.record().await.has_failed());
        }
        hourly(HOUR).await.fail_to_start(127).await.unwrap();
        let record = fleet.record().await;
        assert_eq!(
            (record.has_failed(), record.last_run.status),
            (true, Some(127))
        );
        let _guard = hourly(HOUR + SECOND)
            .await
            .call()
            .await
            .unwrap()
            .into_run()
            .unwrap();
        sleep(SECOND).await;
        let record = fleet.record().await;
        assert_eq!(
            (record.has_failed(), record.last_run.outcome),
            (false, JobOutcome::Running)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_to_start_that_outlasts_a_longer_period_keeps_its_date() {
    for (hides_ages, fleet) in both_ways() {
        let every = |period| fleet.client().lock("job").once_per(period);
        call(&every(DAY).with_record(true)).await.unwrap();
        fleet.at(DAY).await;
        let hourly = every(HOUR).with_record(true);
        hourly.fail_to_start(127).await.unwrap();
        fleet.at(DAY * 2).await;
        let reader = fleet.process(fleet.now());
        if hides_ages {
            reader.hide_ages();
        }
        let record = reader.client.job("job").await.unwrap().unwrap();
        let started = record.last_run.started_at.duration_since(new_year());
        assert!(started.unwrap().abs_diff(DAY) < SECOND, "{record:?}");
        assert!(record.has_failed() && record.is_overdue(), "{record:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_on_the_writer_or_the_reader_changes_no_verdict() {
    let clocks = [(DAY * 2, DAY), (DAY, DAY * 2), (DAY * 2, DAY * 2)];
    for ((writer, reader), fleet) in clocks
        .into_iter()
        .flat_map(|it| fleets().map(move |fleet| (it, fleet)))
    {
        let client = fleet.process(fleet.now() + writer).client;
        call(&client.lock("job").once_per(HOUR).with_record(true))
            .await
            .unwrap();
        for (minute, is_overdue) in [(0, false), (65, false), (67, true)] {
            fleet.at(MINUTE * minute).await;
            let record = fleet.process(fleet.now() + reader).client.job("job").await;
            assert_eq!(
                record.unwrap().unwrap().is_overdue(),
                is_overdue,
                "{writer:?} {reader:?} {minute}"
            );
        }
    }
}

/// Friday's success lasts for longer than an entry of Monday's run, which therefore copies its own.
#[tokio::test(start_paused = true)]
async fn a_run_after_a_weekend_shows_as_running() {
    for fleet in fleets() {
        let weekdays = async |day| job(&fleet.at(DAY * day).await, "0 0 * * 1-5");
        call(&weekdays(1).await).await.unwrap();
        let run = start(&weekdays(4).await, false).await.unwrap().unwrap();
        for _ in 0..5 {
            sleep(SECOND * 7).await;
            assert_eq!(fleet.record().await.last_run.outcome, JobOutcome::Running);
        }
        run.finish(JobEnding::Succeeded).await.unwrap();
        assert_eq!(fleet.entries().await, 2);
    }
}
