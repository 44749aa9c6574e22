//! Which nodes can vote, and what each says of itself that can cost a lock.

use super::{
    nodes::Nodes,
    voter::{Exclusion, Voter},
};
use crate::backend::health::{Check, Finding, Verdict};

const VOTE: Check = Check::new(
    "vote",
    "with this node excluded, another failure may cost the quorum",
    "start the node, or check its log",
);
const COUNT: Check = Check::new(
    "nodes",
    "fewer than 3 nodes tolerate no failure, and an even count no more than the odd one below",
    "list 3 or 5 standalone nodes",
);

/// Whether so many nodes are worth what they cost.
pub(super) fn count(nodes: usize) -> Finding {
    let is_odd = !nodes.is_multiple_of(2) && nodes >= 3;
    let verdict = if is_odd { Verdict::Good } else { Verdict::Risk };
    COUNT.found(verdict, nodes.to_string())
}

/// What the nodes say, and what is said of them.
pub(super) async fn examine(nodes: &Nodes) -> Vec<Finding> {
    // All findings are due within one call timeout.
    let limit = (nodes.settings.connect_timeout / 5).min(nodes.round_timeout / 2);
    nodes.settle(limit).await;
    let mut findings = vec![count(nodes.members.len())];
    for (member, voter) in nodes.members.iter().zip(nodes.voters()) {
        findings.push(vote(&voter).at(&member.address));
        if let Ok(session) = voter {
            let found = session.diagnose().await;
            let found = found
                .unwrap_or_else(|it| vec![VOTE.risk(it.message()).caused_by(it.kind(), it.hint())]);
            let here = found.into_iter().map(|finding| finding.at(&member.address));
            findings.extend(here);
        }
    }
    findings
}

fn vote(voter: &Voter) -> Finding {
    let exclusion = match voter {
        Ok(_) => return VOTE.good("in the quorum"),
        Err(exclusion) => exclusion,
    };
    let finding = VOTE.found(
        if exclusion.is_permanent() {
            Verdict::Danger
        } else {
            Verdict::Risk
        },
        exclusion.to_string(),
    );
    match exclusion {
        Exclusion::SameAs(_) | Exclusion::HasReplicas => {
            finding.with_fix("list standalone servers, each once")
        }
        other => match other.hint() {
            Some(hint) => finding.with_fix(hint.to_owned()),
            None => finding,
        },
    }
}
