//! What the replies to a lost ballot mean, and the release of its votes.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    FencingToken, Holder, Request,
    quorum::{Defeat, pause::Rival},
};

use super::{nodes::Nodes, release::Release, round::Round, voter::Voter};
use crate::backend::{
    Failure, Sent,
    node::Notify,
    node::{QueueState, Vote},
};

/// Older votes are taken for a lock where silent nodes leave that open. It bounds no request.
const SETTLED: Duration = Duration::from_secs(2);

pub(super) type Answer = Result<Vote, Failure>;

/// A lost ballot, with each node's reply.
pub(super) struct Loss {
    pub(super) defeat: Defeat,
    pub(super) voters: Vec<Voter>,
    pub(super) votes: Vec<Option<Answer>>,
    /// One for each refusal.
    pub(super) queues: Vec<QueueState>,
    /// How long the replies were waited for; `None` if too few nodes could be asked at all.
    pub(super) took: Option<Duration>,
}

impl Loss {
    /// Takes back, behind the caller, what the nodes gave or may still give.
    pub(super) fn take_back(&self, nodes: &Arc<Nodes>, request: &Request) {
        // Others may have taken it for the holder, and wait for a notification.
        let notify = match self.defeat {
            Defeat::Slipped | Defeat::TooLate => Notify::All,
            _ => Notify::Nobody,
        };
        let is_left = |vote: &Option<Answer>| match vote {
            Some(Ok(vote)) => matches!(vote, Vote::Granted(_)),
            Some(Err(failure)) => failure.sent() == Sent::Maybe,
            None => self.took.is_some(),
        };
        let pairs = self.voters.iter().zip(&self.votes);
        let sessions = pairs.map(|(it, vote)| it.as_ref().ok().filter(|_| is_left(vote)).cloned());
        let round = Round::ask(nodes, sessions, |at, session| {
            Release::new(nodes, &request.name, &request.owner, notify).until(async {}, at, session)
        });
        round.send();
    }

    /// Whether one other has the lock, and the most likely one. Only a majority's word counts: two
    /// who split the votes could each take the other for the holder.
    pub(super) fn rival(&self, majority: usize) -> (Rival, Option<&Holder>) {
        let named = most_named(&self.votes);
        let silent = self
            .votes
            .iter()
            .filter(|vote| !matches!(vote, Some(Ok(_))))
            .count();
        let rival = match named {
            Some((_, count)) if count >= majority => Rival::Holds,
            Some((holder, count)) if count + silent >= majority => match holder.held_for {
                Some(span) if span > SETTLED => Rival::Holds,
                _ => Rival::Perhaps,
            },
            _ => Rival::None,
        };
        (rival, named.map(|(holder, _)| holder))
    }

    /// When a majority can be free, as far as the nodes know: all that voted know when theirs is.
    pub(super) fn change_in(&self, majority: usize) -> Duration {
        let free_in = |vote: &Option<Answer>| match vote {
            Some(Ok(Vote::Granted(_))) => Some(Duration::ZERO),
            Some(Ok(Vote::Busy(held))) => Some(held.change_in),
            _ => None,
        };
        let mut all: Vec<Duration> = self.votes.iter().filter_map(free_in).collect();
        all.sort_unstable();
        let decisive = majority.min(all.len()).saturating_sub(1);
        let change_in = all.get(decisive).copied().unwrap_or_default();
        change_in.max(Duration::from_millis(1))
    }

    /// What is left of the current turn, on each node that has one.
    pub(super) fn turns(&self) -> impl Iterator<Item = Duration> {
        self.queues
            .iter()
            .map(|it| it.turn_left)
            .filter(|it| !it.is_zero())
    }

    /// A number behind all waiters that these nodes know.
    pub(super) fn next_number(&self) -> u64 {
        let last = self.queues.iter().map(|it| it.last_number).max();
        last.unwrap_or(0).saturating_add(1)
    }

    /// What each node said, for people.
    pub(super) fn failure(&self, nodes: &Nodes) -> Failure {
        let causes = self.voters.iter().zip(&self.votes).map(|(voter, vote)| {
            Some(match (voter, vote) {
                (Err(exclusion), _) => exclusion.to_string(),
                (_, None) => match self.took {
                    Some(took) => format!("no response within {took:.0?}"),
                    None => return None,
                },
                (_, Some(Err(failure))) => failure.message().to_owned(),
                (_, Some(Ok(Vote::Granted(_)))) => "granted, then released".to_owned(),
                (_, Some(Ok(Vote::Busy(held)))) => match &held.holder {
                    Some(holder) => format!("held by {holder}"),
                    None => "held".to_owned(),
                },
            })
        });
        let what = match self.defeat {
            Defeat::TooLate => "responded in time",
            _ => "is available",
        };
        let failure = nodes.failure(what, causes);
        let refused = self
            .votes
            .iter()
            .flatten()
            .filter_map(|it| it.as_ref().err());
        match refused.filter_map(Failure::hint).next() {
            Some(hint) => failure.with_hint(hint),
            None => failure,
        }
    }
}

/// Who holds on the nodes, as far as they say.
fn holders(votes: &[Option<Answer>]) -> impl Iterator<Item = &Holder> {
    votes.iter().filter_map(|vote| match vote {
        Some(Ok(Vote::Busy(held))) => held.holder.as_ref(),
        _ => None,
    })
}

/// The holder that the most nodes name, and how many do.
pub(super) fn most_named(votes: &[Option<Answer>]) -> Option<(&Holder, usize)> {
    let count = |value: &str| holders(votes).filter(|other| other.value == value).count();
    holders(votes)
        .map(|holder| (holder, count(&holder.value)))
        .max_by_key(|it| it.1)
}

/// The fencing token under which a majority has this owner. One that was late has another.
pub(super) fn own_token(
    votes: &[Option<Answer>],
    owner: &str,
    majority: usize,
) -> Option<FencingToken> {
    let tokens = || {
        let own = holders(votes).filter(|holder| holder.value == owner);
        own.filter_map(|holder| holder.token)
    };
    tokens().find(|token| tokens().filter(|other| other == token).count() >= majority)
}
