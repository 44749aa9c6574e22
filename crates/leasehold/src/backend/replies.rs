//! The answers to a batch of renewals, of which some can arrive later than the rest.
//!
//! A silent name or shard must not hold back the others, and a slow one must not lose its reply. So
//! a store returns once the fast ones have answered, and leaves the remaining requests alive.

use std::{fmt, future::poll_fn, task::Poll};

use super::{Failure, Renewed, Reply};

/// The answers to some renewals, in their order.
pub(crate) type Answers = Vec<Result<Renewed, Failure>>;

/// Some answers, each with its position in the batch.
pub(crate) type Part = Vec<(usize, Result<Renewed, Failure>)>;

/// What a store has answered so far, and what it is still waiting for.
#[derive(Default)]
pub struct Replies<'a> {
    /// One for each renewal, and a failure for a late one.
    pub(crate) answers: Answers,
    /// Positions in the batch, and their answers. Dropping one gives up its request.
    pub(crate) late: Vec<(Vec<usize>, Reply<'a, Answers>)>,
}

impl Replies<'_> {
    /// The next late answers; `None` if there are no more. Cancel safe.
    pub(crate) async fn next_late(&mut self) -> Option<Part> {
        let late = &mut self.late;
        poll_fn(|context| {
            for at in 0..late.len() {
                if let Poll::Ready(answers) = late[at].1.as_mut().poll(context) {
                    let positions = late.swap_remove(at).0.into_iter();
                    return Poll::Ready(Some(positions.zip(answers).collect()));
                }
            }
            match late.is_empty() {
                true => Poll::Ready(None),
                false => Poll::Pending,
            }
        })
        .await
    }
}

impl From<Answers> for Replies<'_> {
    fn from(answers: Answers) -> Self {
        let late = Vec::new();
        Self { answers, late }
    }
}

impl fmt::Debug for Replies<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.answers).finish()
    }
}
