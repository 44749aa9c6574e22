//! Rounds of renewal, many leases at a time.

use std::{slice, sync::Arc};

use leasehold_core::{
    Renewal, Renewed,
    quorum::{Extension, Reply, Verdict},
};

use super::{
    nodes::Nodes,
    round::{Limit, Round, absent},
    seat::{NoVote, Seat},
};
use crate::backend::{Failure, hedge};

/// The answers of one node to all leases of a round.
type Answers = Vec<Result<Renewed, Failure>>;

/// Renews one lease.
pub(super) async fn one(nodes: &Arc<Nodes>, renewal: &Renewal) -> Result<Renewed, Failure> {
    let mut renewed = many(nodes, slice::from_ref(renewal)).await;
    renewed.pop().unwrap_or(Ok(Renewed::Missing))
}

/// Renews on every node that has a vote, and answers as soon as every lease has its verdict. What
/// slow nodes say later still tells where a lease is to be given again.
pub(super) async fn many(nodes: &Arc<Nodes>, renewals: &[Renewal]) -> Answers {
    let max = nodes.settings.max_ttl;
    if let Some(long) = renewals.iter().find(|it| it.ttl.get() > max) {
        let message = format!("a TTL of {:?} is above max_ttl, {max:?}", long.ttl.get());
        return vec![Err(Failure::invalid(message)); renewals.len()];
    }
    let seats = nodes.without_silent(nodes.seats());
    let claims: Arc<[Renewal]> = renewals.into();
    let extension = Extension::new(nodes.size, absent(&seats));
    let mut poll = Poll {
        nodes: Arc::clone(nodes),
        extensions: vec![extension; claims.len()],
        verdicts: vec![None; claims.len()],
        causes: seats
            .iter()
            .map(|seat| seat.as_ref().err().map(ToString::to_string))
            .collect(),
        answers: Round::voters(nodes, &seats, |_, session| {
            let claims = Arc::clone(&claims);
            async move { session.extend(&claims, false).await }
        }),
        seats,
        claims,
    };
    let ttls = || renewals.iter().map(|it| it.ttl.get());
    let mut limit = Limit::new(
        &nodes.settings.clock,
        ttls().fold(nodes.round_timeout, Ord::max),
    );
    while poll.verdicts.iter().any(Option::is_none) {
        // A lease that depends on a silent node must not hold back the others.
        if poll.verdicts.iter().any(Option::is_some) {
            limit.shorten_to(ttls().map(|ttl| ttl / 8).fold(hedge::DELAY, Ord::min));
        }
        match poll.answers.within(&mut limit).await {
            Some((at, answers)) => poll.take_in(at, answers),
            None => break,
        }
    }
    let answers = poll.verdict();
    tokio::spawn(poll.finish());
    answers
}

struct Poll {
    nodes: Arc<Nodes>,
    seats: Vec<Seat>,
    claims: Arc<[Renewal]>,
    extensions: Vec<Extension>,
    verdicts: Vec<Option<Verdict>>,
    /// Why a node did not renew.
    causes: Vec<Option<String>>,
    answers: Round<Answers>,
}

impl Poll {
    fn take_in(&mut self, at: usize, answers: Answers) {
        for (index, answer) in answers.into_iter().enumerate() {
            let reply = match answer {
                Ok(Renewed::Renewed(_)) => Reply::Kept,
                Ok(Renewed::NotOurs) => Reply::NotOurs,
                Ok(Renewed::Missing) => Reply::Missing,
                Err(failure) => {
                    self.causes[at] = Some(failure.message().to_owned());
                    Reply::Failed
                }
            };
            if let Some(verdict) = self.extensions[index].answered(at, reply) {
                self.verdicts[index] = Some(verdict);
            }
        }
    }

    fn verdict(&self) -> Answers {
        let verdicts = self.claims.iter().zip(&self.verdicts);
        let answer = |(claim, verdict): (&Renewal, &Option<Verdict>)| match verdict {
            Some(Verdict::Kept) => Ok(Renewed::Renewed(claim.ttl)),
            Some(Verdict::Lost(answer)) => Ok(*answer),
            Some(Verdict::Missed) | None => Err(self.failure()),
        };
        verdicts.map(answer).collect()
    }

    /// What was sent to a node that does not answer may still be carried out.
    fn failure(&self) -> Failure {
        let causes = self.causes.iter().cloned();
        self.nodes.failure("renewed", causes).maybe_sent()
    }

    /// Hears the others, and gives leases again to nodes that lost them, while a majority has them.
    async fn finish(mut self) {
        self.replant().await;
        while let Some((at, answers)) = self.answers.next().await {
            self.take_in(at, answers);
            self.replant().await;
        }
    }

    async fn replant(&mut self) {
        for (extension, claim) in self.extensions.iter_mut().zip(&*self.claims) {
            for at in extension.replant().iter() {
                let Ok(session) = &self.seats[at] else {
                    continue;
                };
                let planted = session.extend(slice::from_ref(claim), true).await;
                // A release in between may have been there first.
                if self.nodes.has_left(&claim.owner) {
                    let _ = session.leave(&claim.name, &claim.owner, true).await;
                }
                let (name, node) = (&claim.name, &self.nodes.members[at].address);
                match planted.first() {
                    Some(Ok(Renewed::Renewed(_))) => {
                        tracing::info!(%name, node, "restored the lease on a node that lost it");
                    }
                    // A node that hangs must not delay each further lease, perhaps past its release.
                    Some(Err(failure)) if failure.is_passing() => {
                        self.seats[at] = Err(NoVote::Away(failure.clone()));
                    }
                    other => tracing::debug!(%name, node, ?other, "not given again"),
                }
            }
        }
    }
}
