//! Fails a cron job's call that is skipped by mistake, and would be skipped again every time.

use super::{JobRun, cron::Occurrence, markers::Marker, notes::MAX_ROLLOUT, occurrence::Call};
use crate::{
    backend::common::warnings,
    error::{Error, ErrorKind, Result},
};

const RENAME: &str = "rename the job in one crontab, or import each with its own --namespace";

impl Call<'_> {
    /// Fails if the scheduler seems to use the host's time zone, and nobody has run `occurrence` or
    /// skipped it on purpose.
    pub(super) async fn check_zone(&self, occurrence: &Occurrence) -> Result<()> {
        let (client, name) = (&self.job.terms.client, self.job.terms.name());
        let Some(zone) = self.cron.host_zone_of_late_call(client.clock().wall()) else {
            return Ok(());
        };
        let is_lost = async || {
            let markers = self.read_markers().await;
            markers.is_ok_and(|all| all.iter().all(|it| it.occurrence < occurrence.at))
                && !self.is_on_record(occurrence).await
        };
        if !is_lost().await {
            return Ok(());
        }
        if self.job.record {
            let plan = async { Ok(is_lost().await.then(|| self.plan(occurrence, false))) };
            let status = Some(JobRun::INVALID_STATUS.into());
            let _ = client.record_unstarted(name, plan, status).await;
        }
        let message = format!(
            "the job has not run: its schedule is in {}, but this call came at the scheduled time \
             in the host's zone, {zone}, which is past the deadline",
            self.cron.zone_name()
        );
        Err(Error::new(ErrorKind::Invalid, message)
            .with_lock_name(name)
            .with_hint(
                "give the job its scheduler's time zone; if you call it every minute, it will run \
                 at its next occurrence",
            ))
    }

    /// Whether the record shows a skip of `occurrence`, or its run by a host that uses a period.
    /// Neither leaves a marker.
    async fn is_on_record(&self, occurrence: &Occurrence) -> bool {
        let Ok(Some(record)) = self.job.terms.client.job(self.job.terms.name()).await else {
            return false;
        };
        let run = (!record.last_run.unstarted).then_some(record.last_run.started_at);
        run.max(record.last_skip) >= Some(occurrence.at - occurrence.skew)
    }

    /// Fails if the `markers` of another crontab line's command keep skipping this one. At first,
    /// that cannot be told from the rollout of an edit.
    pub(super) async fn check_command(
        &self,
        occurrence: Occurrence,
        markers: Vec<Marker>,
    ) -> Result<()> {
        let Some(command) = self.job.command else {
            return Ok(());
        };
        let name = self.job.terms.name();
        let record = self.job.terms.client.record_writer(name)?;
        let (plan, review) = (
            self.plan(&occurrence, false),
            self.review(occurrence, markers),
        );
        match review.note_other_command(command, &record, plan).await {
            Some(span) if span > MAX_ROLLOUT => {
                let message =
                    "the job has not run, because another command keeps running under its name";
                Err(Error::new(ErrorKind::Invalid, message)
                    .with_lock_name(name)
                    .with_hint(RENAME))
            }
            Some(span) if span.is_zero() => {
                warnings::log_once(format!(
                    "the job {name:?} is skipped, because another command has run under its name: \
                     unless you have just edited the line, {RENAME}"
                ));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
