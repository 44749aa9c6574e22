//! Applies the `replicas` option: a write counts only after replicas have acknowledged it.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Name, Renewal, Renewed};

pub(super) use self::{
    acks::AckCounter,
    partition::{LastQuorum, ReplicaCounts},
};
use super::{
    Redis,
    connection::{Connection, Timeouts},
};
use crate::{
    backend::{CallContext, Failure},
    task::JoinSet,
};

mod acks;
mod partition;

/// How many replicas must acknowledge a lock before it counts as acquired.
///
/// A failover can still lose the lock if it promotes a replica that was not among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replicas {
    /// Does not wait for replicas.
    #[default]
    Off,
    /// Acquisitions wait up to 500 ms for this many, and then succeed anyway.
    Prefer(u32),
    /// Acquisitions and renewals fail unless this many acknowledge them.
    Require(u32),
}

type Answers = Vec<Result<Renewed, Failure>>;

impl Redis {
    /// The connection to the server that is about to give a lock, if the grant may need a proof.
    pub(super) async fn giver(
        &self,
        cx: &CallContext,
        name: &Name,
    ) -> Result<Option<Arc<Connection>>, Failure> {
        if self.config.replicas == Replicas::Off && self.router.quorum.is_none() {
            return Ok(None);
        }
        // On the heap, as the other half: each request would carry room for it.
        let key = self.prefix().lock(name);
        Box::pin(self.servers.connection(cx, &key)).await.map(Some)
    }

    /// Waits until replicas have what `giver` gave, if they are to have it. A failure says that too
    /// few have it: then the lock is to be given back.
    pub(super) async fn spread(
        &self,
        giver: Option<Arc<Connection>>,
        name: &Name,
    ) -> Result<(), Failure> {
        let Some(connection) = giver else {
            return Ok(());
        };
        let proof = self.prove_connected(&connection, name, true, self.config.call_timeout);
        if let Some(proof) = proof.map(Box::pin) {
            self.config.activity.off_caller(proof).await?;
        }
        let (Replicas::Prefer(wanted) | Replicas::Require(wanted)) = self.config.replicas else {
            return Ok(());
        };
        let limit = match self.config.replicas {
            // The grant must still reach its caller.
            Replicas::Prefer(_) => self.config.call_timeout / 10,
            _ => self.config.call_timeout,
        };
        let confirmed = Box::pin(self.confirm(connection, name, wanted, limit));
        match (
            self.config.activity.off_caller(confirmed).await,
            self.config.replicas,
        ) {
            (Err(failure), Replicas::Prefer(_)) => {
                tracing::debug!(%failure, "acquired without replicas");
                Ok(())
            }
            (confirmed, _) => confirmed,
        }
    }

    /// Runs `renew`, which must be idempotent. With `require`, a success that too few replicas
    /// acknowledge in time becomes a failure, so a holder on a partitioned primary expires
    /// no later than its lease on the replicas. Behind Sentinels, so does one on a primary that may be
    /// cut off.
    pub(super) async fn replicated<F: Future<Output = Answers> + Send>(
        &self,
        renewals: &[Renewal],
        renew: impl Fn() -> F + Send,
    ) -> Answers {
        let wanted = match self.config.replicas {
            Replicas::Require(wanted) => Some(wanted),
            _ if self.router.quorum.is_some() => None,
            _ => return renew().await,
        };
        // A renewal without a guard completes a hand-off or an adoption.
        let has_guard = |it: &Renewal| {
            self.config
                .activity
                .clients()
                .reclaim(&it.owner, false)
                .is_some()
        };
        let is_grant = !renewals.iter().any(has_guard);
        let clock = &self.config.clock;
        let response = Timeouts::of(renewals).response;
        // Only a connection that was up from start to end is known to have carried the renewal.
        let mut connections = self.servers.current();
        let mut answers = renew().await;
        let current = self.servers.current();
        if current
            .iter()
            .any(|connection| position(&connections, connection).is_none())
        {
            connections = current;
            answers = renew().await;
        }
        let mut groups = vec![Vec::new(); connections.len()];
        for (index, (answer, renewal)) in answers.iter_mut().zip(renewals).enumerate() {
            if let Ok(renewed @ Renewed::Renewed(_)) = *answer {
                *answer = Err(acks::timed_out());
                let connection = self.servers.current_for(&self.prefix().lock(&renewal.name));
                if let Some(at) =
                    connection.and_then(|connection| position(&connections, &connection))
                {
                    groups[at].push((index, renewed));
                }
            }
        }
        let mut waits = JoinSet::new();
        for (connection, group) in connections.into_iter().zip(groups) {
            // At random: a migrating slot rejects the marker, and must not fail every retry.
            if let Some(at) = (self.config.random.bits() as usize).checked_rem(group.len()) {
                let name = &renewals[group[at].0].name;
                let connected = self.prove_connected(&connection, name, is_grant, response);
                let copied = wanted.map(|wanted| self.confirm(connection, name, wanted, response));
                if connected.is_none() && copied.is_none() {
                    group
                        .into_iter()
                        .for_each(|(index, it)| answers[index] = Ok(it));
                    continue;
                }
                waits.spawn(async move {
                    let confirmed = tokio::try_join!(biased; if_any(connected), if_any(copied));
                    (group, confirmed.map(drop))
                });
            }
        }
        while let Some(Some(Ok((group, confirmed)))) =
            clock.within(response, waits.join_next()).await
        {
            for (index, renewed) in group {
                answers[index] = confirmed.clone().map(|()| renewed);
            }
        }
        // Aborting a WAIT would close its connection.
        waits.detach_all();
        answers
    }

    /// Succeeds once `wanted` replicas have all that was written over `connection`.
    fn confirm(
        &self,
        connection: Arc<Connection>,
        name: &Name,
        wanted: u32,
        limit: Duration,
    ) -> impl Future<Output = Result<(), Failure>> + use<> {
        let server = self.config.at(connection.address.clone());
        let keys = self.keys(name);
        async move {
            let run = connection.server.run.as_deref();
            let count = tokio::select! { biased;
                count = connection.acks.count(&server, run, &keys, wanted, limit) => count,
                () = connection.end() => Ok(0),
            };
            let failure = match count {
                // Another server than the one that gave the lock proves nothing.
                Ok(_) if connection.is_broken() => Failure::no_answer("the connection was lost"),
                Ok(count) if count >= wanted => return Ok(()),
                Ok(count) => {
                    Failure::no_answer(format!("{count} of {wanted} replicas acknowledged"))
                        .with_hint("check the replicas with INFO replication")
                }
                Err(failure) => failure.maybe_sent(),
            };
            Err(failure)
        }
    }
}

async fn if_any(
    proof: Option<impl Future<Output = Result<(), Failure>> + Send>,
) -> Result<(), Failure> {
    match proof {
        Some(proof) => Box::pin(proof).await,
        None => Ok(()),
    }
}

fn position(connections: &[Arc<Connection>], connection: &Arc<Connection>) -> Option<usize> {
    connections
        .iter()
        .position(|it| Arc::ptr_eq(it, connection))
}
