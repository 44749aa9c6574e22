//! Periodic jobs in virtual time, with skewed clocks, crashes and a new machine for every run.

#![allow(
    clippy::disallowed_methods,
    reason = "tokio's clock is the simulation's true time"
)]

use std::{ops::Range, time::Duration};

use leasehold::{
    Client, ErrorKind, JobCall, JobEnding, RunError,
    backend::{
        memory::Memory,
        register::{RegisterStore, Settings},
    },
    clock::Clock,
    random::Random,
};
use tokio::time::{Instant, sleep, sleep_until};

use crate::job_records::{Link, Rows};

mod holds;
mod verdicts;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone)]
enum Store {
    /// Expires leases by its own clock, as Redis does.
    Memory(Memory),
    /// Leaves expiry to the clients, as PostgreSQL, MySQL and buckets do.
    Register(Rows),
}

impl Store {
    /// A client on a machine that has just booted, and whose wall clock shows `wall`.
    fn client(&self, seed: u64, wall: Duration) -> Client {
        let builder = Client::builder().random(Random::seeded(seed));
        let client = match self {
            Self::Memory(memory) => builder.build(memory.clone()),
            Self::Register(rows) => {
                let clock = Clock::virtual_time();
                clock.leap(wall);
                let settings = Settings::new()
                    .with_clock(clock)
                    .with_random(Random::seeded(!seed))
                    .with_machine(&seed.to_string());
                builder.build(RegisterStore::new(Link::instant(rows), settings))
            }
        };
        client.unwrap()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum InjectedFault {
    Succeeds,
    Fails,
    Crashes,
}

/// One host's call. Times are in thousandths of a period.
#[derive(Clone, Copy, Debug)]
struct Call {
    seed: u64,
    period: u32,
    /// How far the host's clock is behind, or the phase of its interval timer.
    skew: u32,
    length: u32,
    fault: InjectedFault,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Ran { from: Instant, to: Instant },
    Skipped,
    Blocked,
}

#[derive(Clone)]
struct Schedule {
    store: Store,
    start: Instant,
    period: Duration,
    retry: bool,
    unaligned: bool,
}

impl Schedule {
    fn arrival(&self, call: Call) -> Instant {
        self.start + self.period * call.period + self.period / 1000 * call.skew
    }

    fn ttl(&self) -> Duration {
        (self.period / 20).min(20 * MINUTE)
    }

    async fn play_all(&self, calls: Vec<Call>) -> Vec<(Call, Outcome)> {
        let spawn = |call| (call, tokio::spawn(self.clone().play(call)));
        let tasks: Vec<_> = calls.into_iter().map(spawn).collect();
        let mut log = Vec::new();
        for (call, task) in tasks {
            log.push((call, task.await.unwrap()));
        }
        log
    }

    async fn play(self, call: Call) -> Outcome {
        sleep_until(self.arrival(call)).await;
        let wall = if self.unaligned {
            self.period + self.start.elapsed()
        } else {
            self.period * (call.period + 1)
        };
        let client = self.store.client(call.seed, wall);
        let lock = client.lock("job").with_ttl(self.ttl());
        let job = lock.once_per(self.period).with_retry_failed(self.retry);
        let job = job.unaligned(self.unaligned);
        let run = match job.call().await {
            Ok(JobCall::Run(run)) => run,
            Ok(JobCall::Skipped(_)) => return Outcome::Skipped,
            Err(error) if error.kind() == ErrorKind::Busy => return Outcome::Blocked,
            Err(error) => panic!("{call:?}: {error}"),
        };
        let from = Instant::now();
        sleep(self.period / 1000 * call.length).await;
        match call.fault {
            InjectedFault::Succeeds => run.finish(JobEnding::Succeeded).await.unwrap(),
            // To the store, a crash is a lease that is neither renewed nor released.
            InjectedFault::Crashes => drop(run.guard().hand_over().await.unwrap()),
            _ => run.finish(JobEnding::Failed(None)).await.unwrap(),
        }
        Outcome::Ran {
            from,
            to: Instant::now(),
        }
    }

    /// Checks each call against the runs of its period and those that were alive when it came.
    fn check(&self, log: &[(Call, Outcome)]) {
        let runs = log.iter().filter_map(|&(call, outcome)| match outcome {
            Outcome::Ran { from, to } => Some((call, from, to)),
            _ => None,
        });
        let runs: Vec<_> = runs.collect();
        let counts = |run: &Call| !self.retry || run.fault == InjectedFault::Succeeds;
        for &(call, outcome) in log {
            let came = self.arrival(call);
            let mut others = runs.iter().filter(|(run, ..)| run.seed != call.seed);
            let is_right = match outcome {
                _ if self.unaligned => {
                    let justifies = |&(run, from, to): &(Call, Instant, Instant)| {
                        self.unaligned_run_explains(counts(&run), from..to, came, outcome)
                    };
                    others.any(justifies) != matches!(outcome, Outcome::Ran { .. })
                }
                Outcome::Ran { from: start, .. } => !others.any(|(run, from, to)| {
                    *from <= start && (*to > start || run.period == call.period && counts(run))
                }),
                Outcome::Skipped => others
                    .any(|(run, _, to)| run.period == call.period && (counts(run) || *to >= came)),
                Outcome::Blocked => {
                    others.any(|(run, _, to)| run.period < call.period && *to >= came)
                }
            };
            let near = || {
                log.iter()
                    .filter(|it| it.0.period.abs_diff(call.period) <= 1)
            };
            assert!(
                is_right,
                "{call:?} {outcome:?} in {:?}",
                near().collect::<Vec<_>>()
            );
        }
    }

    /// Whether another `run` is a reason not to start, for a call that `came` and had `outcome`.
    fn unaligned_run_explains(
        &self,
        counts: bool,
        run: Range<Instant>,
        came: Instant,
        outcome: Outcome,
    ) -> bool {
        let due = run.start + self.period;
        match outcome {
            Outcome::Ran { from, .. } => {
                run.contains(&from) || counts && (run.start..due).contains(&from)
            }
            Outcome::Skipped => {
                // With retries, a caller must wait for the lease of a crashed run to expire.
                let lease = if self.retry {
                    Duration::ZERO
                } else {
                    self.ttl()
                };
                let is_held = came <= run.end + lease && came < due + self.period * 2 / 5;
                run.start <= came + self.ttl() * 3 && (is_held || counts && came <= due)
            }
            Outcome::Blocked => due < came && came <= run.end,
        }
    }
}

/// Plays `periods` periods on both kinds of store, with jobs of these `lengths`.
async fn play(period: Duration, periods: u32, lengths: &[u32], retry: bool) {
    for store in [
        Store::Memory(Memory::new()),
        Store::Register(Rows::default()),
    ] {
        let schedule = Schedule {
            store,
            start: Instant::now(),
            period,
            retry,
            unaligned: false,
        };
        let random = Random::seeded(period.as_secs());
        let below = |limit: usize| random.bits() as usize % limit;
        // As documented: half a period less one TTL, or two where clients observe the expiry.
        let tolerance = match schedule.store {
            Store::Memory(_) => 450,
            Store::Register(_) => 400,
        };
        let mut calls = Vec::new();
        for period in 0..periods {
            for _ in 0..below(5) {
                let call = Call {
                    seed: calls.len() as u64,
                    period,
                    skew: [0, below(20), below(tolerance)][below(3)] as u32,
                    length: lengths[below(lengths.len())],
                    fault: [
                        InjectedFault::Succeeds,
                        InjectedFault::Fails,
                        InjectedFault::Crashes,
                    ][below(3)],
                };
                calls.push(call);
            }
        }
        schedule.check(&schedule.play_all(calls).await);
    }
}

/// Plays up to four hosts whose timers have arbitrary phases and some jitter.
async fn play_unaligned(store: Store, seed: u64, retry: bool) {
    let schedule = Schedule {
        store,
        start: Instant::now(),
        period: 2 * MINUTE,
        retry,
        unaligned: true,
    };
    let random = Random::seeded(seed);
    let below = |limit: usize| random.bits() as usize % limit;
    let mut calls = Vec::new();
    for _ in 0..=seed % 4 {
        let phase = below(1000);
        for period in 0..12 {
            calls.push(Call {
                seed: calls.len() as u64,
                period,
                skew: (phase + below(10)) as u32,
                length: [1, 1, 5, 100, 700, 990, 1800][below(7)],
                fault: [
                    InjectedFault::Succeeds,
                    InjectedFault::Fails,
                    InjectedFault::Crashes,
                ][below(3)],
            });
        }
    }
    schedule.check(&schedule.play_all(calls).await);
}

#[tokio::test(start_paused = true)]
async fn unaligned_runs_start_a_period_apart_and_no_due_call_is_skipped() {
    for seed in 0..if leasehold_tests::is_deep() { 8 } else { 2 } {
        for retry in [false, true] {
            play_unaligned(Store::Memory(Memory::new()), seed, retry).await;
            play_unaligned(Store::Register(Rows::default()), seed, retry).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_starts_exactly_once_in_every_period() {
    play(2 * MINUTE, 150, &[1, 5, 100, 450, 700, 990, 1300], false).await;
}

#[tokio::test(start_paused = true)]
async fn with_retries_a_job_starts_until_it_has_succeeded() {
    play(2 * MINUTE, 100, &[1, 5, 20, 100, 700, 1300], true).await;
}

#[tokio::test(start_paused = true)]
async fn weekly_monthly_and_yearly_jobs_start_exactly_once() {
    for (days, periods) in [(7, 8), (30, 4), (365, 2)] {
        play(days * DAY, periods, &[0, 1], false).await;
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_fails_or_is_cancelled_can_be_retried() {
    let lock = Store::Memory(Memory::new()).client(0, DAY).lock("job");
    let run = |result: Result<(), ()>| {
        let job = lock.once_per(DAY).with_retry_failed(true);
        tokio::spawn(async move {
            let work = job.run(async move |_| {
                sleep(MINUTE).await;
                result
            });
            work.await.unwrap()
        })
    };
    let cancelled = run(Ok(()));
    sleep(MINUTE / 2).await;
    cancelled.abort();
    assert_eq!(run(Err(())).await.unwrap(), Err(()));
    assert_eq!(run(Ok(())).await.unwrap(), Ok(Some(())));
    assert_eq!(run(Ok(())).await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_hold_left_by_a_longer_period_is_reported() {
    let lock = Store::Memory(Memory::new()).client(0, DAY).lock("job");
    let work = async |_: &_| Ok::<_, ()>(());
    lock.once_per(7 * DAY).run(work).await.unwrap().unwrap();
    sleep(DAY).await;
    let daily = lock.once_per(DAY).run(work).await;
    std::assert_matches!(&daily, Err(RunError::NotAcquired(it)) if it.kind() == ErrorKind::Busy);
}

#[tokio::test(start_paused = true)]
async fn a_paused_caller_does_not_repeat_a_successful_period() {
    let lock = Store::Memory(Memory::new()).client(0, DAY).lock("job");
    let job = lock.once_per(10 * MINUTE).with_retry_failed(true);
    let guard = job.call().await.unwrap().into_run().unwrap();
    let mut paused = Box::pin(job.call());
    let undecided = tokio::time::timeout(Duration::from_millis(100), &mut paused);
    assert!(undecided.await.is_err());
    guard.finish(JobEnding::Succeeded).await.unwrap();
    sleep(6 * MINUTE).await;
    assert_eq!(paused.await.unwrap_err().kind(), ErrorKind::Busy);
}
