//! The evidence that an occurrence or a period of a job has started: readers of a companion name.
//!
//! A marker is written under the job's lock, before the work starts. It blocks nothing, so it can
//! outlast its occurrence without delaying the next. Unlike a record, it decides who runs.
//!
//! A pause is a marker too. Its occurrence is its end, so it uses up every occurrence until then.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{
    FencingToken, Holder, HolderKind, Instant, Label, Name, Owner, Status, Ttl,
    run::{MarkerAction, Run},
};
use tokio_util::sync::CancellationToken;

use super::{
    channel::{Flush, RunChannel},
    pause::JobPause,
    span,
    wire::{self, MARKER_PREFIX, MARKER_VERSION, MAX_MILLIS, ScheduleId},
    writer::Writer,
};
use crate::{
    backend::{CallContext, Failure},
    client::Client,
    driver::{Shared, caller::Caller, millis, observer::Observer},
    error::{Error, ErrorKind, Result},
};

/// What a run says about its occurrence.
#[derive(Clone, Debug)]
pub(crate) struct Marker {
    /// For a job with a period, when this one was due.
    pub(crate) occurrence: SystemTime,
    /// `None` for a cron job.
    pub(crate) period: Option<Duration>,
    /// How much longer the store keeps it; zero until it is read.
    pub(crate) remaining: Duration,
    /// That of the job's lock, which tells whose run a holder is.
    pub(crate) token: FencingToken,
    /// Whether the occurrence is used up even for callers that retry failures.
    pub(crate) is_final: bool,
    /// By its host's clock; 1970 if the stored marker lacks the field.
    pub(crate) started: SystemTime,
    /// Unknown if the stored marker lacks the field.
    pub(crate) schedule: Option<ScheduleId>,
    /// The digest of the command, if it is a crontab's line.
    pub(crate) command: Option<u16>,
    /// Set if it stands for a pause instead of a run.
    #[cfg_attr(not(feature = "cron"), allow(dead_code))]
    pub(crate) pause: Option<JobPause>,
}

impl Marker {
    /// That of the run under `caller`, which starts now.
    pub(super) fn new(caller: &Caller, occurrence: SystemTime, is_final: bool) -> Self {
        Self {
            occurrence,
            period: None,
            remaining: Duration::ZERO,
            token: caller.lock().lifecycle.token(),
            is_final,
            started: caller.driver.shared.clock.wall(),
            schedule: None,
            command: None,
            pause: None,
        }
    }

    fn label(&self) -> Label {
        let kind = if self.is_final { "final" } else { "attempt" };
        let [due, started] = [self.occurrence, self.started].map(|it| span(UNIX_EPOCH, it));
        // Clients that know only occurrences ignore a label without that field.
        let claim = match self.period {
            Some(period) => format!("due={},period={}", millis(due), millis(period)),
            None => format!("occurrence={}", due.as_secs()),
        };
        let (token, started) = (self.token.get(), started.as_secs());
        let mut text = format!("{MARKER_VERSION},{kind},{claim},token={token},started={started}");
        text.extend(self.command.map(|it| format!(",command={it:04x}")));
        if let Some(schedule) = &self.schedule {
            schedule.write(&mut text);
        }
        Label::new(text).unwrap_or_default()
    }

    /// The label of a pause that is set at `started`, for the occurrences from `first` to `last`.
    #[cfg(feature = "cron")]
    pub(super) fn pause_label(
        [started, first, last]: [Duration; 3],
        user: Option<&str>,
        cron: Option<&super::Cron>,
    ) -> Label {
        let mut text = format!(
            "{MARKER_VERSION},pause,occurrence={},token={},started={},first={}",
            last.as_secs(),
            FencingToken::MAX.get(),
            started.as_secs(),
            first.as_secs(),
        );
        text.extend(user.map(|it| format!(",user={it}")));
        // A pause stores `schedule`, because `cron` means the schedule of a run.
        let schedule = cron.map(|it| format!(",schedule={}", it.to_string().replace(',', ";")));
        let room = Label::MAX_BYTES.saturating_sub(text.len());
        text.extend(schedule.filter(|it| it.len() <= room));
        Label::new(text).unwrap_or_default()
    }

