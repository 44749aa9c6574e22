//! One question to several nodes at once.

use std::{
    collections::VecDeque,
    fmt,
    future::poll_fn,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use leasehold_core::{Instant, quorum::Nodes as Set};

use super::{member::lock, nodes::Nodes, seat::Seat};
use crate::{
    backend::{
        hedge,
        node::{Reply, Session},
    },
    clock::Clock,
};

/// The answers of the nodes, each as it comes. The question is asked in the caller's own task, and
/// has gone out to all nodes once the first answer is waited for.
pub(super) struct Round<T: Send + 'static> {
    nodes: Arc<Nodes>,
    open: Vec<(usize, Reply<'static, T>)>,
    answers: VecDeque<(usize, T)>,
    /// What comes when the caller has gone on is not attended to.
    is_brief: bool,
}

impl<T: Send + 'static> Round<T> {
    /// Asks those that have a seat.
    pub(super) fn voters<F>(
        nodes: &Arc<Nodes>,
        seats: &[Seat],
        question: impl Fn(usize, Arc<dyn Session>) -> F,
    ) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let sessions = seats.iter().map(|seat| seat.as_ref().ok().map(Arc::clone));
        Self::ask(nodes, sessions, question)
    }

    /// Asks wherever there is a connection.
    pub(super) fn ask<F>(
        nodes: &Arc<Nodes>,
        sessions: impl IntoIterator<Item = Option<Arc<dyn Session>>>,
        question: impl Fn(usize, Arc<dyn Session>) -> F,
    ) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let now = nodes.settings.clock.now();
        let mut open: Vec<(usize, Reply<'static, T>)> = Vec::new();
        for (at, session) in sessions.into_iter().enumerate() {
            let Some(session) = session else { continue };
            nodes.members[at].traffic.begin(now);
            let (nodes, answer) = (Arc::clone(nodes), question(at, session));
            open.push((
                at,
                Box::pin(async move {
                    let answer = answer.await;
                    nodes.members[at].traffic.end(nodes.settings.clock.now());
                    answer
                }),
            ));
        }
        Self {
            nodes: Arc::clone(nodes),
            answers: VecDeque::with_capacity(open.len()),
            open,
            is_brief: false,
        }
    }

    /// The same question, of which no part is carried out once the caller has gone on: a node that
    /// does not know the script is not sent it then.
    pub(super) const fn brief(mut self) -> Self {
        self.is_brief = true;
        self
    }

    /// The next answer; `None` when all have answered.
    pub(super) async fn next(&mut self) -> Option<(usize, T)> {
        poll_fn(|context| {
            // All of them each time: whoever gives up early must have asked everybody.
            let answers = &mut self.answers;
            self.open.retain_mut(|(at, answer)| {
                let Poll::Ready(answer) = answer.as_mut().poll(context) else {
                    return true;
                };
                answers.push_back((*at, answer));
                false
            });
            match answers.pop_front() {
                None if !self.open.is_empty() => Poll::Pending,
                next => Poll::Ready(next),
            }
        })
        .await
    }

    /// How many have not answered.
    pub(super) fn left(&self) -> usize {
        self.open.len() + self.answers.len()
    }

    /// The next answer, unless `limit` is over.
    pub(super) async fn within(&mut self, limit: &mut Limit<'_>) -> Option<(usize, T)> {
        if limit.is_over {
            return None;
        }
        tokio::select! { biased;
            next = self.next() => next,
            () = &mut limit.pass => {
                limit.is_over = true;
                None
            }
        }
    }
}

impl<T: Send + 'static> Drop for Round<T> {
    fn drop(&mut self) {
        let rest = std::mem::take(&mut self.open).into_iter();
        if self.is_brief {
            return rest.for_each(|(at, _)| self.nodes.members[at].traffic.forget());
        }
        let rest = rest.map(|(_, answer)| -> Reply<'static, ()> { Box::pin(answer_only(answer)) });
        self.nodes.rest.put(rest);
    }
}

async fn answer_only<T>(answer: Reply<'static, T>) {
    answer.await;
}

/// Answers that nobody waits for any more. They are looked at when the nodes are asked next, which
/// costs less than a task for each, and is soon enough: they tell which nodes hang.
#[derive(Default)]
pub(super) struct Rest(Mutex<Answers>);

#[derive(Default)]
struct Answers {
    open: Vec<Reply<'static, ()>>,
    is_closed: bool,
}

impl Rest {
    fn put(&self, answers: impl Iterator<Item = Reply<'static, ()>>) {
        let mut rest = lock(&self.0);
        // They hold the nodes, which hold them.
        if !rest.is_closed {
            rest.open.extend(answers);
        }
    }

    /// Takes in those that have come.
    pub(super) fn look(&self) {
        let mut context = Context::from_waker(Waker::noop());
        let mut open = std::mem::take(&mut lock(&self.0).open);
        open.retain_mut(|answer| answer.as_mut().poll(&mut context).is_pending());
        self.put(open.into_iter());
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).open.is_empty()
    }

    /// Forgets them, and all that come later.
    pub(super) fn close(&self) {
        let open = {
            let mut rest = lock(&self.0);
            rest.is_closed = true;
            std::mem::take(&mut rest.open)
        };
        drop(open);
    }
}

impl fmt::Debug for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rest")
            .field(&lock(&self.0).open.len())
            .finish()
    }
}

/// For how long answers are waited for.
///
/// A process that was stopped or starved for a while takes up the answers that came meanwhile, for
/// the time passes in steps, and whatever it missed counts as one; a single timer would be up
/// before they are read.
pub(super) struct Limit<'a> {
    pass: Reply<'a, ()>,
    is_over: bool,
    clock: &'a Clock,
    began: Instant,
    span: Duration,
}

impl<'a> Limit<'a> {
    pub(super) fn new(clock: &'a Clock, span: Duration) -> Self {
        const STEPS: u32 = 20;
        let pass = async move {
            for _ in 0..STEPS {
                clock.sleep_until(clock.now().after(span / STEPS)).await;
            }
        };
        Self {
            pass: Box::pin(pass),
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

/// The nodes that have no seat.
pub(super) fn absent(seats: &[Seat]) -> Set {
    (0..seats.len()).filter(|&at| seats[at].is_err()).collect()
}
