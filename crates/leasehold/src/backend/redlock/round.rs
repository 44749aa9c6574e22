//! One request to several nodes in parallel, and its timeout.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use leasehold_core::Instant;

use super::{nodes::Nodes, voter::Voter};
use crate::{
    backend::{BoxFuture, hedge, node::Session},
    clock::Clock,
    task::spawn_on,
};

/// The nodes' replies, in the order of their arrival. The caller's own task sends the requests, all
/// of them when it first waits for a reply.
///
/// Requests that are in flight when it is dropped finish in the background.
pub(super) struct Round<T: Send + 'static> {
    nodes: Arc<Nodes>,
    in_flight: Vec<(usize, BoxFuture<'static, T>)>,
    replies: VecDeque<(usize, T)>,
    cancels_on_drop: bool,
}

impl<T: Send + 'static> Round<T> {
    /// Asks the nodes that are not excluded.
    pub(super) fn voters<F>(
        nodes: &Arc<Nodes>,
        voters: &[Voter],
        request: impl Fn(usize, Arc<dyn Session>) -> F,
    ) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let sessions = voters.iter().map(|it| it.as_ref().ok().map(Arc::clone));
        Self::ask(nodes, sessions, request)
    }

    /// Asks each node that has one of the `sessions`.
    pub(super) fn ask<F>(
        nodes: &Arc<Nodes>,
        sessions: impl IntoIterator<Item = Option<Arc<dyn Session>>>,
        request: impl Fn(usize, Arc<dyn Session>) -> F,
    ) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let now = nodes.settings.clock.now();
        let mut in_flight: Vec<(usize, BoxFuture<'static, T>)> = Vec::new();
        for (at, session) in sessions.into_iter().enumerate() {
            let Some(session) = session else { continue };
            nodes.members[at].state().request_sent(now);
            in_flight.push((at, Box::pin(request(at, session))));
        }
        Self {
            nodes: Arc::clone(nodes),
            replies: VecDeque::with_capacity(in_flight.len()),
            in_flight,
            cancels_on_drop: false,
        }
    }

    /// For votes. One that went on in the background would be sent again after `NOSCRIPT`, behind
    /// its own release.
    pub(super) const fn cancel_on_drop(mut self) -> Self {
        self.cancels_on_drop = true;
        self
    }

    /// Sends the requests now, ahead of the caller's next ones, and ignores the replies.
    pub(super) fn send(mut self) {
        self.poll_all(&mut Context::from_waker(Waker::noop()));
    }

    /// The next reply; `None` after the last.
    pub(super) async fn next(&mut self) -> Option<(usize, T)> {
        poll_fn(|context| {
            self.poll_all(context);
            match self.replies.pop_front() {
                None if !self.in_flight.is_empty() => Poll::Pending,
                next => Poll::Ready(next),
            }
        })
        .await
    }

    /// The next reply, unless the `timeout` expires first.
    pub(super) async fn within(&mut self, timeout: &mut Timeout<'_>) -> Option<(usize, T)> {
        if timeout.is_over {
            return None;
        }
        tokio::select! { biased;
            next = self.next() => next,
            () = &mut timeout.timer => {
                timeout.is_over = true;
                None
            }
        }
    }

    /// How many replies have not been read.
    pub(super) fn left(&self) -> usize {
        self.in_flight.len() + self.replies.len()
    }

    /// Polls every request, so that a caller who stops at the first reply has still sent them all.
    fn poll_all(&mut self, context: &mut Context<'_>) {
        // A late reply can outlive the caller's runtime, and so must its timers.
        let _runtime = self.nodes.runtime.enter();
        self.in_flight.retain_mut(|(at, request)| {
            let Poll::Ready(reply) = request.as_mut().poll(context) else {
                return true;
            };
            let now = self.nodes.settings.clock.now();
            self.nodes.members[*at].state().request_ended(now);
            self.replies.push_back((*at, reply));
            false
        });
    }
}

impl<T: Send + 'static> Drop for Round<T> {
    fn drop(&mut self) {
        for (at, request) in self.in_flight.drain(..) {
            let member = &self.nodes.members[at];
            if self.cancels_on_drop {
                member.state().request_cancelled();
                continue;
            }
            member
                .state()
                .reply_is_late(self.nodes.settings.clock.now());
            let nodes = Arc::clone(&self.nodes);
            // It outlives the store if necessary, because it may be an unsent release.
            spawn_on(&self.nodes.runtime, async move {
                request.await;
                let now = nodes.settings.clock.now();
                nodes.members[at].state().late_reply_ended(now);
            });
        }
    }
}

/// How long a round waits for replies.
///
/// It counts in steps, and a pause of the process takes only one of them. A single timer would
/// expire before the replies that arrived during the pause are read.
pub(super) struct Timeout<'a> {
    timer: BoxFuture<'a, ()>,
    is_over: bool,
    clock: &'a Clock,
    began: Instant,
    span: Duration,
}

impl<'a> Timeout<'a> {
    pub(super) fn new(clock: &'a Clock, span: Duration) -> Self {
        const STEPS: u32 = 20;
        let timer = async move {
            for _ in 0..STEPS {
                clock.sleep_until(clock.now().after(span / STEPS)).await;
            }
        };
        Self {
            timer: Box::pin(timer),
            is_over: false,
            clock,
            began: clock.now(),
            span,
        }
    }

    /// Enough nodes have responded. The others get a second, or as long again as that took.
    pub(super) fn shorten(&mut self) {
        self.shorten_to(hedge::DELAY);
    }

    /// The same with another grace period.
    pub(super) fn shorten_to(&mut self, grace: Duration) {
        let elapsed = self.clock.now() - self.began;
        if grace.max(elapsed) < self.span.saturating_sub(elapsed) {
            *self = Self::new(self.clock, grace.max(elapsed));
            // Later responses must not shorten the grace period again.
            self.span = Duration::ZERO;
        }
    }
}
