//! Job records in virtual time, on a store without server-side expiry. Every run and every read is
//! a new process on a new machine.

#![allow(
    clippy::disallowed_methods,
    reason = "tokio's clock is the simulation's true time"
)]

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold::{
    Client, ErrorKind, JobEnding, JobOutcome, JobRecord, OncePer,
    backend::{
        CallContext, Cursor, Failure,
        register::{
            Change, Found, Properties, Register, RegisterStore, ScannedKeys, Settings, Written,
        },
    },
    clock::Clock,
    random::Random,
};
use tokio::time::{Instant, sleep, sleep_until};

const LATENCY: Duration = Duration::from_millis(10);
const TTL: Duration = Duration::from_secs(30);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const RECORD: &str = "leasehold-job.job";

/// The version, text and time of writing of each row.
pub(crate) type Rows = Arc<Mutex<BTreeMap<String, (u64, String, Instant)>>>;

/// One host's connection to the database.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    rows: Rows,
    /// Keys with this prefix are unavailable.
    blocked: Arc<Mutex<Option<&'static str>>>,
    latency: Duration,
}

impl Link {
    pub(crate) fn new(rows: &Rows) -> Self {
        Self {
            rows: Arc::clone(rows),
            blocked: Arc::default(),
            latency: LATENCY,
        }
    }

    pub(crate) fn instant(rows: &Rows) -> Self {
        Self {
            latency: Duration::ZERO,
            ..Self::new(rows)
        }
    }

    fn block(&self, prefix: Option<&'static str>) {
        *self.blocked.lock().unwrap() = prefix;
    }

    async fn reach(&self, key: &str) -> Result<(), Failure> {
        sleep(self.latency).await;
        match *self.blocked.lock().unwrap() {
            Some(prefix) if key.starts_with(prefix) => Err(Failure::unavailable("blocked")),
            _ => Ok(()),
        }
    }
}

impl Register for Link {
    type Version = u64;

    fn properties(&self) -> Properties {
        Properties::new("table")
    }

    async fn read(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        self.reach(key).await?;
        let row = self.rows.lock().unwrap().get(key).cloned();
        Ok(row.map(|(version, text, at)| Found {
            version,
            text,
            age: Some(at.elapsed()),
            floor: 0,
        }))
    }

    async fn write(
        &self,
        _: &CallContext,
        changes: &[Change<'_, u64>],
    ) -> Result<Written<u64>, Failure> {
        let change = &changes[0];
        self.reach(change.key).await?;
        let mut rows = self.rows.lock().unwrap();
        let version = rows.get(change.key).map(|row| row.0);
        if version != change.seen.copied() {
            return Ok(Written::Changed);
        }
        let next = version.unwrap_or(0) + 1;
        rows.insert(
            change.key.into(),
            (next, change.text.into(), Instant::now()),
        );
        Ok(Written::Done(vec![Some(next)]))
    }

    async fn scan(
        &self,
        _: &CallContext,
        _: &str,
        _: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        Ok((Vec::new(), None))
    }
}

struct Fleet {
    rows: Rows,
    start: Instant,
    hosts: AtomicU64,
}

impl Fleet {
    fn new() -> Self {
        Self {
            rows: Rows::default(),
            start: Instant::now(),
            hosts: AtomicU64::new(0),
        }
    }

    fn host_ahead_by(&self, skew: Duration) -> (Client, Link) {
        let (seed, clock) = (
            self.hosts.fetch_add(1, Ordering::Relaxed),
            Clock::virtual_time(),
        );
        clock.leap(self.start.elapsed() + skew);
        let link = Link::new(&self.rows);
        let settings = Settings::new()
            .with_clock(clock)
            .with_random(Random::seeded(!seed));
        let store = RegisterStore::new(link.clone(), settings.with_machine(&seed.to_string()));
        (
            Client::builder()
                .random(Random::seeded(seed))
                .build(store)
                .unwrap(),
            link,
        )
    }

    fn client(&self) -> Client {
        self.host_ahead_by(Duration::ZERO).0
    }

    fn job(&self, period: Duration) -> (OncePer, Link) {
        let (client, link) = self.host_ahead_by(Duration::ZERO);
        (client.lock("job").once_per(period).with_record(true), link)
    }

