//! Keeps the copies of a slow request from queueing up behind it.
//!
//! An entry's task serves one request at a time. If it served each copy too, they would arrive
//! faster than a slow store answers them.

use std::time::Duration;

use leasehold_core::{Released, Ttl};

use super::{QueueStore, task::Message};
use crate::backend::Failure;

/// The last request, for as long as the mailbox has messages that came before its reply.
#[derive(Default)]
pub(super) struct Served {
    request: Option<Request>,
    backlog: usize,
}

enum Request {
    Renewal(Ttl),
    Release(Option<Duration>, Result<Released, Failure>),
}

impl Served {
    /// A renewal whose caller has its answer.
    pub(super) fn renewal(ttl: Ttl, backlog: usize) -> Self {
        let request = Some(Request::Renewal(ttl));
        Self { request, backlog }
    }

    pub(super) fn release(
        min_hold: Option<Duration>,
        result: &Result<Released, Failure>,
        backlog: usize,
    ) -> Self {
        let request = (backlog > 0).then(|| Request::Release(min_hold, result.clone()));
        Self { request, backlog }
    }

    /// Answers `message` if it is a copy, and returns it otherwise.
    pub(super) fn answer_copy<S: QueueStore>(&mut self, message: Message<S>) -> Option<Message<S>> {
        let request = self.request.as_ref().filter(|_| self.backlog > 0);
        self.backlog = self.backlog.saturating_sub(1);
        match (message, request) {
            // A permit's copies each carry what was left of its hold when they were sent.
            (Message::Release(min_hold, reply), Some(Request::Release(served, result)))
                if min_hold.is_some() == served.is_some() =>
            {
                let _ = reply.send(result.clone());
            }
            // It cannot share the answer, which would count from the copy's later start.
            (Message::Update(update, reply), Some(Request::Renewal(served)))
                if update.is_repeat && update.renewal.ttl == *served =>
            {
                let _ = reply.send(Err(Failure::unavailable("an earlier copy was answered")));
            }
            (message, _) => {
                if let Message::Acquire(..) | Message::Lend(_) = message {
                    self.request = None;
                }
                return Some(message);
            }
        }
        None
    }
}
