//! `leasehold crontab run`: decides on the calls of each minute, and follows changes of the file.

use std::{
    mem,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use nix::sys::signal::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    call::{MINUTE, minute_of},
    children::{Children, Loaded, Mode},
    file::{self, Crontab, Job},
    home, mistakes,
    queue::{Call, Queue},
    settings::Settings,
    ttl,
};
use crate::{
    cli::{CrontabRun, Global},
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape, word},
    signals::{CANCEL, Signals},
    store::Store,
    time::{self, CLOCK},
};

/// How often the runner reads the file and the wall clock, which can jump.
const POLL: Duration = Duration::from_secs(2);
/// How long a stopping runner waits for the reader of its log.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(
    args: &CrontabRun,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let mut signals = Signals::install()?;
    let mut deaths = signal(SignalKind::child())
        .map_err(|error| Problem::usage(format!("cannot handle signals: {error}")))?;
    let mode = match args.now {
        Some(_) => Mode::ByHand,
        None if args.once => Mode::Once,
        None => Mode::Foreground,
    };
    if mode == Mode::Foreground {
        output::keep_log();
    }
    let (pending, mut logged) = mpsc::channel(1);
    let children = Children::new(mode, pending, global, reporter);
    let mut runner = Runner::new(&args.file, mode, children, global, reporter)?;
    match &args.now {
        Some(name) => runner.start_by_hand(name)?,
        None => runner.tick(),
    }
    while runner.has_work() {
        tokio::select! {
            biased;
            _ = signals.next_for_command() => runner.stop(),
            _ = deaths.recv() => runner.reap(),
            () = sleep(runner.pause()) => {}
        }
        runner.advance();
    }
    let exit = runner.exit();
    drop(runner);
    if mode == Mode::Foreground {
        let _ = timeout(LOG_TIMEOUT, logged.recv()).await;
    } else {
        tokio::select! { biased; _ = logged.recv() => {} _ = signals.next_for_command() => {} }
    }
    Ok(exit)
}

struct Runner<'a> {
    path: &'a Path,
    mode: Mode,
    global: &'a Global,
    reporter: &'a Reporter,
    /// What the last read of the file gave, which may not be the crontab in use.
    seen: Result<Vec<u8>, String>,
    loaded: Arc<Loaded>,
    /// That of the last tick.
    minute: u64,
    queue: Queue,
    children: Children<'a>,
    /// It starts no more scheduled calls, and the next signal terminates the jobs.
    is_stopping: bool,
    has_reported_errors: bool,
}

impl<'a> Runner<'a> {
    fn new(
        path: &'a Path,
        mode: Mode,
        children: Children<'a>,
        global: &'a Global,
        reporter: &'a Reporter,
    ) -> Result<Self, Problem> {
        if mode == Mode::Foreground {
            file::require_regular(path)?;
        }
        let (text, modified) = file::read(path)?;
        let loaded = load(&text, modified, global)?;
        // Each call reads it.
        global
            .password_file
            .iter()
            .try_for_each(|it| file::require_regular(it))?;
        Store::check_options(global)?;
        let mut runner = Self {
            path,
            mode,
            global,
            reporter,
            seen: Ok(text),
            loaded,
            minute: 0,
            queue: Queue::default(),
            children,
            is_stopping: mode == Mode::ByHand,
            has_reported_errors: false,
        };
        if mode == Mode::Foreground {
            runner.report_load();
        } else if mode == Mode::ByHand
            || reporter.is_watched()
            || should_report_errors(modified, time::now())
        {
            runner.report_lines();
            runner.has_reported_errors = !runner.loaded.crontab.errors.is_empty();
        }
        // Under cron, a probe in every minute would cost a connection each time.
        let is_due = mode == Mode::Once && should_report_errors(modified, time::now());
        if mode == Mode::Foreground || is_due {
            runner.children.probe(&runner.loaded, false);
        }
        Ok(runner)
    }

    fn has_work(&self) -> bool {
        let is_clock = self.mode == Mode::Foreground && !self.is_stopping;
        is_clock || !self.children.is_empty() || self.queue.next_start().is_some()
    }

    fn exit(&self) -> Exit {
        match (self.mode, self.children.last_failure()) {
            (Mode::ByHand, Some(exit)) => exit,
            (Mode::Once, failure) if failure.is_some() || self.has_reported_errors => Exit::NO,
            _ => Exit::YES,
        }
    }

    /// The time until [`advance`](Self::advance) may have something to do.
    fn pause(&self) -> Duration {
        let queued = self.queue.next_start().map(|it| it - CLOCK.now());
        POLL.min(minute_of(time::now()).1)
            .min(queued.unwrap_or(POLL))
    }

    fn advance(&mut self) {
        self.children.enforce_limits();
        if self.is_stopping {
            return;
        }
        self.reload();
        if self.mode == Mode::Foreground && minute_of(time::now()).0 != self.minute {
            self.tick();
        }
        for call in self.queue.take_due(CLOCK.now()) {
            // The file may have changed since.
            let job = self.loaded.crontab.job(&call.name);
            let current = job.and_then(|it| self.call_of(it, time::now(), call.is_late));
            if let Some(current) = current.filter(|it| it.occurrence.at == call.occurrence.at) {
                self.children.start_call(current, &self.loaded);
            }
        }
    }

