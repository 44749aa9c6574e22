//! A budget for the removals that entries' tasks retry by themselves. The driver's budget for
//! releases does not see those.

use leasehold_core::Instant;

use crate::{backend::hedge, sync::Mutex};

/// How many tokens outlast a failure.
const BURST: usize = 12;

/// How many tokens an answer earns, so that a backlog drains exponentially.
const EARNED: usize = 4;

#[derive(Debug)]
pub(super) struct CleanupBudget(Mutex<State>);

#[derive(Debug)]
struct State {
    tokens: usize,
    /// When the next retry may go without a token.
    next_probe: Instant,
}

impl Default for CleanupBudget {
    fn default() -> Self {
        Self(Mutex::new(State {
            tokens: BURST,
            next_probe: Instant::ORIGIN,
        }))
    }
}

impl CleanupBudget {
    pub(super) fn try_take(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        if now >= state.next_probe {
            state.next_probe = now.after(hedge::CLEANUP);
            return true;
        }
        let left = state.tokens.checked_sub(1);
        state.tokens = left.unwrap_or_default();
        left.is_some()
    }

    /// Takes in the end of any removal.
    pub(super) fn record(&self, is_answered: bool) {
        let mut state = self.0.lock();
        state.tokens = if is_answered {
            state.tokens.saturating_add(EARNED)
        } else {
            state.tokens.min(BURST)
        };
    }
}
