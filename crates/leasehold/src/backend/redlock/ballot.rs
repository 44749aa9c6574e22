//! One attempt to win a majority: runs the core's ballot against the nodes.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    FencingToken, Instant, Renewal, Request,
    quorum::{self, Ballot, Defeat, Move},
    validity::{self, Drift},
};

use super::{
    loss::{Answer, Loss, most_named, own_token},
    nodes::Nodes,
    restore::Origin,
    round::{Round, Timeout},
    voter::{Voter, absent},
};
use crate::backend::{
    Failure,
    node::{QueueState, Queueing, Vote},
};

type Reply = Result<(Vote, QueueState), Failure>;

/// Asks every node that has a vote, and raises those that are behind. Dropped, it leaves what it
/// was given, and its owner must be released.
pub(super) async fn run(
    nodes: &Arc<Nodes>,
    request: &Request,
    queueing: Queueing,
) -> Result<FencingToken, Loss> {
    let clock = &nodes.settings.clock;
    let span = time_limit(nodes, request);
    let voters = nodes.await_voters(span).await;
    let began = clock.now();
    let deadline = validity::deadline(began, request.ttl, Drift::DEFAULT);
    let latest = deadline.before(validity::minimum(request.ttl));
    let ballot = Ballot::new(nodes.size, absent(&voters), latest);
    let mut poll = Poll {
        nodes,
        request: Arc::new(request.clone()),
        votes: voters.iter().map(|_| None).collect(),
        voters,
        queueing,
        queues: Vec::new(),
        ballot,
        began,
    };
    let is_open = poll.ballot.is_open();
    let mut limit = Timeout::new(clock, span.min(latest - began));
    let decided = poll.decide(&mut limit).await;
    if let Ok(token) = decided {
        let has_granted = |at: &usize| matches!(poll.votes[*at], Some(Ok(Vote::Granted(_))));
        let granted = (0..poll.votes.len()).filter(has_granted).collect();
        let origin = Origin {
            skipped: absent(&poll.voters),
            ticket: queueing.place.map(|it| it.ticket),
            granted_in_turn: queueing.has_turn.then(|| clock.now()),
        };
        nodes
            .leases
            .add(&claim(request, token), began, granted, origin);
    }
    decided.map_err(|defeat| Loss {
        defeat,
        voters: poll.voters,
        votes: poll.votes,
        queues: poll.queues,
        took: is_open.then(|| clock.now() - began),
    })
}

struct Poll<'a> {
    nodes: &'a Arc<Nodes>,
    request: Arc<Request>,
    voters: Vec<Voter>,
    votes: Vec<Option<Answer>>,
    queueing: Queueing,
    queues: Vec<QueueState>,
    ballot: Ballot,
    began: Instant,
}

impl Poll<'_> {
    /// Feeds the ballot until it is decided.
    async fn decide(&mut self, limit: &mut Timeout<'_>) -> Result<FencingToken, Defeat> {
        if !self.ballot.is_open() {
            return Err(Defeat::Unreachable);
        }
        let clock = &self.nodes.settings.clock;
        let mut votes = Round::voters(self.nodes, &self.voters, |_, session| {
            let (request, queueing) = (Arc::clone(&self.request), self.queueing);
            async move { session.vote(&request, queueing).await }
        })
        .cancel_on_drop();
        loop {
            let next = match votes.within(limit).await {
                Some((at, answer)) => {
                    let vote = match self.record(at, answer) {
                        Ok(Vote::Granted(token)) => quorum::Vote::Granted(*token),
                        Ok(Vote::Busy(_)) => quorum::Vote::Busy,
                        Err(_) => quorum::Vote::Failed,
                    };
                    self.ballot.voted(clock.now(), at, vote)
                }
                None => self.ballot.expire(),
            };
            match next {
                Move::Wait => {
                    // A split vote blocks its rivals while it waits for a silent node.
                    if self.votes.iter().flatten().flatten().count() >= self.nodes.size.majority() {
                        limit.shorten();
                    }
                }
                Move::Hold(token) => return Ok(token),
                Move::GiveUp(defeat) => {
                    if defeat == Defeat::Outvoted {
                        self.find_rival(&mut votes).await;
                    }
                    return Err(defeat);
                }
                Move::Raise(token, behind) => return self.raise(token, behind, limit).await,
            }
        }
    }

    fn record(&mut self, at: usize, reply: Reply) -> &Answer {
        if let Ok((Vote::Busy(_), queue)) = reply {
            self.queues.push(queue);
        }
        self.votes[at].insert(reply.map(|it| it.0))
    }

    /// Hears a little longer who has the lock, if that is not clear yet.
    async fn find_rival(&mut self, votes: &mut Round<Reply>) {
        const LEAST: Duration = Duration::from_millis(1);
        let clock = &self.nodes.settings.clock;
        let mut limit = Timeout::new(clock, (clock.now() - self.began).max(LEAST));
        let request = Arc::clone(&self.request);
        let (owner, majority) = (request.owner.as_str(), self.nodes.size.majority());
        loop {
            let (rival, named) = most_named(&self.votes)
                .map_or(("", 0), |(holder, count)| (holder.value.as_str(), count));
            if rival == owner {
                // It holds already, and is to know under which fencing token.
                if own_token(&self.votes, owner, majority).is_some() {
                    return;
                }
                limit = Timeout::new(clock, time_limit(self.nodes, &self.request));
            } else if named >= majority || named + votes.left() < majority {
                return;
            }
            match votes.within(&mut limit).await {
                Some((at, answer)) => _ = self.record(at, answer),
                None => return,
            }
        }
    }

    async fn raise(
        &mut self,
        token: FencingToken,
        behind: quorum::Nodes,
        limit: &mut Timeout<'_>,
    ) -> Result<FencingToken, Defeat> {
        let claim = Arc::new(claim(&self.request, token));
        let session = |(at, voter): (usize, &Voter)| {
            let session = voter.as_ref().ok().filter(|_| behind.contains(at));
            session.map(Arc::clone)
        };
        let sessions = self.voters.iter().enumerate().map(session);
        let mut raises = Round::ask(self.nodes, sessions, |_, session| {
            let claim = Arc::clone(&claim);
            async move { session.raise(&claim).await }
        });
        loop {
            let next = match raises.within(limit).await {
                // No answer is a no.
                Some((at, answer)) => {
                    let now = self.nodes.settings.clock.now();
                    self.ballot.raised(now, at, matches!(answer, Ok(true)))
                }
                None => self.ballot.expire(),
            };
            match next {
                Move::Wait | Move::Raise(..) => {}
                Move::Hold(token) => return Ok(token),
                Move::GiveUp(defeat) => return Err(defeat),
            }
        }
    }
}

/// The lease that `request` has won under `token`.
pub(super) fn claim(request: &Request, token: FencingToken) -> Renewal {
    let (name, owner) = (request.name.clone(), request.owner.clone());
    Renewal::new(name, owner, request.mode, token, request.ttl)
}

/// How long nodes have to answer: a fifth of the lease, so that enough of it is left.
pub(super) fn time_limit(nodes: &Nodes, request: &Request) -> Duration {
    const SHORTEST: Duration = Duration::from_millis(50);
    (request.ttl.get() / 5)
        .min(nodes.round_timeout)
        .max(SHORTEST)
}
