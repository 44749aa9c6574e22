//! The background task that records one run. Nothing that it does affects the job's lock.

use std::{
    future::pending,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold_core::{
    Instant, Owner,
    lease::Loss,
    run::{Outcome, Run},
};
use tokio::sync::{OnceCell, SetOnce};
use tokio_util::sync::CancellationToken;

#[cfg(feature = "cron")]
use super::review::Review;
use super::{
    JobOutcome,
    channel::{Flush, Retries, RunChannel},
    record::Entries,
    wire::{self, Entry, Kind, Note, Plan},
    writer::Writer,
};
use crate::{
    driver::{millis, observer::Observer},
    guard::Guard,
    sync::Mutex,
};

/// An entry that took longer to store is written again, because readers date a run by its age.
const MAX_LAG: Duration = Duration::from_secs(3);

pub(super) struct Recorder {
    writer: Writer,
    /// The run's first entry.
    run: Entry,
    began: Instant,
    /// The latest heartbeat that may be in the store.
    heartbeat: Mutex<Option<Owner>>,
    /// The status of a command that has exited, and the descendants that keep its run alive.
    exited: SetOnce<(i32, String)>,
    #[cfg(feature = "cron")]
    review: Option<Review>,
    /// The notes about the time since the previous run, with their retention. The run's end may
    /// interrupt a write, which only the same owner can complete.
    notes: OnceCell<Vec<(Owner, Duration)>>,
    /// The notes are stored.
    is_reviewed: AtomicBool,
    /// The caller is done with the run. Only a detached run outlasts its lock.
    pub(super) work_ended: CancellationToken,
    /// A detached run's start is stored, and the record is pruned.
    announced: CancellationToken,
    /// The run's result is stored.
    stored: CancellationToken,
    /// A detached run sends no further request.
    finished: CancellationToken,
}

impl Recorder {
    /// For the run that starts now under `guard`.
    pub(super) fn new(guard: &Guard, plan: Plan) -> Option<Self> {
        let shared = &guard.caller.driver.shared;
        let name = wire::companion(wire::PREFIX, guard.name()).ok()?;
        Some(Self {
            writer: Writer::new(shared, name, guard.ttl()),
            run: Entry::of_run(Kind::Started, guard.fencing_token(), plan),
            began: shared.clock.now(),
            heartbeat: Mutex::default(),
            exited: SetOnce::new(),
            #[cfg(feature = "cron")]
            review: None,
            notes: OnceCell::new(),
            is_reviewed: AtomicBool::new(false),
            work_ended: CancellationToken::new(),
            announced: CancellationToken::new(),
            stored: CancellationToken::new(),
            finished: CancellationToken::new(),
        })
    }

    /// Also records the misses and other schedules since the previous run.
    #[cfg(feature = "cron")]
    pub(super) fn with_review(mut self, review: Review) -> Self {
        self.review = Some(review);
        self
    }

    pub(super) fn command_exited(&self, status: i32, descendants: &str) {
        let _ = self.exited.set((status, descendants.into()));
    }

    pub(super) fn is_forked(&self) -> bool {
        self.writer.shared.is_forked()
    }

    /// Ends a detached run, and waits a while for its `outcome` to be stored.
    pub(super) async fn finish_detached(&self, outcome: Outcome) {
        self.work_ended.cancel();
        let shared = &self.writer.shared;
        let limit = shared.settings.call_timeout * 2;
        let finished = shared.clock.within(limit, self.finished.cancelled()).await;
        if finished.is_none() && !self.stored.is_cancelled() {
            self.warn_of_missing_result(&with_outcome(self.run.clone(), outcome));
        }
    }

    /// Records the run from its delivery until its guard ends.
    pub(super) async fn record(
        self: Arc<Self>,
        channel: Arc<RunChannel>,
        observer: Observer,
        flush: Flush,
    ) {
        let _finished = self.finished.clone().drop_guard();
        if !channel.reaches(Run::is_delivered, observer.ended()).await {
            return;
        }
        let running = async {
            loop {
                self.show_running(false).await;
            }
        };
        let loss = tokio::select! { biased;
            loss = observer.ended() => loss,
            (never, ()) = async { tokio::join!(biased; running, self.show_exited()) } => never,
        };
        // Read now, because the release may take a while.
        let run = channel.get();
        let is_closing = observer.is_closing();
        if run.is_detached() {
            return self.record_detached(&channel, (observer, flush)).await;
        }
        let entry = self.entry(Kind::Started);
        let shared = &self.writer.shared;
        let clock = &shared.clock;
        let limit = shared.settings.call_timeout;
        let until = clock.now().after(limit);
        let loss = match loss {
            None => clock.within(limit, observer.released()).await.flatten(),
            loss => loss,
        };
        let mut ended = with_outcome(entry, run.outcome(loss.is_some(), is_closing));
        ended.revoked = loss == Some(Loss::Revoked);
        let mut write = pin!(self.show_ended(&ended));
        // A slow release must leave time for the write.
        let left = (until - clock.now()).max(limit / 2);
        let mut written = clock.within(left, &mut write).await;
        if written.is_none() && !self.stored.is_cancelled() {
            self.warn_of_missing_result(&ended);
            if let Some(retries) = channel.retries.get() {
                written = self.keep_writing(retries, &mut write).await;
            }
        }
        drop((observer, flush));
        if written.is_none() {
            let limit = ended.plan.period.max(self.writer.ttl.get());
            clock.within(limit, write).await;
        }
    }

    /// Records a run from the release of its lock, which `waiters` hold up, until its work ends.
    async fn record_detached(&self, channel: &RunChannel, waiters: (Observer, Flush)) {
        let writer = &self.writer;
        let clock = &writer.shared.clock;
        let running = async {
            loop {
                self.show_running(true).await;
            }
        };
        let release = async {
            let limit = writer.shared.settings.call_timeout;
            clock.within(limit, self.announced.cancelled()).await;
            drop(waiters);
            pending::<()>().await;
        };
        tokio::select! { biased;
            () = self.work_ended.cancelled() => {}
            (never, ()) = async { tokio::join!(biased; running, release) } => never,
        }
        let outcome = channel.get().detached_outcome();
        let mut ended = with_outcome(self.entry(Kind::Started), outcome);
        ended.overlaps = outcome == Outcome::Succeeded;
        let write = async {
            if !ended.overlaps {
                // Later runs may have overtaken this one.
                let note = Entry {
                    kind: Kind::Note(Note::Failed),
                    hold: None,
                    ..ended.clone()
                };
                self.store(&note).await?;
            }
            self.show_ended(&ended).await
        };
        let limit = ended.plan.period.max(writer.ttl.get());
        clock.within(limit, write).await;
    }

    /// Waits for a `write` that is overdue. Its messages are warnings, like the one that they amend.
    async fn keep_writing<T>(
        &self,
        retries: &Retries,
        write: impl Future<Output = T> + Send,
    ) -> Option<T> {
        let job = self.job();
        let left = (retries.until - retries.clock.now()).as_secs();
        if left > 0 && !retries.stop.is_cancelled() {
            tracing::warn!(target: "leasehold", "retrying the record of job {job:?} for up to {left}s");
        }
        let written = retries.allow(write).await;
        if self.stored.is_cancelled() {
            tracing::warn!(target: "leasehold", "the store is back, and has the result of job {job:?}");
        }
        written
    }

    fn job(&self) -> &str {
        &self.writer.name.as_str()[wire::PREFIX.len()..]
    }

    /// Otherwise an operator would believe the record, and run a successful job again.
    fn warn_of_missing_result(&self, ended: &Entry) {
        let job = self.job();
        if let Kind::Ended(outcome) = ended.kind {
            tracing::warn!(
                target: "leasehold",
                "the run of job {job:?} {outcome}, but the store is unavailable: its record may \
                 show the run as crashed or missed"
            );
        }
    }

    /// Writes a heartbeat and a start entry, and renews the heartbeat. Returns when both must be
    /// written again.
    async fn show_running(&self, overlaps: bool) {
        let started = Entry {
            overlaps,
            ..self.entry(Kind::Started)
        };
        let heartbeat = self.writer.owner(
            &Entry {
                kind: Kind::Heartbeat,
                hold: None,
                ..started.clone()
            }
            .label(),
        );
        *self.heartbeat.lock() = Some(heartbeat.clone());
        let writer = &self.writer;
        let clock = &writer.shared.clock;
        let retention = started.retention();
        let interval = writer.ttl.get() / 3;
        let mut next = clock.now().after(interval);
        // The heartbeat comes first: a start entry without one is a crash.
        let Some(grant) = writer
            .retry(|| writer.join(&heartbeat, None))
            .await
            .flatten()
        else {
            // The store refuses records, so no release need wait for this one.
            if overlaps {
                self.announced.cancel();
            }
            return clock.sleep_until(next).await;
        };
        let announce = async {
            let owner = writer.owner(&started.label());
            while writer
                .retry(|| writer.store(&owner, retention))
                .await
                .is_none()
            {
                clock.sleep_until(clock.now().after(interval)).await;
            }
            self.prune(&started).await;
            if overlaps {
                self.announced.cancel();
            }
        };
        let renew = async {
            loop {
                clock.sleep_until(next).await;
                next = clock.now().after(interval);
                if writer.retry(|| writer.renew(&heartbeat, grant)).await == Some(false) {
                    return;
                }
            }
        };
        // A lost heartbeat must not cancel the pruning, or entries would pile up on a slow store.
        tokio::join!(biased; announce, clock.within(retention / 2, renew));
    }

    async fn show_exited(&self) {
        let (status, descendants) = self.exited.wait().await.clone();
        let mut note = self.entry(Kind::Note(Note::Exited));
        note.status = Some(status);
        note.descendants = Some(descendants);
        // The schedule would leave no room for the names.
        (note.plan.cron, note.plan.occurrence) = (None, None);
        self.store(&note).await;
    }

    async fn store(&self, entry: &Entry) -> Option<()> {
        let writer = &self.writer;
        let owner = writer.owner(&entry.label());
        writer
            .retry(|| writer.store(&owner, entry.retention()))
            .await
    }

    async fn show_ended(&self, ended: &Entry) -> Option<()> {
        let writer = &self.writer;
        self.store(ended).await?;
        self.stored.cancel();
        let heartbeat = self.heartbeat.lock().take();
        if let Some(heartbeat) = &heartbeat {
            writer.retry(|| writer.release(heartbeat, None)).await;
        }
        self.prune(ended).await
    }

    /// Removes the entries that `written` has made obsolete. First it stores another copy if the
    /// write was delayed, and reports the crashes of earlier runs without the lock.
    async fn prune(&self, written: &Entry) -> Option<()> {
        let writer = &self.writer;
        let mut written = written.clone();
        let mut status = writer.retry(|| writer.read()).await?;
        let entries = Entries::of(&status);
        let lag = self
            .entry(written.kind)
            .elapsed
            .saturating_sub(written.elapsed);
        let is_delayed = lag.saturating_sub(entries.age_of(&written).unwrap_or(lag)) > MAX_LAG;
        if is_delayed {
            written.lag = lag;
            self.store(&written).await?;
        }
        // Before the previous run's entries are removed.
        let is_noted = self.review(&entries).await;
        let crashes = entries.crash_reports(&written, writer.now());
        for (report, start) in &crashes {
            let owner = writer.owner_like(start, &report.label());
            let replaced = [*start];
            writer
                .retry(|| writer.store(&owner, report.retention()))
                .await?;
            writer.retry(|| writer.remove(&replaced)).await?;
        }
        if is_noted || is_delayed || !crashes.is_empty() {
            status = writer.retry(|| writer.read()).await?;
        }
        let entries = Entries::of(&status);
        let obsolete = entries.obsolete(&written, writer.now());
        writer.retry(|| writer.remove(&obsolete)).await
    }

    /// Stores what has happened since the previous run. Returns whether there was anything.
    async fn review(&self, entries: &Entries<'_>) -> bool {
        if self.is_reviewed.load(Ordering::Relaxed) {
            return false;
        }
        let writer = &self.writer;
        let prepare = || async {
            let owned = |note: Entry| (writer.owner(&note.label()), note.retention());
            self.notes(entries).await.into_iter().map(owned).collect()
        };
        let notes = self.notes.get_or_init(prepare).await;
        for (owner, retention) in notes {
            writer.retry(|| writer.store(owner, *retention)).await;
        }
        self.is_reviewed.store(true, Ordering::Relaxed);
        !notes.is_empty()
    }

    #[cfg_attr(not(feature = "cron"), allow(unused_variables))]
    async fn notes(&self, entries: &Entries<'_>) -> Vec<Entry> {
        #[cfg(feature = "cron")]
        if let Some(review) = &self.review {
            return review
                .notes(entries, &self.entry(Kind::Started), self.writer.now())
                .await;
        }
        Vec::new()
    }

    fn entry(&self, kind: Kind) -> Entry {
        // As precise as the stored form, with which it is compared.
        let elapsed = Duration::from_millis(millis(self.writer.shared.clock.now() - self.began));
        Entry {
            kind,
            elapsed,
            ..self.run.clone()
        }
    }
}

fn with_outcome(entry: Entry, outcome: Outcome) -> Entry {
    let (outcome, status) = match outcome {
        Outcome::Succeeded => (JobOutcome::Succeeded, None),
        Outcome::Failed(status) => (JobOutcome::Failed, status),
        Outcome::Terminated(status) => (JobOutcome::Terminated, status),
    };
    Entry {
        kind: Kind::Ended(outcome),
        status,
        ..entry
    }
}
