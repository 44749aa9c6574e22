//! Decides whether a crontab's runner may start an occurrence after its own minute.
//!
//! A missing marker alone does not show that nobody has run an occurrence: cron may have, before the
//! import; the schedule may be new; the store may have been emptied. So a late start also needs the
//! record of an earlier run on the same schedule.

use std::time::{Duration, UNIX_EPOCH};

use super::{
    attempt::Attempt,
    cron::Occurrence,
    occurrence::Call,
    record::{Entries, Stored},
    wire::Kind,
};
use crate::error::{Error, ErrorKind, Result};

impl Call<'_> {
    pub(super) async fn may_start_late(&self) -> Result<bool> {
        let (client, name) = (&self.job.terms.client, self.job.terms.name());
        let open = self.cron.occurrence_of_call(client.clock().wall())?;
        // The record comes second, so that a store which is emptied in between repeats nothing.
        let Some(plan) = self.plan_if_due().await? else {
            return Ok(false);
        };
        let record = client.record_writer(name)?;
        let status = client.inspect(record.name.as_str()).await?;
        let entries = Entries::of(&status);
        let Some(last) = entries.runs().next() else {
            return Ok(false);
        };
        let is_history = last.entry.kind != Kind::Unstarted && last.entry.plan.cron == plan.cron;
        let skip = entries.skip_after(last);
        let is_skipped = skip.is_some_and(|it| it.entry.plan.due() >= plan.due());
        Ok(is_history && !is_skipped && self.may_follow(last, &open, record.now()))
    }

    /// How a late start ends, if the record has stopped allowing it while the call waited.
    ///
    /// This comes before the lock is taken, so that no other host skips for a run that never starts.
    pub(super) async fn recheck_late_start(&self, open: &Occurrence) -> Result<Option<Attempt>> {
        let (client, name) = (&self.job.terms.client, self.job.terms.name());
        let record = client.record_writer(name)?;
        let status = client.inspect(record.name.as_str()).await?;
        let entries = Entries::of(&status);
        let Some(last) = entries.started_runs().next() else {
            let [at, deadline] = [open.at, open.deadline].map(|it| self.cron.local_time(it));
            let message = format!(
                "the run of {at} is not started late: the job's record is gone, so another host \
                 may have run it"
            );
            // An earlier run that still works writes the record again, which allows a late start.
            let hint = format!("if no host's log shows that run by {deadline}, run it by hand");
            let error = Error::new(ErrorKind::Busy, message)
                .with_lock_name(name)
                .with_hint(hint);
            return Ok(Some(Attempt::Unconfirmed(error)));
        };
        if self.abandoned.contains(&last.entry.token) || self.may_follow(last, open, record.now()) {
            return Ok(None);
        }
        Ok(Some(Attempt::Skipped(self.read_markers().await?, None)))
    }

    /// A run that outlives an emptied store writes its record again, but not its marker.
    fn may_follow(&self, last: &Stored<'_>, open: &Occurrence, now: Duration) -> bool {
        let is_earlier = UNIX_EPOCH + last.start(now) + open.skew < open.at;
        let is_retry = self.job.retry_failed && !last.entry.kind.is_success();
        is_earlier || is_retry
    }
}
