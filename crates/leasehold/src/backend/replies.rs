//! The answers to a batch of renewals, of which some can arrive later than the rest.
//!
//! A silent name or shard must not hold back the others, and a slow one must not lose its reply. So
//! a store returns once the fast ones have answered, and leaves the remaining requests alive.

use std::{fmt, future::poll_fn, sync::Arc, task::Poll};

use super::{BoxFuture, Failure, Renewed};

type Answer = Result<Renewed, Failure>;

/// The answers to some renewals, in their order.
pub(crate) type Answers = Vec<Answer>;

/// Some answers, each with its position in the batch.
pub(crate) type Part = Vec<(usize, Answer)>;

/// What a store has answered to a [renewal](super::Backend::renew) so far, and what it is still
/// waiting for. A store that has all its answers converts them with `into`.
#[derive(Default)]
pub struct Replies<'a> {
    /// One for each renewal, and a failure for a late one.
    pub answers: Answers,
    /// Positions in the batch, and their answers. Dropping one gives up its request.
    pub(crate) late: Vec<(Vec<usize>, BoxFuture<'a, Answers>)>,
}

impl<'a> Replies<'a> {
    /// Passes each answer through `change`, with its position in the batch. A late one passes twice:
    /// now as a failure, and again when it arrives.
    #[must_use]
    pub fn map(self, change: impl Fn(usize, Answer) -> Answer + Send + Sync + 'a) -> Self {
        let change = Arc::new(change);
        let answers = self.answers.into_iter().enumerate();
        let answers = answers.map(|(at, it)| change(at, it)).collect();
        let late = self.late.into_iter().map(|(positions, reply)| {
            let change = Arc::clone(&change);
            let own = positions.clone();
            let reply: BoxFuture<'a, Answers> = Box::pin(async move {
                let answers = own.into_iter().zip(reply.await);
                answers.map(|(at, it)| change(at, it)).collect()
            });
            (positions, reply)
        });
        let late = late.collect();
        Self { answers, late }
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrapper_sees_a_late_answer_at_its_position_in_the_batch() {
        let mut replies =
            Replies::from(vec![Ok(Renewed::Missing), Err(Failure::no_answer("late"))]);
        let late = Box::pin(async { vec![Ok(Renewed::Missing)] });
        replies.late.push((vec![1], late));
        let mut replies = replies.map(|at, answer| match at {
            1 => answer.map(|_| Renewed::NotOurs),
            _ => answer,
        });
        std::assert_matches!(replies.answers[..], [Ok(Renewed::Missing), Err(_)]);
        let late = replies.next_late().await.unwrap();
        assert!(matches!(late[..], [(1, Ok(Renewed::NotOurs))]), "{late:?}");
    }
}
