//! Rounds of renewal, many leases at a time.

use std::{collections::BTreeMap, slice, sync::Arc};

use leasehold_core::{
    Instant, Renewal, Renewed,
    quorum::{Extension, Nodes as Set, Reply, Verdict},
};
use tokio::{sync::oneshot, task::JoinHandle};

use super::{
    nodes::Nodes,
    restore::Origin,
    round::{Round, Timeout},
    voter::{Voter, absent},
};
use crate::{
    backend::{
        Failure, Replies, Sent, hedge,
        node::{Notify, Session},
        replies::Answers,
    },
    error::ErrorKind,
    task::{JoinSet, spawn},
};

/// Notes `renewals`, which may be of adopted leases, unless one is too long.
fn admit(nodes: &Nodes, renewals: &[Renewal]) -> Result<(), Failure> {
    let max = nodes.settings.max_ttl;
    let now = nodes.settings.clock.now();
    if let Some(long) = renewals.iter().find(|it| it.ttl.get() > max) {
        let message = format!("a TTL of {:?} is above max_ttl, {max:?}", long.ttl.get());
        return Err(Failure::invalid(message));
    }
    for renewal in renewals {
        nodes.leases.add(renewal, now, Set::NONE, Origin::default());
    }
    Ok(())
}

/// Renews one lease, and briefly waits until it is restored on the other nodes, because the process
/// may exit after a hand-over.
pub(super) async fn one(nodes: &Arc<Nodes>, renewal: &Renewal) -> Result<Renewed, Failure> {
    let clock = &nodes.settings.clock;
    let began = clock.now();
    admit(nodes, slice::from_ref(renewal))?;
    let (mut renewed, restored) = round(nodes, slice::from_ref(renewal)).await;
    let limit = hedge::DELAY / 4 + (clock.now() - began) * 2;
    clock.within(limit, restored).await;
    renewed.answers.pop().unwrap_or(Ok(Renewed::Missing))
}

pub(super) async fn many(nodes: &Arc<Nodes>, renewals: &[Renewal]) -> Replies<'static> {
    match admit(nodes, renewals) {
        Ok(()) => round(nodes, renewals).await.0,
        Err(failure) => vec![Err(failure); renewals.len()].into(),
    }
}

