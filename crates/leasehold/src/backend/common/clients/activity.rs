//! What every part of one open store shares: its clients, its idle timer, its runtime, and its memory
//! of refused logins and of warnings.
//!
//! A store pauses its background work while its clients are idle. No call depends on that work: each
//! one resumes it, and the store first repeats the checks that it has skipped.

use std::{
    fmt,
    future::pending,
    panic::AssertUnwindSafe,
    slice,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold_core::Instant;
use tokio::{runtime::Handle, sync::Notify};

use super::attached::Clients;
use crate::{
    backend::{
        Attachment, BoxFuture, ClientHandle, Demand, Events, Failure,
        common::{login::refusals::Refusals, warnings::Acknowledged},
    },
    clock::Clock,
    runtime::{self, Placement},
    task::run_on,
};

/// How long after its last call a client becomes idle, unless its idle timeout is shorter.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// The use of one open store. Clones share it.
#[derive(Clone)]
pub(crate) struct Activity(Arc<AssertUnwindSafe<State>>);

struct State {
    /// Where the store has its tasks and connections; `None` for the caller's runtime.
    runtime: Option<Handle>,
    clock: Clock,
    idle_timeout: Option<Duration>,
    acknowledged: Acknowledged,
    refusals: Refusals,
    clients: Clients,
    in_flight: AtomicUsize,
    /// When the last request ended, in nanoseconds.
    last_used: AtomicU64,
    /// Until when background work goes on without a request, in nanoseconds.
    awake_until: AtomicU64,
    /// Somebody waits for `resumed`. Otherwise a request need not take that one's lock.
    has_sleepers: AtomicBool,
    resumed: Notify,
}

/// A request in flight, which keeps these stores active.
pub(crate) struct InUse<'a>(&'a [Activity]);

impl Activity {
    pub(crate) fn new(
        clock: Clock,
        idle_timeout: Option<Duration>,
        acknowledged: Acknowledged,
        runtime: Option<Handle>,
    ) -> Self {
        Self(Arc::new(AssertUnwindSafe(State {
            runtime,
            last_used: clock.now().as_nanos().into(),
            clock,
            idle_timeout,
            acknowledged,
            refusals: Refusals::default(),
            clients: Clients::default(),
            in_flight: AtomicUsize::new(0),
            awake_until: AtomicU64::new(0),
            has_sleepers: AtomicBool::new(false),
            resumed: Notify::new(),
        })))
    }

    /// Adds `client`, which restarts the timer. Its attachment has these `events`.
    pub(crate) fn attach(&self, client: ClientHandle, events: Events) -> Attachment {
        self.add_client(client);
        let runtime = self.runtime().cloned();
        let placement = runtime.map_or(Placement::Caller, Placement::Thread);
        let mut attachment = Attachment::new(events).with_placement(placement);
        attachment.acknowledged = self.acknowledged().clone();
        attachment.with_clock(self.0.clock.clone())
    }

    pub(crate) fn add_client(&self, client: ClientHandle) {
        self.0.clients.attach(client);
        drop(InUse::new(slice::from_ref(self)));
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.0.clients
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.clients().demand() == Demand::Holding
    }

    /// [`track`] for a store with one timer.
    pub(crate) fn track<'a, F: Future + Send + 'a>(
        &'a self,
        call: impl FnOnce() -> F + Send + 'a,
    ) -> BoxFuture<'a, F::Output> {
        track(slice::from_ref(self), call)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.time_to_rest().is_zero()
    }

    /// Resumes the background work for as long as a request would, but does not postpone the idle
    /// timeout, and has no effect after it.
    #[cfg(feature = "redlock")]
    pub(crate) fn wake(&self) {
        let left = self
            .0
            .idle_timeout
            .map_or(IDLE_AFTER, |it| self.time_to_idle(it));
        let until = self.now().after(left.min(IDLE_AFTER));
        self.0.awake_until.store(until.as_nanos(), SeqCst);
        self.0.resumed.notify_waiters();
    }

    /// Whether the clients have been idle for their idle timeout.
    pub(crate) fn is_expired(&self) -> bool {
        (self.0.idle_timeout).is_some_and(|it| self.time_to_idle(it).is_zero())
    }

    pub(crate) async fn until_idle(&self) {
        self.count_down(|| self.time_to_rest()).await;
    }

    /// Never returns without an idle timeout.
    pub(crate) async fn until_expired(&self) {
        match self.0.idle_timeout {
            Some(timeout) => self.count_down(|| self.time_to_idle(timeout)).await,
            None => pending().await,
        }
    }

    pub(crate) async fn until_active(&self) {
        loop {
            let resumed = self.0.resumed.notified();
            self.0.has_sleepers.store(true, SeqCst);
            if !self.is_idle() {
                return;
            }
            resumed.await;
        }
    }

    /// [`until_active`](Self::until_active), which calls `close` once the idle timeout has passed.
    pub(crate) async fn rest(&self, close: impl Future<Output = ()> + Send) {
        let closed = async {
            self.until_expired().await;
            close.await;
            pending().await
        };
        tokio::select! { biased; () = self.until_active() => {} () = closed => {} }
    }

    /// The findings that the URL acknowledges.
    pub(crate) fn acknowledged(&self) -> &Acknowledged {
        &self.0.acknowledged
    }

    pub(crate) fn runtime(&self) -> Option<&Handle> {
        self.0.runtime.as_ref()
    }

    /// Lets the store's runtime poll a request that holds something which renewals need, such as a
    /// mutex or a refresh of credentials. A busy caller would keep that for as long as it is busy.
    pub(crate) async fn off_caller<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        let Some(runtime) = self.runtime() else {
            return request.await;
        };
        let answer = run_on(runtime, request).await;
        answer.unwrap_or_else(|| Err(Failure::no_answer("the client's runtime has ended")))
    }

    pub(in crate::backend::common) fn refusals(&self) -> &Refusals {
        &self.0.refusals
    }

    pub(in crate::backend::common) fn now(&self) -> Instant {
        self.0.clock.now()
    }

    fn idle_after(&self) -> Duration {
        IDLE_AFTER.min(self.0.idle_timeout.unwrap_or(IDLE_AFTER))
    }

    fn time_to_rest(&self) -> Duration {
        let awake = Instant::from_nanos(self.0.awake_until.load(SeqCst)) - self.now();
        awake.max(self.time_to_idle(self.idle_after()))
    }

    async fn count_down(&self, left: impl Fn() -> Duration + Send) {
        loop {
            match left() {
                Duration::ZERO => return,
                left => self.0.clock.sleep_until(self.now().after(left)).await,
            }
        }
    }

    /// The time until the clients can have been idle for `span`.
    fn time_to_idle(&self, span: Duration) -> Duration {
        // Read first: a request sets `last_used` before it leaves.
        let is_in_use = self.0.in_flight.load(SeqCst) > 0;
        let left = Instant::from_nanos(self.0.last_used.load(SeqCst)).after(span) - self.now();
        match left.is_zero() && (is_in_use || self.clients().demand() > Demand::Nothing) {
            true => self.idle_after(),
            false => left,
        }
    }
}

