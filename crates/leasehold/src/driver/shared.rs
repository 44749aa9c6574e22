//! The state that a client's callers and its background tasks share.

use std::{
    slice,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold_core::{Instant, Label, Name, Owner, Renewal, Renewed, validity::Drift};
use tokio::sync::{Notify, mpsc::WeakUnboundedSender};

use super::{
    acquire::keys::Keys,
    admission::Admission,
    in_runtime::InRuntime,
    progress::Progress,
    registry::Registry,
    release::{pending::PendingReleases, reaper::Job, retry_budget::RetryBudget},
    renew::schedule::Schedule,
    telemetry::{meter::Meter, throttle::Throttle},
};
use crate::{
    backend::{
        Attachment, Backend, BoxFuture, CallContext, ClientHandle, Events, Failure, Priority,
        Session, Status, common::warnings::Acknowledged, hedge, latency::Latency,
    },
    clock::Clock,
    error::Error,
    process,
    random::Random,
    sync::Mutex,
};

/// How a client is set up.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(crate) struct Settings {
    pub(crate) drift: Drift,
    /// Where the store is, for errors; none where its own words say that.
    pub(crate) store: Option<Arc<str>>,
    /// The process that owners name, for people.
    pub(crate) named_process: u32,
    pub(crate) random: Random,
    pub(crate) meter: Meter,
    /// How long one request may take that has no tighter limit of its own.
    pub(crate) call_timeout: Duration,
    /// A guard has not reached its caller until [`Guard::deliver`](crate::Guard::deliver).
    pub(crate) defers_delivery: bool,
    /// A call returns soon after its wait has ended, and leaves its clean-up to the background.
    pub(crate) bounds_waits: bool,
    /// An exiting process waits for the queued releases, because their thread outlives `main`.
    pub(crate) delays_exit: bool,
    /// Work may start on a short lease, because it cannot block the task that extends that.
    pub(crate) starts_early: bool,
}

/// What the tasks need too.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) backend: Box<dyn Backend>,
    pub(crate) session: Session,
    /// The findings that the store's URL acknowledges.
    pub(crate) acknowledged: Acknowledged,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) settings: Settings,
    /// How the store sees this client.
    pub(crate) client: ClientHandle,
    pub(super) registry: Registry,
    pub(super) releases: PendingReleases,
    pub(super) schedule: Schedule,
    pub(super) admission: Admission,
    pub(super) retry_budget: Arc<RetryBudget>,
    /// That of acquires and renewals.
    pub(super) latency: Latency,
    pub(super) queue_warnings: Throttle,
    pub(super) outage_warnings: Throttle,
    /// Kept apart, because reads say little about the latency of writes.
    read_latency: Latency,
    /// Weak, so that the reaper ends with the client.
    pub(super) reaper: WeakUnboundedSender<Job>,
    /// The owners whose calls or releases a shutdown waits for.
    pub(super) pending: Arc<Progress>,
    /// The tasks that record a job's run.
    pub(super) observers: Arc<Progress>,
    /// How many releases were given up, over all time, and why the last one was.
    unconfirmed: Mutex<(usize, String)>,
    /// When a waiter last insisted on a login.
    pub(super) insisted: Mutex<Option<Instant>>,
    /// The end of the last grace period that a call has met, in nanoseconds.
    pub(super) grace_end: AtomicU64,
    /// Ends the backoff of releases.
    pub(super) reconnected: Notify,
    /// Renewals that were decided on and that the store has not been given yet.
    pub(super) renewing: Arc<Progress>,
    /// Only where the store gains from it.
    keys: Option<Keys>,
    /// What all its owners have in common.
    owner_template: Owner,
    process: u32,
    /// `drain` was called: no new locks, but those that are held go on.
    pub(super) draining: AtomicBool,
    pub(crate) manual_runs: crate::jobs::ManualRuns,
    /// `shutdown` was called: no new locks.
    pub(super) closing: AtomicBool,
    /// The runtime of the tasks is gone: nothing is renewed any more.
    pub(super) ended: AtomicBool,
}

