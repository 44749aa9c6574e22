//! Cron jobs in virtual time. Each case runs on a store with server-side expiry and on one without.

#![allow(
    clippy::disallowed_methods,
    reason = "tokio's clock is the simulation's true time"
)]

use std::time::{Duration, SystemTime};

use leasehold::{
    Client, Cron, ErrorKind, HolderKind, JobCall, JobEnding, JobGuard, JobOutcome, JobRecord,
    OncePer,
};
use tokio::time::{sleep, timeout};

use self::fleet::{Fleet, new_year};

mod acks;
mod crontab;
mod endings;
mod expiry;
mod failures;
mod fleet;
mod history;
mod losses;
mod misses;
mod obstacles;
mod outages;
mod overlap;
mod pauses;
mod periods;
mod runners;
mod skips;
mod stalls;
mod verdicts;
mod year;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Both start at midnight, one after the other.
fn fleets() -> impl Iterator<Item = Fleet> {
    [false, true]
        .into_iter()
        .map(|it| Fleet::new(it, new_year()))
}

/// Each kind of store with a setting off and on.
fn both_ways() -> impl Iterator<Item = (bool, Fleet)> {
    [false, true]
        .into_iter()
        .flat_map(|it| fleets().map(move |fleet| (it, fleet)))
}

fn job(client: &Client, expression: &str) -> OncePer {
    let cron = Cron::new(expression, "UTC").unwrap();
    client.lock("job").cron(cron).with_record(true)
}

/// The occurrence that a successful call ran, as the time since midnight.
async fn call(job: &OncePer) -> Option<Duration> {
    let since = |at: SystemTime| at.duration_since(new_year()).unwrap();
    let work = job.run(async |guard| Ok::<_, ()>(guard.occurrence().map(since)));
    Some(work.await.unwrap().unwrap()?.unwrap_or(Duration::MAX))
}

async fn start(job: &OncePer, manual: bool) -> leasehold::Result<Option<JobGuard>> {
    match manual {
        true => job.call_now().await.map(Some),
        false => Ok(job.call().await?.into_run()),
    }
}

const fn terminated(status: Option<i32>, is_complete: bool) -> JobEnding {
    JobEnding::Terminated {
        status,
        is_complete,
    }
}

impl Fleet {
    async fn at(&self, since_midnight: Duration) -> Client {
        self.sleep_until(new_year() + since_midnight).await;
        self.client()
    }