/// Boxes a call of a built-in store, which keeps `activities` active while it is in flight. A connection
/// that it opens belongs to the store's runtime, because a renewal may reuse it.
pub(crate) fn track<'a, F: Future + Send + 'a>(
    activities: &'a [Activity],
    call: impl FnOnce() -> F + Send + 'a,
) -> BoxFuture<'a, F::Output> {
    runtime::boxed(activities.first().and_then(Activity::runtime), async move {
        let _in_use = InUse::new(activities);
        call().await
    })
}

impl Default for Activity {
    fn default() -> Self {
        Self::new(Clock::system(), None, Acknowledged::default(), None)
    }
}

impl fmt::Debug for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Activity")
    }
}

impl<'a> InUse<'a> {
    pub(crate) fn new(activities: &'a [Activity]) -> Self {
        for Activity(state) in activities {
            state.in_flight.fetch_add(1, SeqCst);
            if state.has_sleepers.load(SeqCst) && state.has_sleepers.swap(false, SeqCst) {
                state.resumed.notify_waiters();
            }
        }
        Self(activities)
    }
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        for Activity(state) in self.0 {
            state.last_used.store(state.clock.now().as_nanos(), SeqCst);
            state.in_flight.fetch_sub(1, SeqCst);
        }
    }
}

#[cfg(test)]
pub(in crate::backend::common) mod tests {
    use std::sync::Mutex;

    use leasehold_core::{ClientId, Name, Owner, Reclaim};

    use super::*;
    use crate::backend::{FinalRelease, Owners};

    impl Owners for Mutex<Demand> {
        fn demand(&self) -> Demand {
            *self.lock().unwrap()
        }

        fn stake(&self) -> Demand {
            self.demand()
        }

        fn reclaim(&self, _: &Owner, _: bool) -> Option<(Name, Reclaim)> {
            None
        }

        fn final_release(&self, _: &Owner) -> Option<FinalRelease> {
            None
        }
    }

    /// An activity in virtual time, and its only client with the demand that it reports.
    pub(in crate::backend::common) fn reporting(
        demand: Demand,
    ) -> (Activity, Arc<Mutex<Demand>>, ClientHandle) {
        let timeout = Some(Duration::from_secs(60));
        let activity = Activity::new(
            Clock::virtual_time(),
            timeout,
            Acknowledged::default(),
            None,
        );
        let demand = Arc::new(Mutex::new(demand));
        let client = ClientHandle::new(ClientId::new(1));
        client.report_from(Arc::<Mutex<_>>::downgrade(&demand));
        activity.add_client(client.clone());
        (activity, demand, client)
    }

    async fn is_idle_an_hour_later(activity: &Activity) -> bool {
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(activity.is_idle(), activity.is_expired());
        activity.is_idle()
    }

    #[cfg(feature = "redlock")]
    #[tokio::test(start_paused = true)]
    async fn waking_does_not_postpone_the_idle_timeout() {
        let (activity, _demand, _) = reporting(Demand::Nothing);
        let began = activity.now();
        for _ in 0..20 {
            activity.until_idle().await;
            activity.wake();
            assert_eq!(activity.is_idle(), activity.is_expired());
        }
        assert_eq!((activity.now() - began).as_secs(), 60);
        assert!(activity.is_expired());
    }

    #[tokio::test(start_paused = true)]
    async fn an_owner_a_request_and_an_unknown_client_each_keep_a_store_active() {
        let (activity, demand, _) = reporting(Demand::Pending);
        assert!(!is_idle_an_hour_later(&activity).await);
        *demand.lock().unwrap() = Demand::Nothing;
        assert!(activity.is_idle());

        let request = InUse::new(slice::from_ref(&activity));
        assert!(!is_idle_an_hour_later(&activity).await);
        drop(request);
        let ended = activity.now();
        activity.until_idle().await;
        assert_eq!((activity.now() - ended).as_secs(), 5);
        activity.until_expired().await;
        assert_eq!((activity.now() - ended).as_secs(), 60);

        activity.add_client(ClientHandle::new(ClientId::new(2)));
        assert!(!is_idle_an_hour_later(&activity).await && activity.is_holding());
    }
}
