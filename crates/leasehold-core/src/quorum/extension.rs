//! One round of renewal over all nodes.

use alloc::vec::Vec;

use super::{Nodes, Size};
use crate::Renewed;

/// What a node answered to a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::exhaustive_enums)] // a round that ignored one would be wrong
pub enum Reply {
    /// The owner holds there, and its time was set anew.
    Kept,
    /// Another holds there.
    NotOurs,
    /// Nobody holds there.
    Missing,
    /// No answer, or a refusal.
    Failed,
}

/// What a round of renewal comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums)] // a driver that ignores one would be wrong
pub enum Verdict {
    /// A majority kept it: the deadline counts from when this round was sent.
    Kept,
    /// So many nodes say otherwise that no majority can be left.
    Lost(Renewed),
    /// Neither. Nothing has changed: the old deadline runs on, and another round may succeed.
    Missed,
}

/// One round. Answers that come after its verdict only tell where to restore.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Extension {
    size: Size,
    replies: Vec<Option<Reply>>,
    verdict: Option<Verdict>,
    planted: Nodes,
}

impl Extension {
    /// A round among `size` nodes, of which those `absent` are not asked: whoever has no vote does
    /// not count here either.
    #[must_use]
    pub fn new(size: Size, absent: Nodes) -> Self {
        let reply = |node| absent.contains(node).then_some(Reply::Failed);
        Self {
            size,
            replies: (0..size.nodes()).map(reply).collect(),
            verdict: None,
            planted: Nodes::NONE,
        }
    }

    /// The answer of `node`; the verdict, when this answer decided.
    pub fn answered(&mut self, node: usize, reply: Reply) -> Option<Verdict> {
        match self.replies.get_mut(node) {
            Some(slot @ None) => *slot = Some(reply),
            _ => return None,
        }
        if self.verdict.is_some() {
            return None;
        }
        let count = |what| self.count(what);
        let taken = count(Reply::NotOurs);
        let gone = taken + count(Reply::Missing);
        self.verdict = if count(Reply::Kept) >= self.size.majority() {
            Some(Verdict::Kept)
        } else if gone > self.size.spare() {
            Some(Verdict::Lost(if taken > 0 {
                Renewed::NotOurs
            } else {
                Renewed::Missing
            }))
        } else if self.replies.iter().all(Option::is_some) {
            Some(Verdict::Missed)
        } else {
            None
        };
        self.verdict
    }

    /// The nodes that lost the lease and are to have it again: once for each, and only after a
    /// majority kept it. They count from the next round on.
    pub fn restore(&mut self) -> Nodes {
        if self.verdict != Some(Verdict::Kept) {
            return Nodes::NONE;
        }
        let lost = |&node: &usize| self.replies[node] == Some(Reply::Missing);
        let lost: Nodes = (0..self.size.nodes()).filter(lost).collect();
        let fresh = lost.without(self.planted);
        fresh.iter().for_each(|node| self.planted.insert(node));
        fresh
    }

    /// The same round with its nodes in another order: see [`Ballot`](super::Ballot).
    #[doc(hidden)]
    #[must_use]
    pub fn reordered(&self, order: &[usize]) -> Self {
        let planted = |&node: &usize| self.planted.contains(order[node]);
        Self {
            replies: order.iter().map(|&node| self.replies[node]).collect(),
            planted: (0..order.len()).filter(planted).collect(),
            ..self.clone()
        }
    }

    fn count(&self, what: Reply) -> usize {
        let seen = self.replies.iter().filter(|&&reply| reply == Some(what));
        seen.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(nodes: usize) -> Extension {
        Extension::new(Size::new(nodes).expect("in range"), Nodes::NONE)
    }

    #[test]
    fn a_majority_keeps_it_and_the_others_get_it_again() {
        let mut round = round(5);
        round.answered(0, Reply::Missing);
        round.answered(1, Reply::Kept);
        round.answered(2, Reply::Kept);
        assert!(round.restore().is_empty(), "no majority yet");
        assert_eq!(round.answered(3, Reply::Kept), Some(Verdict::Kept));
        assert!(round.restore().iter().eq([0]));
        assert!(round.restore().is_empty(), "once");
        assert_eq!(round.answered(4, Reply::Missing), None);
        assert!(round.restore().iter().eq([4]), "late ones too");
    }

    #[test]
    fn who_has_no_vote_neither_keeps_a_lease_nor_ends_it() {
        let size = Size::new(3).expect("in range");
        let absent: Nodes = [0, 2].into_iter().collect();
        for reply in [Reply::Kept, Reply::Missing] {
            let mut round = Extension::new(size, absent);
            assert_eq!(round.answered(0, reply), None);
            assert_eq!(round.answered(1, reply), Some(Verdict::Missed));
        }
    }

    #[test]
    fn a_round_that_misses_the_majority_changes_nothing() {
        let mut round = round(3);
        assert_eq!(round.answered(0, Reply::Failed), None);
        assert_eq!(round.answered(1, Reply::Failed), None);
        assert_eq!(round.answered(1, Reply::Kept), None, "one answer each");
        assert_eq!(round.answered(2, Reply::Kept), Some(Verdict::Missed));
    }

    #[test]
    fn a_loss_takes_more_than_a_minority() {
        let mut taken = round(5);
        taken.answered(0, Reply::Missing);
        taken.answered(1, Reply::NotOurs);
        assert_eq!(
            taken.answered(2, Reply::Missing),
            Some(Verdict::Lost(Renewed::NotOurs))
        );
        let mut doubtful = round(5);
        doubtful.answered(0, Reply::Missing);
        doubtful.answered(1, Reply::Missing);
        doubtful.answered(2, Reply::Failed);
        doubtful.answered(3, Reply::Failed);
        assert_eq!(doubtful.answered(4, Reply::Kept), Some(Verdict::Missed));
    }
}