    async fn record(&self) -> JobRecord {
        self.client().job("job").await.unwrap().unwrap()
    }

    async fn outcome(&self) -> JobOutcome {
        self.record().await.last_run.outcome
    }

    async fn entries(&self) -> usize {
        self.client().inspect(RECORD).await.unwrap().holders.len()
    }

    async fn is_overdue_at(&self, minute: u32) -> bool {
        sleep_until(self.start + MINUTE * minute).await;
        self.record().await.is_overdue()
    }
}

async fn succeed(job: &OncePer) {
    assert_eq!(
        job.run(async |_| Ok::<_, ()>(7)).await.unwrap(),
        Ok(Some(7))
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_reader_sees_a_crash_within_a_ttl_and_the_recovery_from_a_partition() {
    let fleet = Fleet::new();
    let (job, link) = fleet.job(HOUR);
    let _guard = job.call().await.unwrap().into_run().unwrap();
    for _ in 0..2 {
        sleep(MINUTE * 5).await;
        let skewed = fleet.host_ahead_by(MINUTE * 20).0.job("job").await;
        assert_eq!(
            skewed.unwrap().unwrap().last_run.outcome,
            JobOutcome::Running
        );
        assert_eq!(fleet.entries().await, 2);
        link.block(Some(RECORD));
        sleep(TTL + LATENCY * 10).await;
        assert_eq!(fleet.outcome().await, JobOutcome::Crashed);
        let refusal = fleet.job(HOUR).0.call_now().await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::Busy);
        link.block(None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_run_stays_on_record_beyond_ten_periods() {
    let fleet = Fleet::new();
    let _run = fleet.job(MINUTE * 2).0.call().await.unwrap();
    sleep(MINUTE * 45).await;
    assert_eq!(fleet.outcome().await, JobOutcome::Running);
    assert!(fleet.record().await.is_overdue());
    assert_eq!(fleet.entries().await, 2);
}

#[tokio::test(start_paused = true)]
async fn repeated_crashes_keep_the_last_success_and_few_entries_until_all_expire() {
    let (fleet, period) = (Fleet::new(), MINUTE * 4);
    succeed(&fleet.job(period).0).await;
    let success = fleet.record().await.last_run;
    for run in 1..6 {
        sleep_until(fleet.start + period * run).await;
        let (job, link) = fleet.job(period);
        let _guard = job.call().await.unwrap().into_run().unwrap();
        sleep(TTL).await;
        let record = fleet.record().await;
        assert_eq!(record.last_run.outcome, JobOutcome::Running);
        assert_eq!(record.has_failed(), run > 1);
        assert_eq!(record.last_success.as_ref(), Some(&success));
        assert_eq!(
            fleet.entries().await,
            run as usize + 2,
            "the runs and a heartbeat"
        );
        link.block(Some(""));
    }
    sleep(HOUR * 24 * 365).await;
    assert_eq!(fleet.outcome().await, JobOutcome::Crashed);
    sleep(HOUR * 24).await;
    assert_eq!(fleet.client().job("job").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_record_delays_no_start_and_its_failure_changes_no_result() {
    let mut delays = Vec::new();
    for (record, blocked) in [(false, None), (true, None), (true, Some(RECORD))] {
        let fleet = Fleet::new();
        let (job, link) = fleet.job(HOUR);
        link.block(blocked);
        let job = job.with_record(record);
        let ran = job.run(async |_| Ok::<_, ()>(fleet.start.elapsed())).await;
        delays.push(ran.unwrap().unwrap().unwrap());
        assert!(fleet.start.elapsed() < Duration::from_secs(6));
        assert_eq!(
            fleet.entries().await,
            usize::from(record && blocked.is_none())
        );
        link.block(None);
        sleep(TTL).await;
        assert_eq!(fleet.entries().await, usize::from(record));
    }
    assert_eq!(delays, [delays[0]; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_result_is_recorded_before_a_release_that_times_out_returns() {
    let fleet = Fleet::new();
    let (job, link) = fleet.job(HOUR);
    let work = async |_: &_| {
        sleep(Duration::from_secs(1)).await;
        link.block(Some("job"));
        Ok::<_, ()>(())
    };
    let _ = job.run(work).await;
    assert!(fleet.start.elapsed() > Duration::from_secs(5));
    assert!(fleet.rows.lock().unwrap()[RECORD].1.contains("succeeded"));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_guard_has_failed_and_a_shutdown_terminates() {
    let fleet = Fleet::new();
    let client = fleet.client();
    let job = client
        .lock("job")
        .once_per(HOUR)
        .with_record(true)
        .with_retry_failed(true);
    drop(job.call().await.unwrap());
    sleep(TTL).await;
    assert_eq!(fleet.outcome().await, JobOutcome::Failed);
    let _guard = job.call().await.unwrap().into_run().unwrap();
    client.shutdown(TTL).await.unwrap();
    assert!(fleet.rows.lock().unwrap()[RECORD].1.contains("terminated"));
}

#[tokio::test(start_paused = true)]
async fn a_manual_run_clears_an_overdue_job_and_does_not_shift_its_schedule() {
    let fleet = Fleet::new();
    succeed(&fleet.job(HOUR).0).await;
    assert!(!fleet.is_overdue_at(65).await);
    assert!(fleet.is_overdue_at(67).await);
    sleep(MINUTE * 40).await;
    let guard = fleet.job(HOUR).0.call_now().await.unwrap();
    guard.finish(JobEnding::Failed(None)).await.unwrap();
    assert!(!fleet.is_overdue_at(125).await);
    assert!(fleet.is_overdue_at(127).await);
    succeed(&fleet.job(HOUR).0.unaligned(true)).await;
    assert!(!fleet.is_overdue_at(127 + 125).await);
    assert!(fleet.is_overdue_at(127 + 127).await);
}

#[tokio::test(start_paused = true)]
async fn of_two_manual_runs_one_takes_over_the_hold_and_no_scheduled_call_gets_in() {
    let fleet = Fleet::new();
    succeed(&fleet.job(HOUR).0).await;
    sleep(MINUTE * 10).await;
    let [one, other, scheduled] = [(); 3].map(|()| fleet.job(HOUR).0);
    let calls = async {
        for _ in 0..100 {
            assert!(scheduled.call().await.unwrap().into_run().is_none());
        }
    };
    let (one, other, ()) =
        tokio::join!(Box::pin(one.call_now()), Box::pin(other.call_now()), calls);
    assert_ne!(one.is_ok(), other.is_ok());
    one.or(other)
        .unwrap()
        .finish(JobEnding::Failed(None))
        .await
        .unwrap();
    for (minute, is_free) in [(29, false), (31, true)] {
        sleep_until(fleet.start + MINUTE * minute).await;
        assert_eq!(
            fleet.client().inspect("job").await.unwrap().is_free(),
            is_free
        );
    }
}

#[test]
fn the_blocking_api_records_a_job() {
    let client = leasehold::blocking::Client::connect("memory:").unwrap();
    let job = client
        .lock("job")
        .once_per(HOUR)
        .with_record(true)
        .with_retry_failed(true);
    for (result, outcome) in [
        (Err(()), JobOutcome::Failed),
        (Ok(()), JobOutcome::Succeeded),
    ] {
        assert_eq!(job.run(|_| result).unwrap(), result.map(Some));
        assert_eq!(client.jobs("").unwrap()[0].last_run.outcome, outcome);
    }
    assert_eq!(client.list("").unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_only_the_release_finds_terminates_the_run() {
    let fleet = Fleet::new();
    let job = fleet.job(HOUR).0;
    let guard = job.call().await.unwrap().into_run().unwrap();
    fleet.rows.lock().unwrap().remove("job");
    assert_eq!(
        guard.finish(JobEnding::Succeeded).await.unwrap_err().kind(),
        ErrorKind::Lost
    );
    assert_eq!(fleet.outcome().await, JobOutcome::Terminated);
    assert_eq!(fleet.record().await.last_success, None);
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_stored_late_does_not_delay_the_due_time() {
    let fleet = Fleet::new();
    let (job, link) = fleet.job(HOUR);
    link.block(Some(RECORD));
    succeed(&job).await;
    sleep(MINUTE * 30).await;
    link.block(None);
    assert!(!fleet.is_overdue_at(65).await);
    assert!(fleet.is_overdue_at(67).await);
    assert_eq!(fleet.entries().await, 1);
}
