//! Measures a bound on time so that a busy machine cannot falsify it.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(20);

/// Counts only the time in which this runtime was keeping up with its timers. A client cannot meet a
/// deadline while its process stalls. In virtual time, nothing is left out.
#[derive(Clone, Debug)]
pub struct Stopwatch(Arc<Mutex<LastTick>>);

#[derive(Debug)]
struct LastTick {
    at: Instant,
    elapsed: Duration,
}

impl Stopwatch {
    /// Starts at zero. It needs a runtime.
    #[must_use]
    pub fn start() -> Self {
        let (at, elapsed) = (Instant::now(), Duration::ZERO);
        let last = Arc::new(Mutex::new(LastTick { at, elapsed }));
        let ticks = Arc::downgrade(&last);
        tokio::spawn(async move {
            while ticks.upgrade().map(|it| Self(it).elapsed()).is_some() {
                sleep(TICK).await;
            }
        });
        Self(last)
    }

    /// The time since the start, without the stalls.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        let (mut last, now) = (self.0.lock().unwrap(), Instant::now());
        let counted = (now - last.at).min(TICK + TICK / 4);
        (last.at, last.elapsed) = (now, last.elapsed + counted);
        last.elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waiting_counts_and_a_stall_does_not() {
        let stopwatch = Stopwatch::start();
        sleep(Duration::from_millis(3010)).await;
        assert_eq!(stopwatch.elapsed().as_millis(), 3010);
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(stopwatch.elapsed().as_secs(), 3);
    }
}
