//! Giving leases up on all nodes.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Instant, Name, Owner, Released, quorum::Nodes as Set};
use tokio_util::sync::CancellationToken;

use super::{
    nodes::Nodes,
    restore::Origin,
    round::{Round, Timeout},
    streaks,
    voter::{Exclusion, Voter},
};
use crate::backend::{
    CallContext, Failure,
    node::{Notify, Session},
};

/// The end of a lease, on every node by itself.
pub(super) struct Release {
    nodes: Arc<Nodes>,
    name: Name,
    owner: Owner,
    notify: Notify,
}

impl Notify {
    /// No pause follows a holder that has passed the queue, or the next such call would take the
    /// lock in that pause, and so on for ever.
    fn next(origin: Origin, now: Instant) -> Self {
        let ticket = origin.ticket;
        let granted = origin.granted_in_turn;
        let delay = granted.map_or(Duration::ZERO, |it| streaks::hand_off_delay(it, now));
        Self::Next { ticket, delay }
    }
}

impl Release {
    pub(super) fn new(nodes: &Arc<Nodes>, name: &Name, owner: &Owner, notify: Notify) -> Self {
        Self {
            nodes: Arc::clone(nodes),
            name: name.clone(),
            owner: owner.clone(),
            notify,
        }
    }

    /// Tells one node: by the connection that the owner's requests took, so that it overtakes none
    /// of them; and if that fails, once the node is back. Until the caller is `gone`, a late reply
    /// on a replaced connection counts.
    pub(super) async fn until(
        self,
        gone: impl Future<Output = ()> + Send,
        at: usize,
        session: Arc<dyn Session>,
    ) -> Result<Released, Failure> {
        let abandoned = async {
            gone.await;
            session.ended().await;
        };
        let request = session.release(&self.name, &self.owner, self.notify);
        let answer = tokio::select! { biased;
            answer = request => answer,
            () = abandoned => Err(Failure::no_answer("the connection was lost")),
        };
        if answer.is_err() {
            self.nodes.defer_release(at, &self.name, &self.owner);
        }
        answer
    }
}

/// Whose replies count, and where a release is sent now. A lagging node gets the releases of what it
/// may have granted, so its load falls with the votes that skip it.
fn targets(nodes: &Nodes, skipped: Set) -> (Vec<Voter>, Vec<Option<Arc<dyn Session>>>) {
    let mut voters = nodes.voters();
    let mut sessions = nodes.sessions();
    for (at, voter) in nodes.responsive(voters.clone()).into_iter().enumerate() {
        let is_left_out = match voter {
            Err(Exclusion::Silent) => true,
            Err(Exclusion::Lagging) => skipped.contains(at),
            _ => false,
        };
        if is_left_out {
            (voters[at], sessions[at]) = (voter, None);
        }
    }
    (voters, sessions)
}

/// Releases everywhere, and answers as soon as enough nodes have.
pub(super) async fn run(
    cx: &CallContext,
    nodes: &Arc<Nodes>,
    name: &Name,
    owner: &Owner,
) -> Result<Released, Failure> {
    let origin = nodes.leases.remove(owner);
    let (voters, sessions) = targets(nodes, origin.skipped);
    // A repeat defers nothing: if that passed the original, a missing key would look like a loss.
    let is_repeat = cx.is_repeat();
    for at in Set::all(nodes.size).without(origin.skipped).iter() {
        if sessions[at].is_none() && !is_repeat {
            nodes.defer_release(at, name, owner);
        }
    }
    let cause = |voter: &Voter| match voter {
        Ok(_) => Some("no response".to_owned()),
        Err(exclusion) => Some(exclusion.to_string()),
    };
    let mut causes: Vec<Option<String>> = voters.iter().map(cause).collect();
    let notify = Notify::next(origin, nodes.settings.clock.now());
    let gone = CancellationToken::new();
    let _caller = gone.drop_guard_ref();
    let mut round = Round::ask(nodes, sessions, |at, session| {
        Release::new(nodes, name, owner, notify).until(gone.clone().cancelled_owned(), at, session)
    });
    let mut gave = 0;
    let mut had_not = 0;
    let mut limit = Timeout::new(&nodes.settings.clock, nodes.round_timeout);
    while let Some((at, answer)) = round.within(&mut limit).await {
        if voters[at].is_err() {
            continue; // Who has no vote counts nowhere.
        }
        causes[at] = match answer {
            Ok(Released::NotOurs) => {
                had_not += 1;
                None
            }
            Ok(_) => {
                gave += 1;
                None
            }
            Err(failure) => Some(failure.to_string()),
        };
        if gave >= nodes.size.majority() {
            return Ok(Released::Released);
        }
        // As a renewal has it: no majority can be left. What a node gave late is not a lock.
        if had_not > nodes.size.spare() && !is_repeat {
            return Ok(Released::NotOurs);
        }
        // Only the original's replies can tell a release from a loss, so it waits for them.
        if gave + had_not >= nodes.size.majority() && is_repeat {
            limit.shorten();
        }
    }
    if had_not > nodes.size.spare() {
        // A repeat and its original may have released a majority between them.
        let is_unanswered = |at: usize| voters[at].is_ok() && causes[at].is_some();
        if gave > 0 || (0..voters.len()).any(is_unanswered) {
            return Err(Failure::no_answer(
                "a repeat of the release passed the original",
            ));
        }
        return Ok(Released::NotOurs);
    }
    Err(nodes.failure("released", causes.into_iter()).maybe_sent())
}
