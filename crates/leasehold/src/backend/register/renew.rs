//! Renews a batch of leases. Each name has its own requests, and none waits for a silent one.

use std::{sync::Arc, time::Duration};

use leasehold_core::register::{Answer, Command};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{
    interface::Register,
    queue::Caller,
    store::{Shared, closed},
};
use crate::backend::{Failure, Renewal, Renewed, Replies, hedge};

impl<R: Register> Shared<R> {
    /// Waits for all names until one is renewed, and from then on only while replies keep arriving.
    /// The rest is late.
    pub(super) async fn renew_all(self: &Arc<Self>, renewals: &[Renewal]) -> Replies<'_> {
        let call = |it: &Renewal| {
            let (reply, answer) = oneshot::channel();
            let command = Command::Renew(it.clone());
            ((it.name.clone(), command, Caller::Single(reply)), answer)
        };
        let (calls, replies): (Vec<_>, Vec<_>) = renewals.iter().map(call).unzip();
        self.line_up(calls);
        let mut slots = Vec::from_iter(replies.into_iter().map(|it| (it, None)));
        let shortest_ttl = renewals.iter().map(|it| it.ttl.get()).min();
        let mut left = slots.len();
        while left > 0 {
            let was_renewed = slots.iter().any(|it| matches!(it.1, Some(Ok(_))));
            let all = async {
                for (reply, answer) in slots.iter_mut().filter(|it| it.1.is_none()) {
                    *answer = Some(reply.await.unwrap_or_else(|_| Err(closed())));
                }
            };
            let silence = self.silence_limit(shortest_ttl.unwrap_or_default());
            self.clock.within(silence, all).await;
            for (reply, answer) in slots.iter_mut().filter(|it| it.1.is_none()) {
                *answer = match reply.try_recv() {
                    Err(TryRecvError::Empty) => None,
                    arrived => Some(arrived.unwrap_or_else(|_| Err(closed()))),
                };
            }
            let before = left;
            left = slots.iter().filter(|it| it.1.is_none()).count();
            if was_renewed && left == before {
                break;
            }
        }
        let mut replies = Replies::default();
        for (at, (reply, answer)) in slots.into_iter().enumerate() {
            // Without a permit the request is given up, and the driver retries it.
            if answer.is_none()
                && let Ok(permit) = self.late_replies.try_acquire()
            {
                let late = async move {
                    let _permit = permit;
                    vec![renewed(reply.await.unwrap_or_else(|_| Err(closed())))]
                };
                replies.late.push((vec![at], Box::pin(late)));
            }
            let late = || Err(Failure::no_answer("only other names were renewed in time"));
            replies.answers.push(answer.map_or_else(late, renewed));
        }
        replies
    }

    /// The silence after which a name is late. It may need a write, a read and a write.
    fn silence_limit(&self, ttl: Duration) -> Duration {
        let round_trips = 3 * self.latency.latest();
        round_trips.max(hedge::DELAY / 2).min(ttl / 8)
    }
}

pub(super) fn renewed(answer: Result<Answer, Failure>) -> Result<Renewed, Failure> {
    match answer? {
        Answer::Renewed(it) => Ok(it),
        _ => Err(closed()),
    }
}
