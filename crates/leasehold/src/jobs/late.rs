//! Decides whether a crontab's runner may start an occurrence after its own minute.
//!
//! A missing marker alone does not show that nobody has run an occurrence: cron may have, before the
//! import; the schedule may be new; the store may have been emptied. So a late start also needs the
//! record of an earlier run on the same schedule.

use std::time::UNIX_EPOCH;

use super::{occurrence::Call, record::Entries, wire::Kind};
use crate::error::Result;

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
        // A run that outlives an emptied store writes its record again, but not its marker.
        let is_earlier = UNIX_EPOCH + last.start(record.now()) + open.skew < open.at;
        let is_retry = self.job.retry_failed && !last.entry.kind.is_success();
        let skip = entries.skip_after(last);
        let is_skipped = skip.is_some_and(|it| it.entry.plan.due() >= plan.due());
        Ok(is_history && !is_skipped && (is_earlier || is_retry))
    }
}
