//! Runs a source of credentials in the background.
//!
//! A call outlives the connection attempt that started it, so a slow source is not restarted: the
//! next attempt joins the call, or finds its result. A call that seems to hang runs the source a
//! second time, beside the first.

use std::{
    mem, process,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::watch;

use crate::{
    backend::{Failure, Sent},
    clock::Clock,
    error::ErrorKind,
    sync::Mutex,
    task::{JoinSet, spawn},
};

/// How many connect timeouts the first call may take.
const LONGEST_CALL: u32 = 12;
/// A later call may take twice as long as the one before, and at least this many connect timeouts.
/// With the defaults, a call that hangs is replaced before a lease ends.
const SHORTEST_CALL: u32 = 3;

/// The calls of one source. Dropping it cancels a call that nobody waits for.
pub(crate) struct Fetcher<T> {
    shared: Arc<Shared<T>>,
    call: Mutex<Option<Call<T>>>,
}

/// The result of a successful call.
#[derive(Clone)]
pub(crate) struct Fetched<T> {
    pub(crate) value: T,
    pub(crate) at: Instant,
    pub(crate) latency: Duration,
}

#[derive(Clone)]
pub(crate) struct Call<T> {
    pub(crate) started: Instant,
    process: u32,
    shared: Arc<Shared<T>>,
    outcome: watch::Receiver<Option<Result<T, Failure>>>,
}

struct Shared<T> {
    /// The source, for messages.
    name: String,
    clock: Clock,
    last: Mutex<Option<Fetched<T>>>,
    /// Of the latest call, even if it failed.
    latency: Mutex<Option<Duration>>,
    has_failed: AtomicBool,
}

/// The part of the connect `timeout` for which an attempt waits, so that its error names the source.
pub(crate) fn share_of(timeout: Duration) -> Duration {
    timeout / 10 * 9
}

/// Whether the task that reports this `outcome` is still running.
pub(crate) fn is_pending<T>(outcome: &watch::Receiver<Option<T>>) -> bool {
    outcome.has_changed().is_ok() && outcome.borrow().is_none()
}

impl<T: Clone + Send + Sync + 'static> Fetcher<T> {
    pub(crate) fn new(name: String, clock: Clock) -> Self {
        let shared = Arc::new(Shared {
            name,
            clock,
            last: Mutex::default(),
            latency: Mutex::default(),
            has_failed: AtomicBool::new(false),
        });
        let call = Mutex::default();
        Self { shared, call }
    }

    pub(crate) fn last(&self) -> Option<Fetched<T>> {
        self.shared.last.lock().clone()
    }

    /// Whether the latest call has failed or was cancelled.
    pub(crate) fn has_failed(&self) -> bool {
        self.shared.has_failed.load(Relaxed)
    }

    /// The failure of a first call that has been running for at least `span`.
    pub(crate) fn overdue(&self, span: Duration) -> Option<Failure> {
        let started = self
            .call
            .lock()
            .as_ref()
            .filter(|it| it.is_running())?
            .started;
        let is_overdue = self.last().is_none() && self.shared.clock.now() - started >= span;
        is_overdue.then(|| self.shared.slow(started))
    }

    /// The call in progress, or else a new one that runs `fetch`. `timeout` is the connect timeout.
    pub(crate) fn call<F>(
        &self,
        timeout: Duration,
        fetch: impl Fn() -> F + Send + 'static,
    ) -> Call<T>
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let mut current = self.call.lock();
        // A forked child has no such task, and must not wake its parent's runtime.
        mem::forget(current.take_if(|it| it.process != process::id()));
        if let Some(call) = current.as_ref().filter(|it| it.is_running()) {
            return call.clone();
        }
        let (sender, outcome) = watch::channel(None);
        let shared = Arc::clone(&self.shared);
        let call = current.insert(Call {
            started: shared.clock.now(),
            process: process::id(),
            shared: Arc::clone(&shared),
            outcome,
        });
        spawn(async move {
            tokio::select! { biased;
                outcome = shared.supervise(fetch, timeout) => drop(sender.send(Some(outcome))),
                () = sender.closed() => {}
            }
        });
        call.clone()
    }
}

impl<T: Clone + Send + Sync + 'static> Call<T> {
    /// The outcome, or `Unavailable` after `limit`. Cancel safe: the call goes on.
    pub(crate) async fn wait(mut self, limit: Duration) -> Result<T, Failure> {
        let (shared, receiver) = (&self.shared, &mut self.outcome);
        let outcome = async { receiver.wait_for(Option::is_some).await.ok()?.clone() };
        let outcome = shared.clock.within(limit, outcome).await.flatten();
        outcome.unwrap_or_else(|| Err(shared.slow(self.started)))
    }

    /// The result, if the call has succeeded.
    pub(crate) fn value(&self) -> Option<T> {
        self.outcome.borrow().clone()?.ok()
    }

    pub(crate) fn is_running(&self) -> bool {
        is_pending(&self.outcome)
    }
}

