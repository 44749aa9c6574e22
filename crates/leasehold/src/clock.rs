//! The one place that reads time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::Instant;
use tokio::sync::Notify;

/// A clock that runs through suspend, and sleeps by it.
///
/// Timers only wake: whoever slept asks the clock again, because tokio's timers stand still while
/// the machine sleeps and the clock does not.
#[derive(Clone, Debug)]
pub struct Clock(Source);

#[derive(Clone, Debug)]
enum Source {
    /// The time since the machine started.
    System,
    /// tokio's clock, which tests can pause, at a rate of its own, plus what it was made to leap.
    Virtual(Arc<Virtual>),
}

#[derive(Debug)]
struct Virtual {
    origin: tokio::time::Instant,
    /// How long its machine was up before the test began, in nanoseconds.
    uptime: AtomicU64,
    /// How much faster it runs, in millionths.
    drift: AtomicU32,
    leapt: AtomicU64,
    leap: Notify,
    /// Added to the wall clock for schedules and job records, in microseconds.
    date: AtomicU64,
}

impl Clock {
    /// The system's clock.
    #[must_use]
    pub const fn system() -> Self {
        Self(Source::System)
    }

    /// A clock for tests: it follows tokio's, paused or not, and can be made to leap.
    #[must_use]
    #[allow(clippy::disallowed_methods)]
    pub fn virtual_time() -> Self {
        let origin = tokio::time::Instant::now();
        Self(Source::Virtual(Arc::new(Virtual {
            origin,
            uptime: AtomicU64::new(0),
            drift: AtomicU32::new(0),
            leapt: AtomicU64::new(0),
            leap: Notify::new(),
            date: AtomicU64::new(0),
        })))
    }

    /// The time now.
    #[must_use]
    #[allow(clippy::disallowed_methods)]
    pub fn now(&self) -> Instant {
        match &self.0 {
            Source::System => Instant::from_nanos(crate::os::uptime()),
            Source::Virtual(clock) => {
                let gained =
                    clock.origin.elapsed() / 1_000_000 * clock.drift.load(Ordering::SeqCst);
                let uptime = Duration::from_nanos(clock.uptime.load(Ordering::SeqCst));
                clock.common().after(uptime).after(gained)
            }
        }
    }

    /// The wall clock in microseconds since 1970. No holder's validity depends on it.
    #[must_use]
    #[allow(clippy::disallowed_methods)]
    pub fn wall_micros(&self) -> u64 {
        match &self.0 {
            Source::System => {
                let wall = SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .unwrap_or_default();
                u64::try_from(wall.as_micros()).unwrap_or(u64::MAX)
            }
            Source::Virtual(clock) => clock.common().as_nanos() / 1000,
        }
    }

    /// The wall clock for schedules and job records.
    pub(crate) fn wall(&self) -> SystemTime {
        let date = match &self.0 {
            Source::System => 0,
            Source::Virtual(clock) => clock.date.load(Ordering::SeqCst),
        };
        UNIX_EPOCH + Duration::from_micros(self.wall_micros().saturating_add(date))
    }

    pub(crate) const fn is_system(&self) -> bool {
        matches!(self.0, Source::System)
    }

    /// Makes a virtual clock show today's date to jobs, instead of 1970.
    pub(crate) fn dated_today(self) -> Self {
        if let Source::Virtual(clock) = &self.0 {
            let date = Self::system()
                .wall_micros()
                .saturating_sub(self.wall_micros());
            clock.date.store(date, Ordering::SeqCst);
        }
        self
    }

    /// Moves a virtual clock forward at once, as a suspended machine's does; the system's stays.
    pub fn leap(&self, span: Duration) {
        if let Source::Virtual(clock) = &self.0 {
            let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
            clock.leapt.fetch_add(nanos, Ordering::SeqCst);
            clock.leap.notify_waiters();
        }
    }

    /// Makes a virtual clock that of another machine, which was up for `uptime` before the others
    /// and whose clocks run faster by so many millionths. The wall clock shows what the others do.
    pub fn differ(&self, uptime: Duration, millionths: u32) {
        if let Source::Virtual(clock) = &self.0 {
            let nanos = u64::try_from(uptime.as_nanos()).unwrap_or(u64::MAX);
            clock.uptime.store(nanos, Ordering::SeqCst);
            clock.drift.store(millionths, Ordering::SeqCst);
        }
    }

    /// What `future` answers within `limit`.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! { biased;
            answer = future => Some(answer),
            () = self.sleep_until(self.now().after(limit)) => None,
        }
    }

    /// Waits until the clock shows `at` or later. Wakes late after a suspend, never early.
    ///
    /// # Cancel safety
    ///
    /// Safe: nothing but the waiting is lost.
    pub async fn sleep_until(&self, at: Instant) {
        loop {
            let left = at - self.now();
            if left.is_zero() {
                return;
            }
            // Longer sleeps than this gain nothing, and tokio has an upper limit of its own.
            let nap = left.min(Duration::from_secs(24 * 60 * 60));
            match &self.0 {
                Source::System => timer(nap).await,
                // On the heap: only tests need it, and each wait would carry room for it.
                Source::Virtual(clock) => Box::pin(self.nap(clock, at, nap)).await,
            }
        }
    }

    /// Sleeps for `nap` at most, and not past a leap or `at`.
    async fn nap(&self, clock: &Virtual, at: Instant, nap: Duration) {
        let leap = clock.leap.notified();
        if (at - self.now()).is_zero() {
            return;
        }
        let nap = nap - nap / 1_000_000 * clock.drift.load(Ordering::SeqCst);
        tokio::select! { biased; () = leap => {} () = timer(nap) => {} }
    }
}

/// Whether a test has paused the time of the current runtime. tokio has no call that says so.
#[allow(clippy::disallowed_methods)]
pub(crate) fn is_tokio_paused() -> bool {
    // Bounded, because a tool such as libfaketime can freeze the system's clock too.
    const MAX_READS: usize = 1_000_000;
    let before = tokio::time::Instant::now();
    let real = std::time::Instant::now();
    let has_ticked = (0..MAX_READS).any(|_| std::time::Instant::now() > real);
    has_ticked && tokio::time::Instant::now() == before
}

/// Sleeps in real time, for the exit hook, which can use neither a runtime nor thread-locals.
#[allow(clippy::disallowed_methods)]
pub(crate) fn block_thread(span: Duration) {
    std::thread::sleep(span);
}

/// A tokio timer that also works outside a runtime.
fn timer(span: Duration) -> tokio::time::Sleep {
    let _context = crate::runtime::fallback().map(tokio::runtime::Handle::enter);
    tokio::time::sleep(span)
}

impl Virtual {
    /// What the clocks of all machines would show if they were alike.
    fn common(&self) -> Instant {
        let leapt = Duration::from_nanos(self.leapt.load(Ordering::SeqCst));
        START.after(self.origin.elapsed()).after(leapt)
    }
}

/// Away from the origin, so that "before the start" is a time too.
const START: Instant = Instant::from_nanos(1_000_000_000_000);