    /// Ignores unknown fields, and takes an unknown kind as final.
    fn of(holder: &Holder) -> Option<Self> {
        let owner = holder.owner()?;
        let label = owner.label();
        let fields: Vec<_> = label.strip_prefix(MARKER_VERSION)?.split(',').collect();
        let number = |key: &str| wire::field(&fields, key)?.parse::<u64>().ok();
        let time = |key: &str| UNIX_EPOCH.checked_add(Duration::from_secs(number(key)?));
        let seconds = |key: &str| Some(Duration::from_secs(number(key)?.min(MAX_MILLIS / 1000)));
        let exact = |key: &str| Some(Duration::from_millis(number(key)?.min(MAX_MILLIS)));
        let period = exact("period=");
        let user = wire::field(&fields, "user=");
        let pause = (seconds("first=").zip(seconds("occurrence=")))
            .filter(|_| fields.contains(&"pause"))
            .map(|(first, last)| JobPause::new(first, last, user, &owner));
        let paused_schedule =
            wire::field(&fields, "schedule=").map(|it| ScheduleId::new(&it.replace(';', ",")));
        Some(Self {
            pause,
            occurrence: match period {
                Some(_) => UNIX_EPOCH + exact("due=")?,
                None => time("occurrence=")?,
            },
            period,
            remaining: holder.remaining.unwrap_or(Duration::MAX),
            token: FencingToken::new(number("token=")?).ok()?,
            is_final: !fields.contains(&"attempt"),
            started: time("started=").unwrap_or(UNIX_EPOCH),
            schedule: ScheduleId::parse(&fields).or(paused_schedule),
            command: wire::field(&fields, "command=")
                .and_then(|it| u16::from_str_radix(it, 16).ok()),
        })
    }
}

/// The markers of one job with this period, or with a cron schedule. It ignores all others.
#[derive(Clone)]
pub(crate) struct Markers {
    writer: Writer,
    period: Option<Duration>,
}

/// The marker of a run that has its lock, and may not have started yet.
pub(crate) struct OwnMarker {
    markers: Markers,
    marker: Marker,
    owner: Owner,
    retention: Duration,
    /// When the retention ends, also for a final marker that is written later.
    expiry: Instant,
    /// No final marker is on the way.
    finalized: CancellationToken,
}

impl Markers {
    pub(crate) fn new(shared: &Arc<Shared>, job: &Name, ttl: Ttl) -> Result<Self> {
        let name = wire::companion(MARKER_PREFIX, job)?;
        let writer = Writer::new(shared, name, ttl);
        Ok(Self {
            writer,
            period: None,
        })
    }

    pub(super) const fn with_period(mut self, period: Duration) -> Self {
        self.period = Some(period);
        self
    }

    pub(crate) async fn read(&self) -> Result<Vec<Marker>> {
        let markers = self.read_with_owners().await?;
        Ok(markers.into_iter().map(|it| it.1).collect())
    }

    pub(super) async fn read_with_owners(&self) -> Result<Vec<(Owner, Marker)>> {
        let status = self.writer.read().await.map_err(|it| self.error(it))?;
        Ok(self.parse(&status).collect())
    }

    /// With the time before which the store may have lost some.
    #[cfg(feature = "cron")]
    pub(super) async fn read_with_loss(&self) -> Result<(Vec<Marker>, Option<SystemTime>)> {
        let status = self.writer.read().await.map_err(|it| self.error(it))?;
        let lost_before = status.lost_before.and_then(|it| UNIX_EPOCH.checked_add(it));
        Ok((self.parse(&status).map(|it| it.1).collect(), lost_before))
    }

    fn parse(&self, status: &Status) -> impl Iterator<Item = (Owner, Marker)> {
        let parse = |holder: &Holder| holder.owner().zip(Marker::of(holder));
        let markers = status.holders.iter().filter_map(parse);
        markers.filter(|it| it.1.period == self.period)
    }

    /// Stores a pause's `label`, and only then removes the `replaced` ones. Returns its owner.
    #[cfg(feature = "cron")]
    pub(super) async fn replace(
        &self,
        label: &Label,
        retention: Duration,
        replaced: &[&Owner],
    ) -> Result<Owner> {
        let owner = self.writer.owner(label);
        let stored = self
            .writer
            .store(&owner, retention.min(Ttl::MAX_HOLD))
            .await;
        stored.map_err(|it| self.error(it))?;
        self.writer
            .remove(replaced)
            .await
            .map_err(|it| self.error(it))?;
        Ok(owner)
    }

