//! The caller's handle on a run.

use std::{fmt, sync::Arc};

use leasehold_core::{JobEnding, run::Event};
use tokio_util::sync::CancellationToken;

use super::{channel::Retries, skip::JobSkip, state::RunState};
use crate::{
    client::Client,
    driver::release,
    error::{Error, ErrorKind, Result},
    guard::Guard,
    multi_guard::MultiGuard,
    run::Hold,
};

/// The result of a [scheduled call](crate::OncePer::call).
#[derive(Debug)]
#[must_use = "a run that is dropped counts as failed"]
#[allow(clippy::exhaustive_enums, reason = "a call either runs or does not")]
pub enum JobCall {
    /// This call runs the job.
    Run(JobGuard),
    /// It does not, for this reason.
    Skipped(JobSkip),
}

/// One run of a job, with its locks. Do the work, and then [`finish`](Self::finish) it.
///
/// Dropping it releases the locks in the background. Without an ending, the run counts as failed.
#[must_use = "a run that is dropped counts as failed"]
pub struct JobGuard {
    pub(super) locks: MultiGuard,
    /// The position of the job's own lock.
    pub(super) index: usize,
    state: Arc<RunState>,
    client: Client,
}

impl JobCall {
    /// The run; `None` if the call was skipped.
    #[must_use]
    pub fn into_run(self) -> Option<JobGuard> {
        match self {
            Self::Run(run) => Some(run),
            Self::Skipped(_) => None,
        }
    }
}

impl JobGuard {
    /// `also` is sorted by name.
    pub(super) fn new(
        client: &Client,
        state: Arc<RunState>,
        guard: Guard,
        mut also: Vec<Guard>,
    ) -> Self {
        let index = also.partition_point(|it| it.name() < guard.name());
        also.insert(index, guard);
        Self {
            locks: MultiGuard::new(also),
            index,
            state,
            client: client.clone(),
        }
    }

    /// The guard of the job's own lock.
    pub fn guard(&self) -> &Guard {
        &self.locks.guards[self.index]
    }

    /// All locks of the run, including those of [`with_also`](crate::OncePer::with_also).
    pub const fn locks(&self) -> &MultiGuard {
        &self.locks
    }

    /// Releases the run's locks, so that later runs can overlap its work. Begin the work afterwards;
    /// an outage does not affect it. A recorded run keeps sending heartbeats until it ends.
    ///
    /// The occurrence or period is used up, even with retries. With retries, an outage during this
    /// call can let another host start the job too, and an ending of `NotStarted` frees nothing.
    ///
    /// # Cancel safety
    ///
    /// Safe: once polled, the release goes on in the background.
    pub async fn detach(&self) {
        self.state.report(&self.guard().caller, Event::Detach);
        let _ = self.release().await;
    }

    /// Records that the run's command has exited with `status`, and that the processes named in
    /// `descendants` keep the run alive. Only the first call counts.
    #[doc(hidden)]
    pub fn command_exited(&self, status: i32, descendants: &str) {
        if let Some(recorder) = &self.state.recorder {
            recorder.command_exited(status, descendants);
        }
    }

    /// Sets the ending of a shared run, which [`MultiGuard::finish`] or a drop will release. The
    /// first ending other than `NotStarted` is recorded.
    ///
    /// Only [`finish`](Self::finish) waits until the ending of a detached
    /// run is stored, and removes the minimum hold of work that never started. Start no work after setting
    /// `NotStarted`: if the lock is then lost, another host can run the job too.
    pub fn set_ending(&self, ending: JobEnding) {
        self.state.report(&self.guard().caller, Event::End(ending));
    }

    /// Ends the run: releases its locks, and stores its marker and its record.
    ///
    /// # Errors
    ///
    /// As [`Guard::release`]. A [detached](Self::detach) run has none.
    ///
    /// # Cancel safety
    ///
    /// Safe: dropping the future, even unpolled, is [`set_ending`](Self::set_ending) and a drop.
    pub fn finish(self, ending: JobEnding) -> impl Future<Output = Result<()>> + Send {
        self.set_ending(ending);
        self.store_ending()
    }

    /// [`finish`](Self::finish) for a process that exits afterwards, and so cannot retry in the
    /// background. In an outage, it retries the marker, the release and the record until the lease's
    /// deadline, or until `stop` is cancelled. A last attempt at the release can follow.
    ///
    /// # Errors
    ///
    /// As [`finish`](Self::finish).
    ///
    /// # Cancel safety
    ///
    /// As [`finish`](Self::finish).
    #[doc(hidden)]
    pub fn finish_with_retries(
        self,
        ending: JobEnding,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<()>> + Send {
        if self.guard().is_held() {
            let (clock, until) = (self.client.clock().clone(), self.guard().deadline());
            let _ = self
                .state
                .channel
                .retries
                .set(Retries { clock, until, stop });
        }
        self.finish(ending)
    }

    /// The guard of a run that has no other locks.
    #[cfg(feature = "blocking")]
    pub(crate) fn into_guard(mut self) -> Guard {
        self.locks.guards.swap_remove(self.index)
    }

    async fn store_ending(self) -> Result<()> {
        let shared = &self.client.driver().shared;
        if shared.is_forked() {
            return self.locks.check();
        }
        let run = self.state.channel.get();
        let released = if run.is_detached() {
            Box::pin(self.state.finish_detached(shared)).await;
            Ok(())
        } else {
            tokio::select! { biased;
                released = self.release() => released,
                never = self.explain_retries() => match never {},
            }
        };
        if run.removes_hold() {
            for guard in self.locks.guards() {
                let (name, owner) = (guard.name().as_str(), guard.owner().as_str());
                let _ = self.client.force_release(name, owner).await;
            }
        }
        released
    }

    /// Without a record, nothing else says why the caller waits.
    async fn explain_retries(&self) -> ! {
        if let (Some(retries), None) = (self.state.channel.retries.get(), &self.state.recorder) {
            let (clock, limit) = (
                &retries.clock,
                self.client.driver().shared.settings.call_timeout,
            );
            let timeout = clock.sleep_until(clock.now().after(limit));
            if retries.allow(timeout).await.is_some() {
                let job = self.guard().name().as_str();
                let left = (retries.until - clock.now()).as_secs();
                tracing::warn!(
                    target: "leasehold",
                    "the run of job {job:?} has ended, but the store is unavailable: retrying the \
                     release for up to {left}s"
                );
            }
        }
        std::future::pending().await
    }

    async fn release(&self) -> Result<()> {
        let released = self.locks.give_back().await;
        self.locks.flush().await;
        let is_outage =
            |it: &Error| matches!(it.kind(), ErrorKind::Unavailable | ErrorKind::Ambiguous);
        let retries = self.state.channel.retries.get();
        let Some(retries) = retries.filter(|_| released.as_ref().is_err_and(is_outage)) else {
            return released;
        };
        let mut is_answered = true;
        for guard in self.locks.guards() {
            is_answered &= retries.allow(release::settled(&guard.caller)).await == Some(true);
        }
        if is_answered { Ok(()) } else { released }
    }
}

impl Guard {
    /// Marks the run that this lock belongs to as successful.
    pub(crate) fn report_success(&self) {
        if let Some(run) = &self.run {
            run.report(&self.caller, Event::End(JobEnding::Succeeded));
        }
    }
}

impl fmt::Debug for JobGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JobGuard").field(&self.locks).finish()
    }
}
