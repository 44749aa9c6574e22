//! The checks when a client connects, and the first start of new servers.

use super::{
    node_task::TIMER,
    nodes::Nodes,
    voter::{Exclusion, Voter, any_connecting},
};
use crate::{
    backend::{Failure, node::Unmarked},
    error::ErrorKind,
};

impl Nodes {
    /// Waits until a majority has had a handshake, and rejects a list of nodes that can never work. The
    /// other nodes get a fifth of that time more, because a lock is safer on all of them.
    pub(super) async fn await_quorum(&self) -> Result<(), Failure> {
        let clock = &self.settings.clock;
        let began = clock.now();
        let end = began.after(self.settings.connect_timeout);
        let mut enough = None;
        loop {
            let changed = self.changed.notified();
            let voters = self.voters();
            for (member, voter) in self.members.iter().zip(&voters) {
                if let Err(exclusion) = voter
                    && exclusion.is_permanent()
                {
                    // A bad password file or certificate file has its own advice.
                    let hint = match exclusion {
                        Exclusion::Unavailable(it) if it.kind() == ErrorKind::Invalid => it.hint(),
                        _ => None,
                    };
                    return Err(Failure::invalid(format!("{}: {exclusion}", member.address))
                        .with_hint(hint.unwrap_or("list standalone servers, each once")));
                }
            }
            let has_answered =
                |voter: &&Voter| matches!(voter, Ok(_) | Err(Exclusion::Restarted(_)));
            let now = clock.now();
            if voters.iter().filter(has_answered).count() >= self.size.majority() {
                let enough = *enough.get_or_insert(now.after((now - began) / 5));
                if now >= enough || !any_connecting(&voters) {
                    return Ok(());
                }
                // Virtual time stands still while a task spins.
                if enough - now > TIMER || !clock.is_system() {
                    clock.sleep_until(now.after(TIMER)).await;
                } else {
                    tokio::task::yield_now().await;
                }
                continue;
            }
            let is_unavailable = |voter: &&Voter| matches!(voter, Err(Exclusion::Unavailable(_)));
            if now >= end || voters.iter().filter(is_unavailable).count() > self.size.spare() {
                return Err(self.no_majority("is reachable", &voters));
            }
            tokio::select! { biased;
                () = changed => {}
                () = clock.sleep_until(end) => {}
            }
        }
    }

    /// Marks all nodes as new, which skips their exclusion. It fails if one is unavailable or has ever
    /// granted a lock, because leases may then be valid.
    pub(super) async fn declare_fresh(&self) -> Result<(), Failure> {
        let mut sessions = Vec::new();
        for member in &self.members {
            let named = |failure: Failure| {
                let message = format!("{}: {failure}", member.address);
                Failure::new(failure.kind(), failure.sent(), message).with_hint(
                    failure
                        .hint()
                        .unwrap_or("first-start needs all nodes to be up"),
                )
            };
            let session = member.node.session().await.map_err(named)?;
            let mark = self.read_mark(&*session, Unmarked::Look).await;
            if mark.map_err(named)?.is_used {
                let message = format!("{} has granted locks before", member.address);
                return Err(Failure::invalid(message).with_hint(
                    "first-start is for new nodes; a restarted one rejoins after max_ttl",
                ));
            }
            sessions.push(session);
        }
        for session in sessions {
            self.read_mark(&*session, Unmarked::Always).await?;
        }
        Ok(())
    }
}
