//! What the guard of a job's lock knows about its run.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    JobEnding, lifecycle,
    run::{Event, MarkerAction},
};

use super::{
    channel::{Flush, RunChannel},
    markers::OwnMarker,
    recorder::Recorder,
};
use crate::{
    driver::{Shared, caller::Caller, release},
    error::{ErrorKind, Result},
    guard::Guard,
};

pub(crate) struct RunState {
    pub(super) channel: Arc<RunChannel>,
    pub(super) claim: Claim,
    /// `None` if the job keeps no record.
    pub(super) recorder: Option<Arc<Recorder>>,
}

/// What a run has claimed.
pub(super) enum Claim {
    /// With the minimum hold of a complete run, and the marker. A manual run has neither.
    Period(Option<(Duration, Arc<OwnMarker>)>),
    #[cfg(feature = "cron")]
    Occurrence(super::claim::ClaimedOccurrence),
}

impl Claim {
    fn marker(&self) -> Option<&OwnMarker> {
        match self {
            Self::Period(claim) => claim.as_ref().map(|it| &*it.1),
            #[cfg(feature = "cron")]
            Self::Occurrence(claim) => Some(&claim.marker),
        }
    }
}

impl RunState {
    /// Makes `guard` that of a run, and starts the task of its `recorder`.
    pub(super) fn attach(
        guard: &mut Guard,
        (channel, flush): (Arc<RunChannel>, Flush),
        claim: Claim,
        recorder: Option<Recorder>,
    ) -> Result<Arc<Self>> {
        if !guard.caller.driver.shared.settings.defers_delivery {
            channel.apply(Event::Deliver);
        }
        let recorder = recorder.map(Arc::new);
        if let Some(recorder) = recorder.clone() {
            let channel = Arc::clone(&channel);
            (guard.caller).observe(|observer| recorder.record(channel, observer, flush));
        }
        let state = Self {
            channel,
            claim,
            recorder,
        };
        let state = Arc::clone(guard.run.insert(Arc::new(state)));
        // A loss before the delivery removes the marker, so the work must not start after one.
        if let Err(lost) = guard.check() {
            state.report(&guard.caller, Event::End(JobEnding::NotStarted(None)));
            return Err(lost);
        }
        Ok(state)
    }

    /// Applies `event` to the run, and to the lock of `caller`.
    pub(crate) fn report(&self, caller: &Caller, event: Event) {
        let shared = &caller.driver.shared;
        // In a forked child, the channel's mutex may stay locked.
        if shared.is_forked() || !self.channel.apply(event) {
            return;
        }
        let hold = match &self.claim {
            Claim::Period(claim) => claim.as_ref().map(|it| it.0),
            #[cfg(feature = "cron")]
            Claim::Occurrence(claim) => claim.completion_hold(&shared.clock),
        };
        if let Some(hold) = hold {
            caller.report(lifecycle::Event::Complete(hold));
        }
    }

    /// Releases the job's own lock.
    pub(crate) async fn release(&self, caller: &Caller) -> Result<()> {
        let Some(retries) = self.channel.retries.get() else {
            return release::release(caller).await;
        };
        let shared = &caller.driver.shared;
        let timeout = shared.clock.now().after(shared.settings.call_timeout);
        // An outage can outlast the minimum hold, and a free lock without a final marker is retried.
        let marker = async {
            if let Some(marker) = self.claim.marker() {
                retries.allow(marker.finalized()).await;
            }
        };
        match release::release_after(caller, marker).await {
            // The work ended under its lease. What the store has lost since then does not fail it.
            Err(error) if error.kind() == ErrorKind::Lost && shared.clock.now() > timeout => {
                tracing::warn!(
                    target: "leasehold", %error,
                    "the job's lock was gone when the store answered again, so another host may \
                     have run it too"
                );
                Ok(())
            }
            released => released,
        }
    }

    /// Stores the ending of a detached run.
    pub(super) async fn finish_detached(&self, shared: &Shared) {
        let run = self.channel.get();
        let marker = async {
            if let (Some(marker), MarkerAction::Remove) = (self.claim.marker(), run.marker()) {
                let limit = shared.settings.call_timeout;
                shared.clock.within(limit, marker.remove()).await;
            }
        };
        let record = async {
            if let Some(recorder) = &self.recorder {
                recorder.finish_detached(run.detached_outcome()).await;
            }
        };
        tokio::join!(biased; marker, record);
    }

    pub(crate) async fn flushed(&self) {
        self.channel.flushed().await;
    }
}

impl Drop for RunState {
    fn drop(&mut self) {
        // In a forked child, the token's mutex may stay locked.
        if let Some(recorder) = self.recorder.as_ref().filter(|it| !it.is_forked()) {
            recorder.work_ended.cancel();
        }
    }
}
