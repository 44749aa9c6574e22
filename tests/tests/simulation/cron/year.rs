//! Three hosts share a crontab, with skewed clocks, outages, crashes and late calls, and a monitor
//! reads the record. Every call is a new process on a new machine.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use leasehold::{
    Cron, ErrorKind, JobCall, JobEnding, JobMiss, JobRecord, Occurrence, random::Random,
};
use tokio::{task::JoinHandle, time::sleep};

use super::{
    DAY, SECOND,
    fleet::{Fleet, new_year},
};

mod alerts;

const SCHEDULES: [&str; 9] = [
    "0 6 * * 1-5",
    "0 9,17 * * *",
    "0 9-17 * * 1-5",
    "0 */6 * * *",
    "0 0 1 * *",
    "0 0 */2 * *",
    "@hourly",
    "30 2 * * *",
    "*/5 8-18 * * *",
];

/// Each with the days of 2026 before the weekends on which its clocks change.
const ZONES: [(&str, [u32; 2]); 3] = [
    ("Europe/Berlin", [85, 295]),
    ("America/Santiago", [92, 246]),
    ("Australia/Lord_Howe", [92, 274]),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum InjectedFault {
    Succeeds,
    Fails,
    Crashes,
    /// After so many requests, which is around the start of the work.
    CrashesEarly(i64),
}

#[derive(Clone, Copy, Debug)]
struct Call {
    /// By the host's clock.
    at: SystemTime,
    /// How far that is behind the true time.
    behind: Duration,
    length: Duration,
    fault: InjectedFault,
    /// The host has not switched to the cron schedule yet.
    period: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    /// With the miss that the monitor has reported from its start until 15 minutes later.
    Ran {
        from: SystemTime,
        to: SystemTime,
        alert: Option<JobMiss>,
    },
    Skipped,
    Blocked,
    Died,
}

/// The calls for one occurrence, and what the monitor read before and after it.
#[derive(Debug)]
struct Round {
    occurrence: Occurrence,
    calls: Vec<(Call, Outcome)>,
    readings: Vec<(SystemTime, Option<JobRecord>)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Options {
    is_register: bool,
    retry: bool,
    /// With a period, hosts switch between it and the schedule, and call at the scheduled times.
    period: Option<Duration>,
}

struct Crontab {
    fleet: Fleet,
    cron: Cron,
    options: Options,
    ttl: Duration,
    /// The least that any occurrence tolerates.
    skew: Duration,
}

fn span(start: SystemTime, end: SystemTime) -> Duration {
    end.duration_since(start).unwrap_or_default()
}

impl Crontab {
    fn plan(&self, occurrence: &Occurrence, random: &Random) -> Vec<Call> {
        let below = |limit: u32| (random.bits() % u64::from(limit)) as u32;
        let part = |whole: Duration| whole / 1000 * below(1000);
        let (at, window) = (occurrence.at, span(occurrence.at, occurrence.deadline));
        let mut times = vec![at + part(SECOND); 3];
        if self.options.period.is_none() {
            times.retain(|_| below(3) > 0);
            let early = at - part(SECOND * 9);
            let catch_up = at + part(span(at, occurrence.next) - SECOND * 11);
            let at_the_deadline = occurrence.deadline + SECOND - part(SECOND * 2);
            let others = [early, at + part(window), catch_up, at_the_deadline];
            times.extend(others.into_iter().filter(|_| below(4) == 0));
        }
        // Only a short gap is overrun, because every renewal is simulated.
        let overrun = Some(span(at, occurrence.next) * 5 / 4)
            .filter(|it| *it < self.ttl * 20 && self.options.period.is_none());
        let call = |at| Call {
            at,
            behind: [
                Duration::ZERO,
                self.skew - SECOND * 2,
                part(self.skew - SECOND * 2),
            ][below(3) as usize],
            length: overrun
                .filter(|_| below(30) == 0)
                .unwrap_or(SECOND + part(self.ttl / 4)),
            fault: match below(12) {
                0 => InjectedFault::Fails,
                1 => InjectedFault::Crashes,
                2 => InjectedFault::CrashesEarly(i64::from(1 + below(4))),
                _ => InjectedFault::Succeeds,
            },
            period: self.options.period.filter(|_| below(2) == 0),
        };
        times.into_iter().map(call).collect()
    }

    async fn call(self: Arc<Self>, call: Call, occurrence: Occurrence) -> (Call, Outcome) {
        self.fleet.sleep_until(call.at + call.behind).await;
        let process = self.fleet.process(call.at);
        if let InjectedFault::CrashesEarly(requests) = call.fault {
            process.crash_after(requests);
        }
        let lock = process.client.lock("job").with_ttl(self.ttl);
        let job = call
            .period
            .map_or_else(|| lock.cron(self.cron.clone()), |it| lock.once_per(it));
        let job = job.with_record(true).with_retry_failed(self.options.retry);
        let run = match job.call().await {
            _ if process.has_crashed() => return (call, Outcome::Died),
            Ok(JobCall::Run(run)) => run,
            Ok(JobCall::Skipped(_)) => return (call, Outcome::Skipped),
            Err(error) if error.kind() == ErrorKind::Busy => return (call, Outcome::Blocked),
            Err(error) => panic!("{call:?}: {error}"),
        };
        if matches!(call.fault, InjectedFault::CrashesEarly(_)) {
            process.crash_after(0);
            return (call, Outcome::Died);
        }
        let from = self.fleet.now();
        if call.period.is_none() {
            assert_eq!(run.guard().occurrence(), Some(occurrence.at));
            let start = from - call.behind + Duration::from_millis(1);
            assert!(
                (occurrence.at..occurrence.deadline + SECOND).contains(&start),
                "{call:?}"
            );
        }
        let alert = tokio::spawn(Arc::clone(&self).alert(from));
        sleep(call.length).await;
        let to = self.fleet.now();
        match call.fault {
            InjectedFault::Succeeds => run.set_ending(JobEnding::Succeeded),
            InjectedFault::Crashes => process.crash_after(0),
            _ => {}
        }
        assert_eq!(
            run.finish(JobEnding::Failed(None)).await.is_err(),
            call.fault == InjectedFault::Crashes
        );
        let alert = alert.await.unwrap();
        (call, Outcome::Ran { from, to, alert })
    }

    async fn alert(self: Arc<Self>, start: SystemTime) -> Option<JobMiss> {
        let (_, first) = Arc::clone(&self).read(start + SECOND / 2).await;
        let miss = first.filter(JobRecord::has_missed)?.last_miss;
        let (_, later) = self.read(start + SECOND * 900).await;
        miss.filter(|_| later.is_some_and(|it| it.has_missed()))
    }

    /// The monitor's clock is an hour fast.
    async fn read(self: Arc<Self>, at: SystemTime) -> (SystemTime, Option<JobRecord>) {
        self.fleet.sleep_until(at).await;
        let monitor = self.fleet.process(at + DAY / 24).client;
        (at, monitor.job("job").await.unwrap())
    }

    /// When a miss must show. It is due by the clock of the last run's host.
    fn overdue_at(&self, occurrence: &Occurrence) -> SystemTime {
        occurrence.deadline + occurrence.skew + self.skew
    }

    async fn play(self: Arc<Self>, occurrences: &[Occurrence], random: &Random) -> Vec<Round> {
        async fn join<T>(tasks: Vec<JoinHandle<T>>) -> Vec<T> {
            let mut results = Vec::new();
            for task in tasks {
                results.push(task.await.unwrap());
            }
            results
        }
        let mut rounds = Vec::new();
        for &occurrence in occurrences {
            self.fleet.sleep_until(occurrence.at - SECOND * 12).await;
            let call = |it| tokio::spawn(Arc::clone(&self).call(it, occurrence));
            let calls = self
                .plan(&occurrence, random)
                .into_iter()
                .map(call)
                .collect();
            let times = [
                occurrence.at - SECOND * 11,
                occurrence.deadline,
                self.overdue_at(&occurrence),
            ];
            let readings = times.map(|at| tokio::spawn(Arc::clone(&self).read(at)));
            rounds.push(tokio::spawn(async move {
                Round {
                    occurrence,
                    calls: join(calls).await,
                    readings: join(readings.into()).await,
                }
            }));
        }
        join(rounds).await
    }

    /// Checks the calls of `round` against all `runs` near it.
    fn check_calls(&self, round: &Round, runs: &[Run]) -> Result<(), &'static str> {
        let occurrence = &round.occurrence;
        let own = || runs.iter().filter(|it| it.occurrence == *occurrence);
        for run in own() {
            let mut earlier = runs.iter().filter(|it| *it != run && it.from <= run.from);
            if earlier.clone().any(|it| it.to > run.from) {
                return Err("two runs overlap");
            }
            let counts = |it: &Run| !self.options.retry || it.fault == InjectedFault::Succeeds;
            if earlier.any(|it| it.occurrence == *occurrence && counts(it)) {
                return Err("an occurrence ran twice");
            }
        }
        // A call that died may have left a marker, or a lease that nobody can tell from a run.
        let has_died = round.calls.iter().any(|it| it.1 == Outcome::Died);
        for &(call, outcome) in &round.calls {
            let came = call.at.max(occurrence.at) + call.behind;
            // Only a late call has too little time to see a crashed run's lease expire.
            let is_hurried = span(call.at, occurrence.deadline) < self.ttl + self.skew;
            let lingers = if is_hurried { DAY * 99 } else { Duration::ZERO };
            let ends = |run: &Run| {
                if run.fault == InjectedFault::Crashes {
                    run.to + lingers
                } else {
                    run.to
                }
            };
            let is_explained = match outcome {
                Outcome::Skipped => {
                    call.at + SECOND > occurrence.deadline
                        || has_died
                        || own().any(|it| {
                            !self.options.retry
                                || it.fault == InjectedFault::Succeeds
                                || ends(it) + SECOND >= came
                        })
                }
                Outcome::Blocked => {
                    is_hurried && self.options.period.is_none()
                        || has_died
                        || runs
                            .iter()
                            .any(|it| it.occurrence.at < occurrence.at && it.to >= came)
                }
                Outcome::Ran { .. } | Outcome::Died => true,
            };
            if !is_explained {
                return Err("a call did not run, and nothing explains it");
            }
        }
        Ok(())
    }

    /// Returns whether the reading had to show a miss.
    fn check_reading(
        &self,
        at: SystemTime,
        record: Option<&JobRecord>,
        runs: &[Run],
    ) -> Result<bool, &'static str> {
        let is_changing = |run: &Run| {
            let unsure = if run.fault == InjectedFault::Crashes {
                self.ttl
            } else {
                Duration::ZERO
            };
            (run.from - SECOND..run.from + SECOND).contains(&at)
                || (run.to - SECOND..run.to + unsure + SECOND).contains(&at)
        };
        let last = runs
            .iter()
            .filter(|it| it.from < at)
            .max_by_key(|it| it.from);
        let Some(last) = last.filter(|_| !runs.iter().any(is_changing)) else {
            return Ok(false);
        };
        let due = self.cron.next_after(last.occurrence.at).unwrap();
        let is_missed = at >= self.overdue_at(&due);
        let is_started = runs.iter().any(|it| it.occurrence == due);
        let Some(record) = record else {
            return is_missed.then_some(true).ok_or("the record has expired");
        };
        let finished = runs.iter().filter(|it| it.to < at).max_by_key(|it| it.from);
        match record.is_overdue() {
            true if at <= due.deadline || is_started => Err("a false overdue alert"),
            false if is_missed => Err("a miss is not reported"),
            _ if finished
                .is_some_and(|it| record.has_failed() != (it.fault != InjectedFault::Succeeds)) =>
            {
                Err("the record is wrong about the last result")
            }
            _ => Ok(is_missed),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Run {
    occurrence: Occurrence,
    from: SystemTime,
    to: SystemTime,
    fault: InjectedFault,
    alert: Option<JobMiss>,
}

impl Round {
    fn runs(&self) -> impl Iterator<Item = Run> {
        self.calls
            .iter()
            .filter_map(|&(call, outcome)| match outcome {
                Outcome::Ran { from, to, alert } => Some(Run {
                    occurrence: self.occurrence,
                    from,
                    to,
                    fault: call.fault,
                    alert,
                }),
                _ => None,
            })
    }
}

/// Plays and checks the occurrences of a stretch of time. Returns how many runs there were, and how
/// many readings showed a miss.
async fn play(cron: Cron, start: SystemTime, length: Duration, options: Options) -> (usize, usize) {
    let next = |it: &Occurrence| cron.next_after(it.at).ok();
    let all = std::iter::successors(cron.next_after(start).ok(), next);
    let all: Vec<_> = all.take_while(|it| it.at < start + length).collect();
    let skew = all.iter().map(|it| it.skew).min().unwrap_or(DAY);
    let crontab = Arc::new(Crontab {
        fleet: Fleet::new(options.is_register, start - DAY),
        ttl: (skew / 3).min(SECOND * 30),
        skew,
        cron,
        options,
    });
    let random = Random::seeded(all.len() as u64 + span(new_year(), start).as_secs());
    let rounds = Arc::clone(&crontab).play(&all, &random).await;
    let mut misses = 0;
    for (index, round) in rounds.iter().enumerate() {
        let near = &rounds[index.saturating_sub(12)..rounds.len().min(index + 3)];
        let runs: Vec<_> = near.iter().flat_map(Round::runs).collect();
        let fail = |what: &str| {
            let (cron, before) = (&crontab.cron, &rounds[index.saturating_sub(2)..=index]);
            panic!(
                "{what}: {cron} at {}, {options:?}: {before:?}",
                cron.local_time(round.occurrence.at)
            )
        };
        crontab.check_calls(round, &runs).unwrap_or_else(fail);
        if options.period.is_none() {
            alerts::check(&rounds[..=index], &runs, options.is_register).unwrap_or_else(fail);
        }
        // A period has its own idea of when a job is overdue.
        for (at, record) in round.readings.iter().filter(|_| options.period.is_none()) {
            match crontab.check_reading(*at, record.as_ref(), &runs) {
                Ok(is_missed) => misses += usize::from(is_missed),
                Err(what) => fail(what),
            }
        }
    }
    (rounds.iter().flat_map(Round::runs).count(), misses)
}

/// Each store with and without retries, in turn.
fn options(turn: usize) -> Options {
    Options {
        is_register: turn % 2 == 1,
        retry: turn % 4 >= 2,
        period: None,
    }
}

#[tokio::test(start_paused = true)]
async fn each_occurrence_runs_once_and_each_miss_shows_when_the_clocks_change() {
    let (mut turn, mut total) = (0, (0, 0));
    for (zone, days) in ZONES {
        for (expression, day) in ["0 */6 * * *", "30 2 * * *", "0 0,9 * * 0,1"]
            .iter()
            .flat_map(|it| days.map(|day| (it, day)))
        {
            let cron = Cron::new(expression, zone).unwrap();
            let (runs, misses) = play(cron, new_year() + DAY * day, DAY * 5, options(turn)).await;
            (turn, total) = (turn + 1, (total.0 + runs, total.1 + misses));
        }
    }
    assert!(total.0 > 100 && total.1 > 3, "{total:?}");
}

#[tokio::test(start_paused = true)]
async fn a_job_of_every_minute_runs_once_with_the_longest_deadline_too() {
    let cron = Cron::new("* * * * *", "UTC").unwrap();
    let minutes = if leasehold_tests::is_deep() { 2000 } else { 20 };
    for turn in 0..8 {
        let deadline = if turn < 4 { SECOND * 30 } else { DAY };
        let cron = cron.clone().with_deadline(deadline).unwrap();
        let start = new_year() + DAY * turn as u32;
        let (runs, _) = play(cron, start, SECOND * 60 * minutes, options(turn)).await;
        assert!(runs > minutes as usize / 2);
    }
}

#[tokio::test(start_paused = true)]
async fn hosts_switch_between_a_period_and_a_schedule_in_any_order() {
    let count = if leasehold_tests::is_deep() { 1000 } else { 12 };
    for (expression, period) in [("* * * * *", SECOND * 60), ("@hourly", DAY / 24)] {
        for turn in 0..4 {
            let options = Options {
                period: Some(period),
                ..options(turn)
            };
            let cron = Cron::new(expression, "UTC").unwrap();
            let (runs, _) = play(cron, new_year(), period * count, options).await;
            assert!(runs > count as usize / 2);
        }
    }
}

async fn play_a_year(zone: usize) {
    for (turn, expression) in SCHEDULES.into_iter().enumerate() {
        let cron = Cron::new(expression, ZONES[zone].0).unwrap();
        let (runs, misses) = play(cron.clone(), new_year(), DAY * 365, options(turn + zone)).await;
        eprintln!("{cron}: {runs} runs, {misses} readings of a miss");
        assert!(runs > 5);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn a_year_in_berlin() {
    play_a_year(0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn a_year_in_santiago() {
    play_a_year(1).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn a_year_on_lord_howe() {
    play_a_year(2).await;
}
