//! The requests to a node that are under way.

use std::{sync::Mutex, time::Duration};

use leasehold_core::Instant;

use super::member::lock;

#[derive(Debug, Default)]
pub(super) struct Traffic(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    under_way: usize,
    /// When the node last answered, or was first asked since.
    quiet_since: Option<Instant>,
}

impl Traffic {
    /// A request is sent.
    pub(super) fn begin(&self, now: Instant) {
        let mut state = lock(&self.0);
        state.under_way += 1;
        if state.under_way == 1 {
            state.quiet_since = Some(now);
        }
    }

    /// A request is answered, or given up.
    pub(super) fn end(&self, now: Instant) {
        let mut state = lock(&self.0);
        state.under_way -= 1;
        state.quiet_since = Some(now);
    }

    /// Nobody listens to the answer to a request.
    pub(super) fn forget(&self) {
        lock(&self.0).under_way -= 1;
    }

    /// Whether the node leaves everything unanswered. Requests would pile up on a node that hangs,
    /// each to be undone when it is back.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        // It fails no call: a silent node is skipped only while the others are a majority.
        const PATIENCE: Duration = Duration::from_millis(300);
        let state = lock(&self.0);
        let quiet = state.quiet_since.map(|since| now - since);
        state.under_way > 0 && quiet.is_some_and(|quiet| quiet > PATIENCE)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::clock::Clock;

    #[test]
    fn a_node_is_silent_while_it_leaves_requests_unanswered() {
        let traffic = Traffic::default();
        let start = Clock::virtual_time().now();
        let at = |millis| start.after(Duration::from_millis(millis));
        traffic.begin(at(0));
        traffic.end(at(10));
        assert!(!traffic.is_silent(at(1000)), "nothing is asked");
        traffic.begin(at(1000));
        assert!(!traffic.is_silent(at(1001)), "it has just been asked");
        traffic.begin(at(1250));
        assert!(traffic.is_silent(at(1301)), "both are unanswered");
        traffic.end(at(1302));
        assert!(!traffic.is_silent(at(1303)), "it has just answered");
        assert!(traffic.is_silent(at(1603)), "the other is unanswered");
        traffic.forget();
        assert!(!traffic.is_silent(at(2000)), "nobody waits for it");
    }
}