impl Shared {
    /// Also returns the events of the `attachment`, which the pump reads.
    pub(super) fn new(
        backend: Arc<dyn Backend>,
        client: ClientHandle,
        attachment: Attachment,
        settings: Settings,
        reaper: WeakUnboundedSender<Job>,
    ) -> (Self, Events) {
        let Attachment {
            events,
            clock,
            session,
            acknowledged,
            ..
        } = attachment;
        let random = settings.random.clone();
        let latency = Latency::default();
        latency.heard(clock.now());
        let (host, pid) = (crate::os::host_name(), settings.named_process);
        let owner_template = Owner::new(0, client.id(), &host, pid, &Label::default());
        let shared = Self {
            admission: Admission::new(clock.clone()),
            retry_budget: Arc::new(RetryBudget::new(clock.clone(), settings.call_timeout)),
            clock,
            keys: backend.capabilities().reuses_keys.then(Keys::default),
            backend: Box::new(InRuntime(backend)),
            session,
            acknowledged,
            random,
            settings,
            client,
            registry: Registry::default(),
            releases: PendingReleases::default(),
            schedule: Schedule::default(),
            latency,
            queue_warnings: Throttle::default(),
            outage_warnings: Throttle::default(),
            read_latency: Latency::default(),
            reaper,
            pending: Arc::default(),
            observers: Arc::default(),
            unconfirmed: Mutex::default(),
            insisted: Mutex::default(),
            grace_end: AtomicU64::new(0),
            reconnected: Notify::new(),
            renewing: Arc::default(),
            owner_template,
            process: process::id(),
            draining: AtomicBool::new(false),
            manual_runs: crate::jobs::ManualRuns::default(),
            closing: AtomicBool::new(false),
            ended: AtomicBool::new(false),
        };
        (shared, events)
    }

    /// The failure of a request that was sent and not answered within the call's limit.
    pub(crate) fn no_answer(&self, what: &str) -> Failure {
        // Without the limit, which differs for a renewal and near the end of a wait.
        Failure::no_answer(format!("{what} timed out"))
    }

    /// The reply to `request`, or a failure if there is none by `until`.
    pub(super) async fn timeout<T>(
        &self,
        until: Instant,
        what: &str,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! { biased;
            answer = request => answer,
            () = self.clock.sleep_until(until) => Err(self.no_answer(what)),
        }
    }

    /// [`timeout`](Self::timeout) for a request that is safe to repeat.
    pub(crate) async fn hedged<'a, T: 'a>(
        &self,
        until: Instant,
        what: &str,
        send: impl FnMut(CallContext) -> BoxFuture<'a, Result<T, Failure>> + Send,
    ) -> Result<T, Failure> {
        let mut copies = hedge::Hedged::new(
            CallContext::NORMAL,
            self.clock.now(),
            self.repeat_delay(),
            send,
        );
        let answer = copies.until(&self.clock, until).await;
        answer.unwrap_or_else(|| Err(self.no_answer(what)))
    }

    /// How long a hedged request waits after so many copies.
    pub(super) fn repeat_delay(&self) -> impl Fn(u32) -> Duration {
        |count| hedge::delay(count, self.latency.latest())
    }

    /// Repeats a read while it is overdue, and once after an early failure. It measures its own
    /// latency, or a client that only reads would send every read to a slow store several times.
    pub(crate) async fn read<T: Send, F: Future<Output = Result<T, Failure>> + Send>(
        &self,
        cx: &CallContext,
        send: impl Fn(CallContext) -> F + Send + Sync,
    ) -> Result<T, Failure> {
        let send = &send;
        let read = |cx: CallContext| async move {
            let sent = self.clock.now();
            // With a lifetime, the backend leaves the repeats to this layer.
            let found = send(cx.lasting(Duration::ZERO)).await?;
            self.read_latency.record(sent, self.clock.now());
            self.latency.heard(self.clock.now());
            Ok(found)
        };
        // Only slow reads may put the repeat beyond the timeout. A write can be slow on its own.
        let latest = self.latency.latest().max(self.read_latency.latest());
        let latency =
            (self.read_latency.smoothed()).max(latest.min(self.settings.call_timeout / 4));
        let repeat = || read(cx.repeated());
        let attempt = || {
            Box::pin(hedge::backed_up(
                &self.clock,
                latency,
                read(cx.clone()),
                repeat,
            ))
        };
        self.retried(attempt).await
    }