/// Renews on every node that has a vote, and answers as soon as every lease has its verdict. A task
/// hears the slow nodes, passes on the late verdicts and restores the leases.
pub(super) async fn round(
    nodes: &Arc<Nodes>,
    renewals: &[Renewal],
) -> (Replies<'static>, JoinHandle<()>) {
    let voters = voters_for(nodes, renewals);
    let claims: Arc<[Renewal]> = renewals.into();
    let extension = Extension::new(nodes.size, absent(&voters));
    let mut poll = Poll {
        nodes: Arc::clone(nodes),
        sent: nodes.settings.clock.now(),
        extensions: vec![extension; claims.len()],
        verdicts: vec![None; claims.len()],
        late: BTreeMap::new(),
        denied: Set::NONE,
        causes: voters
            .iter()
            .map(|voter| voter.as_ref().err().map(ToString::to_string))
            .collect(),
        answers: Round::voters(nodes, &voters, |_, session| {
            let claims = Arc::clone(&claims);
            async move { session.extend(&claims, false).await }
        }),
        voters,
        claims,
    };
    let ttls = || renewals.iter().map(|it| it.ttl.get());
    let mut limit = Timeout::new(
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
    (poll.replies(), spawn(poll.finish()))
}

/// Skips the silent nodes, unless a lease needs them for its majority: they may only be slow.
fn voters_for(nodes: &Nodes, renewals: &[Renewal]) -> Vec<Voter> {
    let all = nodes.voters();
    let responsive = nodes.responsive(all.clone());
    let skipped = absent(&responsive);
    let needs_them = |it: &Renewal| {
        nodes.leases.nodes_of(&it.owner).without(skipped).len() < nodes.size.majority()
    };
    if skipped != absent(&all) && renewals.iter().any(needs_them) {
        return all;
    }
    responsive
}

struct Poll {
    nodes: Arc<Nodes>,
    sent: Instant,
    voters: Vec<Voter>,
    claims: Arc<[Renewal]>,
    extensions: Vec<Extension>,
    verdicts: Vec<Option<Verdict>>,
    /// Who waits for the leases that had no verdict in time.
    late: BTreeMap<usize, oneshot::Sender<Result<Renewed, Failure>>>,
    /// Why a node did not renew.
    causes: Vec<Option<String>>,
    /// The nodes that have denied a request, perhaps because of one name.
    denied: Set,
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
                    if failure.kind() == ErrorKind::Denied {
                        self.denied.insert(at);
                    }
                    Reply::Failed
                }
            };
            let leases = &self.nodes.leases;
            let claim = &self.claims[index];
            leases.note(&claim.owner, at, reply == Reply::Kept);
            let verdict = self.extensions[index].answered(at, reply);
            match verdict {
                Some(Verdict::Kept) => leases.prolong(claim, self.sent, absent(&self.voters)),
                Some(Verdict::Lost(_)) => _ = leases.remove(&claim.owner),
                Some(Verdict::Missed) | None => {}
            }
            self.verdicts[index] = self.verdicts[index].or(verdict);
            if let Some(late) = verdict.and_then(|_| self.late.remove(&index)) {
                let _ = late.send(self.answer(index));
            }
        }
    }

    fn replies(&mut self) -> Replies<'static> {
        let mut replies = Replies::default();
        for index in 0..self.claims.len() {
            replies.answers.push(self.answer(index));
            if self.verdicts[index].is_none() {
                let (sender, late) = oneshot::channel();
                self.late.insert(index, sender);
                let late = async move { Vec::from_iter(late.await) };
                replies.late.push((vec![index], Box::pin(late)));
            }
        }
        replies
    }

    fn answer(&self, index: usize) -> Result<Renewed, Failure> {
        match self.verdicts[index] {
            Some(Verdict::Kept) => Ok(Renewed::Renewed(self.claims[index].ttl)),
            Some(Verdict::Lost(answer)) => Ok(answer),
            Some(Verdict::Missed) | None => Err(self.failure()),
        }
    }

    /// What was sent to a node that does not answer may still be carried out.
    fn failure(&self) -> Failure {
        let causes = self.causes.iter().cloned();
        let failure = self.nodes.failure("renewed", causes);
        // The driver splits a denied batch. One denial can decide it while another node is down.
        let is_batch = self.claims.len() > 1;
        if self.denied.len() > if is_batch { 0 } else { self.nodes.size.spare() } {
            return Failure::new(ErrorKind::Denied, Sent::Maybe, failure.message());
        }
        failure.maybe_sent()
    }

    /// Hears the others, and gives leases again to nodes that lost them, while a majority has them.
    async fn finish(mut self) {
        // A task for each node, so that a slow one delays no other.
        let mut writes = JoinSet::new();
        self.restore(&mut writes);
        while let Some((at, answers)) = self.answers.next().await {
            self.take_in(at, answers);
            self.restore(&mut writes);
        }
        while writes.join_next().await.is_some() {}
    }

    fn restore(&mut self, writes: &mut JoinSet<()>) {
        let mut lacking = vec![Vec::new(); self.voters.len()];
        for (extension, claim) in self.extensions.iter_mut().zip(&*self.claims) {
            for at in extension.restore().iter() {
                lacking[at].push(claim.clone());
            }
        }
        for (at, claims) in lacking.into_iter().enumerate() {
            if let (Ok(session), false) = (&self.voters[at], claims.is_empty()) {
                let nodes = Arc::clone(&self.nodes);
                let session = Arc::clone(session);
                writes.spawn(async move { restore_on(&nodes, at, &*session, claims).await });
            }
        }
    }
}

/// Writes leases that a majority has confirmed to the node `at`, unless they have been released.
async fn restore_on(nodes: &Nodes, at: usize, session: &dyn Session, mut claims: Vec<Renewal>) {
    let leases = &nodes.leases;
    claims.retain(|claim| leases.contains(&claim.owner));
    if claims.is_empty() {
        return;
    }
    for (claim, planted) in claims.iter().zip(session.extend(&claims, true).await) {
        let name = &claim.name;
        let node = &nodes.members[at].address;
        // A release in between may have been there first.
        if !leases.contains(&claim.owner) {
            let _ = session.release(name, &claim.owner, Notify::All).await;
        } else if let Ok(Renewed::Renewed(_)) = planted {
            leases.note(&claim.owner, at, true);
            tracing::info!(%name, node, "restored the lease on a node that lacked it");
        } else {
            tracing::debug!(%name, node, ?planted, "the lease was not restored");
        }
    }
}