    /// A file that cannot be used at all leaves the previous jobs in place. Under cron, the next
    /// minute's runner reports what is wrong with it.
    fn reload(&mut self) {
        if self.mode == Mode::Once && file::require_regular(self.path).is_err() {
            return;
        }
        let read = file::read(self.path);
        let seen = read.clone().map(|it| it.0).map_err(|it| it.message);
        if seen == self.seen {
            return;
        }
        self.seen = seen;
        let is_logged = self.mode == Mode::Foreground;
        match read.and_then(|(text, modified)| load(&text, modified, self.global)) {
            Ok(loaded) => {
                if !loaded.settings.has_store_of(&self.loaded.settings) {
                    self.cancel_queued();
                }
                self.loaded = loaded;
                self.children.cancel_outdated(&self.loaded);
                if is_logged {
                    self.report_load();
                    self.children.probe(&self.loaded, false);
                }
            }
            Err(mut problem) => {
                problem.message += "; the previous jobs stay in use";
                is_logged.then(|| self.reporter.problem(&problem));
            }
        }
    }

    fn report_lines(&self) {
        let (source, crontab) = (self.path.to_string_lossy(), &self.loaded.crontab);
        crontab.report_errors(&source, self.reporter);
        for mistake in mistakes::in_store_settings(crontab) {
            mistake.report(Level::Warning, &source, self.reporter);
        }
    }

    fn report_load(&self) {
        self.report_lines();
        let (source, crontab) = (self.path.to_string_lossy(), &self.loaded.crontab);
        for error in ttl::grace_errors(crontab, self.loaded.settings.default_ttl(), time::now()) {
            error.report(Level::Error, &source, self.reporter);
        }
        let version = env!("CARGO_PKG_VERSION");
        let count = crontab.jobs.len();
        let jobs = if count == 1 { "job" } else { "jobs" };
        (self.reporter).say(
            Level::Note,
            format!(
                "{}: loaded {count} {jobs} (leasehold {version})",
                escape(&source)
            ),
        );
    }

    /// Queues what is due now, and asks the store about the occurrences of earlier minutes.
    fn tick(&mut self) {
        let (now, mut due, mut late) = (time::now(), Vec::new(), Vec::new());
        self.minute = minute_of(now).0;
        for job in &self.loaded.crontab.jobs {
            match self.call_of(job, now, false) {
                Some(call) if now < call.occurrence.at + MINUTE => due.push(call),
                Some(call) if !job.run.schedule.no_record => late.push(Call {
                    is_late: true,
                    ..call
                }),
                _ => {}
            }
        }
        // An idle runner leaves the store alone for an hour.
        let is_active = !due.is_empty() || !late.is_empty() || self.minute.is_multiple_of(60);
        if self.mode == Mode::Foreground && is_active {
            self.children.probe(&self.loaded, true);
        }
        self.queue.add(due, (CLOCK.now(), now));
        self.children.ask(late, &self.loaded);
    }

    /// The call that `job` would get, unless its occurrence is past the deadline or has one already.
    fn call_of(&self, job: &Job, now: SystemTime, is_late: bool) -> Option<Call> {
        let (name, occurrence) = (&job.run.name, job.cron.occurrence_of_call(now).ok()?);
        let mut calls = self.children.calls().chain(self.queue.calls());
        let has_call = calls.any(|it| it.occurrence.at == occurrence.at && it.name == *name);
        (!has_call && !occurrence.is_past_deadline(now)).then(|| Call {
            name: name.clone(),
            occurrence,
            is_late,
        })
    }

    fn start_by_hand(&mut self, name: &str) -> Result<(), Problem> {
        let job = self.loaded.crontab.job(name).ok_or_else(|| {
            let source = escape(&self.path.to_string_lossy());
            Problem::usage(format!("{source} has no valid job {}", word(name)))
                .hint("leasehold crontab check lists the jobs of a file")
        })?;
        home::require_for_manual_run(&self.loaded.crontab, job)?;
        let call = Call {
            name: name.into(),
            occurrence: job.cron.occurrence_of_call(time::now())?,
            is_late: false,
        };
        self.children.start_call(call, &self.loaded);
        Ok(())
    }

    fn reap(&mut self) {
        let calls = self.children.reap(&self.loaded, self.is_stopping);
        if !self.is_stopping {
            self.queue.add(calls, (CLOCK.now(), time::now()));
        }
    }

    fn cancel_queued(&mut self) {
        for call in mem::take(&mut self.queue).calls() {
            self.children.report_cancelled(call, self.is_stopping);
        }
    }

    /// The first signal cancels the calls that wait, and another terminates the jobs.
    fn stop(&mut self) {
        let terminates = self.is_stopping;
        if self.mode == Mode::Foreground && !self.children.is_empty() {
            let message = match terminates {
                true => "terminating the running jobs",
                false => {
                    "stopping when the running jobs have ended; another signal terminates them"
                }
            };
            self.reporter.say(Level::Note, message);
        }
        self.is_stopping = true;
        self.cancel_queued();
        (self.children).signal(if terminates { Signal::SIGTERM } else { CANCEL });
    }
}

fn load(text: &[u8], modified: SystemTime, global: &Global) -> Result<Arc<Loaded>, Problem> {
    let crontab = Crontab::parse(text)?;
    let settings = Settings::of(&crontab, global)?;
    settings.require_store()?;
    settings.require_password()?;
    settings.require_user()?;
    Ok(Arc::new(Loaded {
        crontab,
        settings,
        modified,
    }))
}

/// Cron mails what `--once` prints: in the first call after a change, and then every hour.
pub(super) fn should_report_errors(modified: SystemTime, now: SystemTime) -> bool {
    // A little more than a minute, because cron's calls are not exactly one apart.
    let is_new = now
        .duration_since(modified)
        .is_ok_and(|it| it < MINUTE + POLL);
    is_new || minute_of(now).0.is_multiple_of(60)
}