    /// Prepares `marker` for the run under `caller`. From here on, a background task removes it
    /// unless the guard is delivered, and otherwise keeps it `until` then.
    pub(super) fn prepare(
        &self,
        caller: &Caller,
        marker: Marker,
        until: SystemTime,
        (run, flush): (&Arc<RunChannel>, &Flush),
    ) -> Arc<OwnMarker> {
        let retention = span(self.writer.shared.clock.wall(), until).min(Ttl::MAX_HOLD);
        let marker = Marker {
            period: self.period,
            ..marker
        };
        let own = Arc::new(OwnMarker {
            markers: self.clone(),
            owner: self.writer.owner(&marker.label()),
            marker,
            retention,
            expiry: self.writer.shared.clock.now().after(retention),
            finalized: CancellationToken::new(),
        });
        let task = Arc::clone(&own);
        let run = Arc::clone(run);
        let flush = Arc::clone(flush);
        caller.observe(|observer| task.follow(run, observer, flush));
        own
    }

    fn error(&self, failure: Failure) -> Error {
        let name = self.writer.name.as_str();
        let error = self.writer.shared.error(failure).with_lock_name(name);
        match error.kind() {
            ErrorKind::Denied => error.with_hint(format!(
                "a job notes its runs under the lock {name}: allow this client to use it"
            )),
            ErrorKind::Busy => error.with_hint("a job needs this name: free it"),
            _ => error,
        }
    }
}

impl OwnMarker {
    /// Writes the marker. Returns those of other runs, and the time before which the store may have lost
    /// some. Both requests can be in flight together, because the job's lock keeps other writers out.
    pub(crate) async fn write(
        &self,
        is_late_start: bool,
    ) -> Result<(Vec<Marker>, Option<SystemTime>)> {
        let Self { markers, owner, .. } = self;
        let cx = &CallContext::NORMAL.with_late_start(is_late_start);
        let has_joined = AtomicBool::new(false);
        let join = || async {
            let joined = markers
                .writer
                .join_in(cx, owner, Some(self.retention))
                .await;
            has_joined.store(true, Ordering::Relaxed);
            let missing = || Failure::unavailable("the run's marker was not stored");
            let grant = joined.and_then(|it| it.ok_or_else(missing));
            grant.map_err(|it| markers.error(it))
        };
        let read = async { (markers.read().await, has_joined.load(Ordering::Relaxed)) };
        let (grant, (others, came_later)) = tokio::join!(biased; join(), read);
        let mut grant = grant?;
        let mut others = others?;
        let count = others.len();
        others
            .retain(|it| it.token != self.marker.token || it.occurrence != self.marker.occurrence);
        if came_later && others.len() == count {
            // A failover may have come between the two, and only a grant reports what it has lost.
            grant = join().await?;
        }
        let lost_before = grant.lost_before.and_then(|it| UNIX_EPOCH.checked_add(it));
        Ok((others, lost_before))
    }

    /// Removes the marker of a run that was never delivered. A release cannot overtake the write.
    pub(crate) async fn cancel(&self) -> Result<(), Failure> {
        self.markers.writer.release(&self.owner, None).await
    }

    /// Removes the marker of work that never started, with retries.
    pub(super) async fn remove(&self) {
        let writer = &self.markers.writer;
        let owners = [&self.owner];
        writer.retry(|| writer.remove(&owners)).await;
    }

    /// Waits until a run that has ended needs no further marker.
    pub(super) async fn finalized(&self) {
        self.finalized.cancelled().await;
    }

    async fn follow(self: Arc<Self>, run: Arc<RunChannel>, observer: Observer, flush: Flush) {
        let shared = &self.markers.writer.shared;
        let ended = CancellationToken::new();
        let mut update = pin!(self.update(&run, &ended));
        let timeout = async {
            observer.ended().await;
            ended.cancel();
            let until = shared.clock.now().after(shared.settings.call_timeout);
            shared.clock.sleep_until(until).await;
        };
        tokio::select! { biased; () = &mut update => return, () = timeout => {} }
        if let Some(retries) = run.retries.get()
            && retries.allow(&mut update).await.is_some()
        {
            return;
        }
        // The caller waits no longer, but a process that lives on can still get through.
        drop((observer, flush));
        shared.clock.within(self.retention, update).await;
    }