    async fn record(&self) -> JobRecord {
        self.client().job("job").await.unwrap().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn calls_of_every_minute_run_each_occurrence_once_and_catch_up_after_an_outage() {
    for fleet in fleets() {
        let mut runs = Vec::new();
        for minute in (0..240).filter(|it| !(55..80).contains(it) && !(115..155).contains(it)) {
            let ran = call(&job(&fleet.at(MINUTE * minute).await, "@hourly")).await;
            runs.extend(ran.map(|it| (it.as_secs() / 60, minute)));
        }
        assert_eq!(runs, [(0, 0), (60, 80), (180, 180)]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_early_call_waits_and_a_late_one_never_cancels_the_next() {
    for fleet in fleets() {
        let patient = async |at| {
            let cron = Cron::new("@hourly", "UTC")
                .unwrap()
                .with_deadline(DAY)
                .unwrap();
            call(&fleet.at(at).await.lock("job").cron(cron)).await
        };
        assert_eq!(patient(MINUTE * 54).await, Some(Duration::ZERO));
        assert_eq!(patient(HOUR - SECOND * 11).await, None);
        assert_eq!(patient(HOUR - SECOND * 9).await, Some(HOUR));
        assert!(fleet.now() >= new_year() + HOUR);
        assert_eq!(patient(HOUR + MINUTE * 54).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_live_run_blocks_the_next_occurrence_until_a_later_call() {
    for fleet in fleets() {
        let guard = job(&fleet.client(), "*/10 * * * *")
            .call()
            .await
            .unwrap()
            .into_run()
            .unwrap();
        let blocked = job(&fleet.at(MINUTE * 10).await, "*/10 * * * *")
            .call()
            .await;
        assert_eq!(blocked.unwrap_err().kind(), ErrorKind::Busy);
        guard.finish(JobEnding::Failed(None)).await.unwrap();
        let later = job(&fleet.at(MINUTE * 14).await, "*/10 * * * *");
        assert_eq!(call(&later).await, Some(MINUTE * 10));
    }
}

#[tokio::test(start_paused = true)]
async fn a_manual_run_just_before_an_occurrence_does_not_pass_for_its_run() {
    for fleet in fleets() {
        let manual = job(&fleet.at(MINUTE * 59).await, "@hourly");
        let _guard = manual.call_now().await.unwrap();
        let late = job(&fleet.at(MINUTE * 80).await, "@hourly");
        assert_eq!(late.call().await.unwrap_err().kind(), ErrorKind::Busy);
    }
}

#[tokio::test(start_paused = true)]
async fn a_manual_run_belongs_to_an_occurrence_that_a_fast_host_has_started() {
    for fleet in fleets() {
        fleet.at(MINUTE * 58).await;
        let fast = fleet.process(new_year() + HOUR).client;
        assert_eq!(call(&job(&fast, "@hourly")).await, Some(HOUR));
        let manual = job(&fleet.at(MINUTE * 59).await, "@hourly");
        let guard = manual.call_now().await.unwrap();
        assert_eq!(guard.guard().occurrence(), Some(new_year() + HOUR));
    }
}

#[tokio::test(start_paused = true)]
async fn neither_a_crash_nor_a_manual_run_nor_a_force_release_repeats_an_occurrence() {
    for fleet in fleets() {
        let process = fleet.process(fleet.now());
        let guard = job(&process.client, "@daily")
            .call()
            .await
            .unwrap()
            .into_run()
            .unwrap();
        process.crash_after(0);
        let client = fleet.client();
        assert!(
            client
                .force_release("job", guard.guard().owner().as_str())
                .await
                .unwrap()
        );
        assert_eq!(call(&job(&client, "@daily")).await, None);
        let manual = job(&fleet.at(MINUTE * 20).await, "@daily");
        let ran = manual
            .run_now(async |guard| Err::<(), _>(guard.occurrence()))
            .await;
        assert_eq!(ran.unwrap(), Err(Some(new_year())));
        // A host that is five minutes behind, at its deadline.
        fleet.at(MINUTE * 65).await;
        let slow = fleet.process(new_year() + HOUR - SECOND).client;
        assert_eq!(
            call(&job(&slow, "@daily").with_retry_failed(true)).await,
            None
        );
        assert_eq!(call(&job(&fleet.at(DAY).await, "@daily")).await, Some(DAY));
    }
}

#[tokio::test(start_paused = true)]
async fn retries_go_on_until_a_success_which_may_be_manual_and_leave_few_markers() {
    for fleet in fleets() {
        let retried = async |at| job(&fleet.at(at).await, "@daily").with_retry_failed(true);
        for minute in 0..10 {
            let job = retried(MINUTE * minute).await;
            assert_eq!(job.run(async |_| Err::<(), _>(())).await.unwrap(), Err(()));
        }
        let markers = fleet.client().inspect("leasehold-run.job").await.unwrap();
        assert_eq!(markers.holders.len(), 2);
        let manual = job(&fleet.client(), "@daily");
        manual
            .run_now(async |_| Ok::<_, ()>(()))
            .await
            .unwrap()
            .unwrap();
        for minute in [10, 30] {
            assert_eq!(call(&retried(MINUTE * minute).await).await, None);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_schedule_takes_effect_at_its_next_occurrence() {
    for fleet in fleets() {
        assert!(
            call(&fleet.client().lock("job").once_per(DAY))
                .await
                .is_some()
        );
        assert_eq!(call(&job(&fleet.at(MINUTE).await, "@hourly")).await, None);
        assert_eq!(
            call(&job(&fleet.at(HOUR).await, "@hourly")).await,
            Some(HOUR)
        );
        let faster = job(&fleet.at(HOUR + MINUTE).await, "* * * * *");
        assert_eq!(call(&faster).await, Some(HOUR + MINUTE));
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_that_is_far_behind_neither_repeats_nor_displaces_a_run() {
    for fleet in fleets() {
        assert_eq!(call(&job(&fleet.at(DAY).await, "@hourly")).await, Some(DAY));
        for _ in 0..2 {
            let slow = fleet.process(new_year() + HOUR).client;
            assert_eq!(call(&job(&slow, "@hourly")).await, None);
            sleep(MINUTE * 10).await;
        }
    }
}

/// It stops polling after each step of a call in turn, and resumes when the markers have expired.
#[tokio::test(start_paused = true)]
async fn a_call_that_is_paused_beyond_its_deadline_repeats_nothing() {
    for (step, fleet) in (0..12).flat_map(|step| fleets().map(move |it| (step, it))) {
        let paused = job(&fleet.client(), "* * * * *");
        let mut paused = Box::pin(paused.call());
        if timeout(Duration::from_millis(step * 4), &mut paused)
            .await
            .is_ok()
        {
            continue;
        }
        // As when the process is stopped, its lock is gone.
        let client = fleet.client();
        for holder in client.inspect("job").await.unwrap().holders {
            client.force_release("job", &holder.value).await.unwrap();
        }
        // A grant that was still on its way blocks this call.
        let other = job(&client, "* * * * *").call().await.map(drop);
        assert!(other.err().is_none_or(|it| it.kind() == ErrorKind::Busy));
        sleep(MINUTE * 5).await;
        assert!(!matches!(paused.await, Ok(JobCall::Run(_))), "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_cancelled_at_any_step_leaves_the_occurrence_unused() {
    for (step, fleet) in (0..20).flat_map(|step| fleets().map(move |it| (step, it))) {
        let cancelled = job(&fleet.client(), "@daily");
        let result = timeout(Duration::from_millis(step * 4), cancelled.call()).await;
        let has_started = result.is_ok();
        drop(result);
        let later = call(&job(&fleet.at(SECOND).await, "@daily")).await;
        assert_eq!(later.is_none(), has_started, "{step}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_skipped_call_takes_no_lock_and_one_that_is_not_due_sends_nothing() {
    let fleet = Fleet::new(false, new_year());
    call(&job(&fleet.client(), "@daily")).await.unwrap();
    let holder = fleet
        .client()
        .inspect("job")
        .await
        .unwrap()
        .holders
        .remove(0);
    assert_eq!(
        (holder.kind, holder.remaining.unwrap().as_secs()),
        (HolderKind::Kept, 299)
    );
    assert_eq!(fleet.client().list("").await.unwrap().len(), 1);
    for (minute, requests) in [(10, 1), (61, 0)] {
        fleet.at(MINUTE * minute).await;
        let process = fleet.process(fleet.now());
        assert_eq!(call(&job(&process.client, "@daily")).await, None);
        assert_eq!(process.requests(), requests);
    }
    assert_eq!(fleet.record().await.last_run.outcome, JobOutcome::Succeeded);
}

/// Hosts that run the job with a period read no markers, and see only this hold.
#[tokio::test(start_paused = true)]
async fn a_failed_run_leaves_a_minimum_hold_unless_it_is_retried() {
    for (retries, fleet) in both_ways() {
        let client = fleet.client();
        let job = job(&client, "@daily").with_retry_failed(retries);
        let ran = job.run(async |_| Err::<(), _>("failed")).await;
        assert_eq!(ran.unwrap(), Err("failed"));
        let holders = client.inspect("job").await.unwrap().holders;
        let kind = holders.first().map(|it| it.kind);
        assert_eq!(kind, (!retries).then_some(HolderKind::Kept));
    }
}

#[test]
fn the_blocking_api_runs_todays_occurrence_by_hand_on_the_memory_store() {
    let client = leasehold::blocking::Client::connect("memory:").unwrap();
    let job = client
        .lock("job")
        .cron(Cron::new("@hourly", "UTC").unwrap());
    let occurrence = job.run_now(|guard| guard.occurrence().ok_or(()));
    assert!(occurrence.unwrap().unwrap().elapsed().unwrap_or_default() < HOUR * 2);
}
