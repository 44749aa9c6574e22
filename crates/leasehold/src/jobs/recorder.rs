//! The background task that records one run. Nothing that it does affects the job's lock.

use std::{
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use leasehold_core::{Instant, Owner, backoff::Backoff, lease::Loss};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    JobOutcome,
    wire::{Entry, Kind},
    writer::Writer,
};
use crate::{
    backend::Failure,
    driver::{millis, observer::Observer},
    guard::Guard,
};

/// What a guard shares with the task that records its run.
#[derive(Debug, Default)]
pub(crate) struct Recording {
    /// The guard has reached its caller. Until then, nothing has run.
    pub(crate) delivered: CancellationToken,
    /// What the work reported, with its exit status.
    pub(crate) result: OnceLock<(JobOutcome, Option<i32>)>,
    /// The result is stored, or no longer worth waiting for.
    pub(crate) flushed: CancellationToken,
}

impl Recording {
    /// Records the run under `guard`, from now until the guard ends.
    pub(crate) fn start(
        guard: &Guard,
        period: Duration,
        unaligned: bool,
        manual: bool,
    ) -> Option<Arc<Self>> {
        let shared = &guard.caller.driver.shared;
        let start = Duration::from_micros(shared.clock.wall_micros());
        let recording = Arc::new(Self::default());
        let recorder = Recorder {
            writer: Writer::new(shared, guard.name(), guard.ttl()).ok()?,
            run: Entry {
                unaligned,
                manual,
                ..Entry::new(guard.fencing_token(), start, period)
            },
            began: shared.clock.now(),
            heartbeat: None,
            recording: Arc::clone(&recording),
        };
        if !shared.settings.defers_delivery {
            recording.delivered.cancel();
        }
        // Made here, because a runtime that shuts down may never poll the task.
        let flushed = recording.flushed.clone().drop_guard();
        guard
            .caller
            .observe(|observer| recorder.record(observer, flushed));
        Some(recording)
    }
}

struct Recorder {
    writer: Writer,
    run: Entry,
    began: Instant,
    /// The latest heartbeat that may be in the store.
    heartbeat: Option<Owner>,
    recording: Arc<Recording>,
}

impl Recorder {
    async fn record(mut self, observer: Observer, flushed: DropGuard) {
        tokio::select! { biased;
            () = self.recording.delivered.cancelled() => {}
            _ = observer.ended() => return,
        }
        let loss = loop {
            tokio::select! { biased;
                loss = observer.ended() => break loss,
                () = self.show_running() => {}
            }
        };
        let (outcome, status) = match self.recording.result.get() {
            Some(&result) => result,
            None if observer.is_closing() => (JobOutcome::Terminated, None),
            None => (JobOutcome::Failed, None),
        };
        let mut ended = Entry {
            status,
            ..self.entry(Kind::Ended(outcome))
        };
        let shared = &self.writer.shared;
        let (clock, limit) = (&shared.clock, shared.settings.call_limit);
        let until = clock.now().after(limit);
        let loss = match loss {
            None => clock.within(limit, observer.released()).await.flatten(),
            loss => loss,
        };
        if let Some(loss) = loss {
            (ended.kind, ended.status) = (Kind::Ended(JobOutcome::Terminated), None);
            ended.revoked = loss == Loss::Revoked;
        }
        let mut write = pin!(self.show_ended(&ended));
        // A slow release must leave time for the write.
        let left = (until - clock.now()).max(limit / 2);
        let written = clock.within(left, &mut write).await;
        drop((observer, flushed));
        if written.is_none() {
            self.log(&shared.no_answer("the request"));
            shared
                .clock
                .within(ended.period.max(self.writer.ttl.get()), write)
                .await;
        }
    }

    /// Writes a heartbeat and a start entry, and renews the heartbeat. Returns when both must be
    /// written again.
    async fn show_running(&mut self) {
        let started = self.entry(Kind::Started);
        let heartbeat = self.writer.owner(&Entry {
            kind: Kind::Heartbeat,
            ..started
        });
        self.heartbeat = Some(heartbeat.clone());
        let (writer, clock) = (&self.writer, &self.writer.shared.clock);
        let (retention, interval) = (started.retention(), writer.ttl.get() / 3);
        let mut next = clock.now().after(interval);
        // The heartbeat comes first: a start entry without one is a crash.
        let Some(grant) = self.retry(|| writer.join(&heartbeat, None)).await.flatten() else {
            return clock.sleep_until(next).await;
        };
        let announce = async {
            let owner = writer.owner(&started);
            while self
                .retry(|| writer.store(&owner, retention))
                .await
                .is_none()
            {
                clock.sleep_until(clock.now().after(interval)).await;
            }
            self.retry(|| writer.prune(&started)).await;
        };
        let renew = async {
            loop {
                clock.sleep_until(next).await;
                next = clock.now().after(interval);
                if self.retry(|| writer.renew(&heartbeat, grant)).await == Some(false) {
                    return;
                }
            }
        };
        // A lost heartbeat must not cancel the pruning, or entries would pile up on a slow store.
        tokio::join!(biased; announce, clock.within(retention / 2, renew));
    }

    async fn show_ended(&self, ended: &Entry) -> Option<()> {
        let (writer, owner) = (&self.writer, self.writer.owner(ended));
        self.retry(|| writer.store(&owner, ended.retention()))
            .await?;
        if let Some(heartbeat) = &self.heartbeat {
            self.retry(|| writer.release(heartbeat, None)).await;
        }
        self.retry(|| writer.prune(ended)).await
    }

    fn entry(&self, kind: Kind) -> Entry {
        // As precise as the stored form, with which it is compared.
        let elapsed = Duration::from_millis(millis(self.writer.shared.clock.now() - self.began));
        Entry {
            kind,
            elapsed,
            ..self.run
        }
    }

    /// Retries while the store is unavailable; `None` if it refuses.
    async fn retry<T: Send, F>(&self, request: impl Fn() -> F + Send) -> Option<T>
    where
        F: Future<Output = Result<T, Failure>> + Send,
    {
        let shared = &self.writer.shared;
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        loop {
            match request().await {
                Ok(answer) => return Some(answer),
                Err(failure) if failure.is_passing() => {}
                Err(failure) => {
                    self.log(&failure);
                    return None;
                }
            }
            let pause = backoff.next(shared.random.dice());
            shared
                .clock
                .sleep_until(shared.clock.now().after(pause))
                .await;
        }
    }

    /// Not a warning, which cron would mail after every run.
    fn log(&self, failure: &Failure) {
        let name = &self.writer.name;
        tracing::info!(target: "leasehold", %name, error = %failure, "job record not written");
    }
}