    /// Makes an idempotent call once more after an early failure.
    pub(super) async fn retried<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let begun = self.clock.now();
        match attempt().await {
            Err(failure) if self.is_worth_a_retry(&failure, begun) => {}
            answer => return answer,
        }
        self.pause(hedge::RECONNECT).await;
        attempt().await
    }

    pub(crate) async fn inspect(&self, name: &Name) -> Result<Status, Failure> {
        self.inspect_with(CallContext::NORMAL, name).await
    }

    async fn inspect_with(&self, cx: &CallContext, name: &Name) -> Result<Status, Failure> {
        self.read(
            cx,
            |cx| async move { self.backend.inspect(&cx, name).await },
        )
        .await
    }

    /// Precedes a request for `name` that must not be repeated, and must be answered by `deadline`.
    /// After a pause, a read finds a dropped connection in its place, and gets it replaced. That is
    /// skipped where the time is too short for both.
    pub(super) async fn check_connection(
        &self,
        name: &Name,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let now = self.clock.now();
        let spare = (deadline - now) / 2;
        let call_timeout = self.settings.call_timeout;
        // A read can take several round trips.
        let expected = 4 * self.latency.latest();
        if now - self.latency.replied_at() < hedge::DELAY
            || spare < expected.max(hedge::DELAY)
            || !self.backend.capabilities().networked
        {
            return Ok(());
        }
        let limit = spare.min(call_timeout);
        let cx = &CallContext::NORMAL.with_priority(Priority::ConnectionCheck);
        let check = Box::pin(self.inspect_with(cx, name));
        match self.clock.within(limit, check).await {
            // An outage must not cost the call timeout twice.
            Some(Err(it)) if it.is_transient() && !self.is_worth_a_retry(&it, now) => Err(it),
            None if limit == call_timeout && expected < limit => Err(self.no_answer("the request")),
            // The request has its own errors, and may succeed where the read was refused or late.
            _ => Ok(()),
        }
    }

    /// Waits for `span`, but not beyond a reconnect.
    pub(super) async fn pause(&self, span: Duration) {
        self.clock.within(span, self.reconnected.notified()).await;
    }

    /// Whether a call that was `begun` then, and has left nothing in the store, is tried again.
    pub(super) fn is_worth_a_retry(&self, failure: &Failure, begun: Instant) -> bool {
        hedge::is_worth_a_retry(
            failure,
            self.clock.now() - begun,
            self.settings.call_timeout,
        )
    }

    /// Renews one lease.
    pub(crate) async fn renew(
        &self,
        cx: CallContext,
        renewal: &Renewal,
    ) -> Result<Renewed, Failure> {
        let cx = &cx.with_priority(Priority::Urgent);
        let mut replies = self.backend.renew(cx, slice::from_ref(renewal)).await;
        let answer = replies.answers.pop();
        answer.unwrap_or_else(|| Err(self.no_answer("the renewal")))
    }

    /// How long a caller waits for a clean-up that changes nothing for it: a second, or a few round
    /// trips of a slow store.
    pub(crate) fn cleanup_timeout(&self) -> Duration {
        let round_trips = (4 * self.latency.latest()).min(self.settings.call_timeout);
        round_trips.max(Duration::from_secs(1))
    }

    /// A new owner for one acquisition of `name`.
    pub(crate) fn new_owner(&self, name: &Name, label: &Label) -> Owner {
        let fresh = self.owner_template.sibling(self.random.wide(), label);
        match &self.keys {
            Some(keys) => keys.assign(name, fresh),
            None => fresh,
        }
    }

    /// Keeps later acquisitions from reusing the key of `owner`.
    pub(crate) fn retire_key(&self, name: &Name, owner: &Owner) {
        if let Some(keys) = &self.keys {
            keys.retire(name, owner);
        }
    }

    /// What a caller is told of `failure`.
    pub(crate) fn error(&self, failure: Failure) -> Error {
        Error::from(failure).with_store(self.settings.store.as_ref())
    }

    pub(super) fn unconfirmed(&self) -> MutexGuard<'_, (usize, String)> {
        self.unconfirmed.lock()
    }

    /// Whether the tasks are gone with their runtime.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Whether this code runs in a child forked from the process that connected.
    pub(crate) fn is_forked(&self) -> bool {
        process::id() != self.process
    }
}