    async fn update(&self, run: &RunChannel, ended: &CancellationToken) {
        let writer = &self.markers.writer;
        let owner = &self.owner;
        let is_kept = |it: Run| it.marker() != MarkerAction::Cancel;
        let is_final = |it: Run| it.marker() == MarkerAction::Finalize;
        if !run.reaches(is_kept, ended.cancelled()).await {
            writer.retry(|| self.cancel()).await;
            return;
        }
        let keep = async {
            let release = || writer.release(owner, Some(self.retention));
            writer.retry(release).await;
            if !self.marker.is_final {
                writer.retry(|| self.prune()).await;
            }
        };
        let complete = async {
            if !self.marker.is_final && run.reaches(is_final, ended.cancelled()).await {
                let marker = Marker {
                    is_final: true,
                    ..self.marker.clone()
                };
                let owner = writer.owner(&marker.label());
                let left = self.expiry - writer.shared.clock.now();
                writer.retry(|| writer.store(&owner, left)).await;
            }
            self.finalized.cancel();
        };
        tokio::join!(biased; keep, complete);
        // Until then, another ending can follow.
        ended.cancelled().await;
        match run.get().marker() {
            MarkerAction::Remove => self.remove().await,
            MarkerAction::Keep if self.marker.is_final && !run.get().is_detached() => {
                self.warn_of_skipped_retries();
            }
            _ => {}
        }
    }

    /// A scheduler would take its skipped retry for a success, and a skip itself must stay quiet.
    fn warn_of_skipped_retries(&self) {
        let name = &self.markers.writer.name.as_str()[MARKER_PREFIX.len()..];
        let unit = self.marker.period.map_or("occurrence", |_| "period");
        tracing::warn!(
            target: "leasehold::skip", %name,
            "the job's run did not succeed, and retries of this {unit} are skipped unless the job \
             has the option retry_failed"
        );
    }

    /// Removes earlier attempts at this occurrence, which a job that keeps failing would pile up.
    /// The first stays, in case this one is withdrawn. Attempts at a period differ in their due time.
    async fn prune(&self) -> Result<(), Failure> {
        let mut attempts = Vec::new();
        for holder in self.markers.writer.read().await?.holders {
            if let (Some(marker), Some(owner)) = (Marker::of(&holder), holder.owner())
                && holder.kind == HolderKind::Kept
                && (marker.period, marker.is_final) == (self.marker.period, false)
                && (marker.period.is_some() || marker.occurrence == self.marker.occurrence)
                && marker.token < self.marker.token
            {
                attempts.push((marker.token, owner));
            }
        }
        attempts.sort_by_key(|it| it.0);
        let owners: Vec<_> = attempts.iter().skip(1).map(|it| &it.1).collect();
        self.markers.writer.remove(&owners).await
    }
}

impl Client {
    /// Removes the markers of the periods of the job `name`, so that a test can run it again.
    ///
    /// # Errors
    ///
    /// As [`force_release`](Self::force_release).
    ///
    /// # Cancel safety
    ///
    /// Not safe: some of them may be gone. Call it again.
    #[doc(hidden)]
    pub async fn reopen_period(&self, name: &str) -> Result<()> {
        let markers = wire::companion(MARKER_PREFIX, &Name::new(name)?)?;
        for holder in self.inspect(markers.as_str()).await?.holders {
            if Marker::of(&holder).is_some_and(|it| it.period.is_some()) {
                self.force_release(markers.as_str(), &holder.value).await?;
            }
        }
        Ok(())
    }
}

/// The error for a `run` of `job` whose marker the store may have lost in a crash or a failover.
pub(super) fn unconfirmed(run: &str, job: &str) -> Error {
    let message = format!(
        "{run} is unconfirmed: the store has restarted or failed over since, and may have \
         forgotten it"
    );
    Error::new(ErrorKind::Busy, message)
        .with_lock_name(job)
        .with_hint(
            "read the hosts' logs; then run the job with --now, or close the alert with leasehold \
             jobs --ack NAME",
        )
}