impl<T: Clone + Send + 'static> Shared<T> {
    async fn supervise<F>(&self, fetch: impl Fn() -> F, timeout: Duration) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let (clock, started) = (&self.clock, self.clock.now());
        let [shortest, longest] =
            [SHORTEST_CALL, LONGEST_CALL].map(|it| timeout.saturating_mul(it));
        let limit = self
            .latency
            .lock()
            .map_or(longest, |it| (it * 2).clamp(shortest, longest));
        let overdue = self
            .last
            .lock()
            .as_ref()
            .map_or(shortest, |it| shortest.max(it.latency * 2));
        let left = |span| started.after(span) - clock.now();
        // A task contains a panic, and dropping the set aborts it.
        let mut runs = JoinSet::new();
        runs.spawn(fetch());
        let mut outcome = self.first_success(&mut runs, share_of(timeout)).await;
        let is_slow = outcome.is_none();
        if is_slow {
            let slow = self.slow(started);
            tracing::warn!(target: "leasehold", "{slow}; {}", slow.hint().unwrap_or_default());
            outcome = self
                .first_success(&mut runs, left(overdue.min(limit)))
                .await;
        }
        if outcome.is_none() && overdue < limit {
            // The first run goes on, because it may only be slow.
            runs.spawn(fetch());
            outcome = self.first_success(&mut runs, left(limit)).await;
        }
        let outcome = outcome.unwrap_or_else(|| Err(self.slow(started)));
        let at = clock.now();
        let latency = *self.latency.lock().insert(at - started);
        self.has_failed.store(outcome.is_err(), Relaxed);
        let has_last = self.last.lock().is_some();
        match outcome.clone() {
            Ok(value) => *self.last.lock() = Some(Fetched { value, at, latency }),
            // No caller may be left to report it.
            Err(error) if has_last || is_slow => {
                tracing::warn!(target: "leasehold", %error, "cannot get new credentials");
            }
            Err(_) => {}
        }
        outcome
    }

    /// The first success, or the last failure once all have failed; `None` after `limit`.
    async fn first_success(
        &self,
        runs: &mut JoinSet<Result<T, Failure>>,
        limit: Duration,
    ) -> Option<Result<T, Failure>> {
        let outcome = async {
            loop {
                let outcome = match runs.join_next().await? {
                    Ok(outcome) => outcome,
                    Err(error) if error.is_panic() => {
                        let message = format!("{} panicked", self.name);
                        let failure = Failure::new(ErrorKind::Denied, Sent::No, message);
                        Err(failure.with_hint("check its code"))
                    }
                    Err(_) => Err(Failure::unavailable("the client's runtime has ended")),
                };
                if outcome.is_ok() || runs.is_empty() {
                    return Some(outcome);
                }
            }
        };
        self.clock.within(limit, outcome).await.flatten()
    }

    fn slow(&self, started: Instant) -> Failure {
        let (name, waited) = (&self.name, self.clock.now() - started);
        Failure::unavailable(format!("{name} has not responded for {waited:.1?}"))
            .with_hint("check that it works without a prompt, or raise the connect timeout")
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::oneshot, time::sleep};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    async fn taking(seconds: u64) -> Result<u64, Failure> {
        sleep(Duration::from_secs(seconds)).await;
        Ok(seconds)
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_of_a_call_follows_the_latency_of_the_one_before() {
        let clock = Clock::virtual_time();
        let fetcher = Fetcher::new("the vault".into(), clock.clone());
        for (needed, given) in [(99, 60), (50, 50), (1, 1), (40, 15), (40, 30), (40, 40)] {
            let (started, call) = (clock.now(), fetcher.call(TIMEOUT, move || taking(needed)));
            assert_eq!(call.wait(Duration::MAX).await.is_ok(), needed == given);
            assert_eq!((clock.now() - started).as_secs(), given);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_call_runs_the_source_once_more_and_the_first_success_counts() {
        // The seconds that each run takes, an odd number being a failure, and when the call ends.
        let cases = [
            ([998, 2], 17, true),
            ([40, 1], 40, true),
            ([21, 10], 25, true),
            ([21, 11], 26, false),
            ([998, 998], 60, false),
        ];
        for (runs, end, succeeds) in cases {
            let clock = Clock::virtual_time();
            let fetcher = Fetcher::new("the vault".into(), clock.clone());
            let (started, runs) = (clock.now(), Mutex::new(runs.into_iter()));
            let call = fetcher.call(TIMEOUT, move || {
                let seconds = runs.lock().next().expect("at most two runs");
                async move {
                    let is_even = taking(seconds).await? % 2 == 0;
                    is_even.then_some(()).ok_or(Failure::unavailable("sealed"))
                }
            });
            assert_eq!(call.wait(Duration::MAX).await.is_ok(), succeeds, "{end}");
            assert_eq!((clock.now() - started).as_secs(), end);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_with_its_fetcher() {
        let clock = Clock::virtual_time();
        let fetcher = Fetcher::new("the vault".into(), clock.clone());
        let (alive, ended) = oneshot::channel::<()>();
        let alive = Arc::new(alive);
        fetcher.call(TIMEOUT, move || {
            let alive = Arc::clone(&alive);
            async move { (alive, taking(99).await).1 }
        });
        drop(fetcher);
        assert!(clock.within(TIMEOUT, ended).await.is_some());
    }
}
