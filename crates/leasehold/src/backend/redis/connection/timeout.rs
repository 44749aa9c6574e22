//! The response timeout of a connection.
//!
//! A connection can hang without breaking. Callers such as renewals may cancel long before the call
//! timeout and retry, so the timeout runs from the oldest unanswered request.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use leasehold_core::Instant;

#[derive(Debug, Default)]
pub(super) struct ResponseTimer(Mutex<Option<Instant>>);

impl ResponseTimer {
    /// Until when a request that is sent `now` waits before the connection counts as dead.
    pub(super) fn on_request(&self, now: Instant, limit: Duration) -> Instant {
        let mut since = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // After a pause an old one proves nothing: its answer may have come when nobody listened.
        let fresh = since.filter(|since| now < since.after(limit * 2));
        let since = *since.insert(fresh.unwrap_or(now));
        // Every request has some time.
        since.after(limit).max(now.after(limit / 5))
    }

    pub(super) fn on_response(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(1_000_000_000_000).after(Duration::from_secs(seconds))
    }

    #[test]
    fn requests_that_give_up_early_add_up() {
        let timer = ResponseTimer::default();
        assert_eq!(timer.on_request(at(0), LIMIT), at(5));
        assert_eq!(timer.on_request(at(2), LIMIT), at(5));
        assert_eq!(timer.on_request(at(4), LIMIT), at(5));
        assert_eq!(timer.on_request(at(6), LIMIT), at(7));
    }

    #[test]
    fn an_answer_and_a_long_pause_begin_anew() {
        let timer = ResponseTimer::default();
        timer.on_request(at(0), LIMIT);
        timer.on_response();
        assert_eq!(timer.on_request(at(4), LIMIT), at(9));
        assert_eq!(timer.on_request(at(60), LIMIT), at(65));
    }
}
