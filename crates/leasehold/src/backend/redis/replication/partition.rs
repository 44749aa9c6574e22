//! Stops a holder that is cut off together with its primary, while the Sentinels replace that.
//!
//! A write counts if half of the Sentinels still name the primary, because the others are then no
//! majority for a failover. Without them, it counts if every replica has it.

use std::{
    collections::VecDeque,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold_core::{Instant, Name};

use crate::{
    backend::{
        Failure, hedge,
        redis::{Redis, connection::Connection},
    },
    clock::Clock,
    sync::Mutex,
};

/// For how long a poll covers grants, so that a healthy acquire sends no further request.
const RECENT: Duration = Duration::from_secs(2);
/// How long Sentinels that have answered lately may take before the replicas are asked too.
const HEAD_START: Duration = Duration::from_millis(100);

/// When the last poll began in which half of the Sentinels named the primary.
#[derive(Debug)]
pub(in crate::backend::redis) struct LastQuorum {
    clock: Clock,
    nanos: AtomicU64,
}

impl LastQuorum {
    pub(in crate::backend::redis) fn new(clock: Clock) -> Self {
        let nanos = AtomicU64::new(0);
        Self { clock, nanos }
    }

    pub(in crate::backend::redis) fn note(&self, began: Instant) {
        self.nanos.fetch_max(began.as_nanos(), SeqCst);
    }

    pub(in crate::backend::redis) fn get(&self) -> Instant {
        Instant::from_nanos(self.nanos.load(SeqCst))
    }

    pub(in crate::backend::redis) fn is_recent(&self) -> bool {
        self.clock.now() - self.get() < RECENT
    }
}

/// How many replicas `ROLE` has listed, and since when. A primary that is cut off soon lists none, and
/// the Sentinels' own count includes dead ones.
#[derive(Debug, Default)]
pub(in crate::backend::redis) struct ReplicaCounts(Mutex<VecDeque<(Instant, u32)>>);

impl ReplicaCounts {
    pub(in crate::backend::redis) fn note(&self, now: Instant, count: u32) {
        let mut counts = self.0.lock();
        if counts.back().is_none_or(|it| it.1 != count) {
            counts.push_back((now, count));
        }
    }

    /// The greatest count since the last `quorum`. Earlier ones are forgotten.
    fn since(&self, quorum: Instant) -> u32 {
        let mut counts = self.0.lock();
        while counts.get(1).is_some_and(|it| it.0 <= quorum) {
            counts.pop_front();
        }
        counts.iter().map(|it| it.1).max().unwrap_or(0)
    }
}

impl Redis {
    /// Succeeds unless the primary behind `connection` may be cut off. For a new lock, a recent poll
    /// is proof enough.
    pub(super) fn prove_connected(
        &self,
        connection: &Arc<Connection>,
        name: &Name,
        is_grant: bool,
        limit: Duration,
    ) -> Option<impl Future<Output = Result<(), Failure>> + use<>> {
        let quorum = self.router.quorum.as_ref()?;
        if is_grant && quorum.is_recent() {
            return None;
        }
        let replicas =
            Some(connection.server.replica_counts.since(quorum.get())).filter(|it| *it > 0)?;
        let (sentinels, address) = (self.servers.sentinels()?, connection.address.clone());
        let acknowledged = self.confirm(Arc::clone(connection), name, replicas, limit);
        let (clock, head_start) = (
            self.config.clock.clone(),
            HEAD_START * u32::from(quorum.is_recent()),
        );
        Some(async move {
            let named = async {
                if !sentinels.half_name(&address).await {
                    pending::<()>().await;
                }
            };
            let replicated = async {
                clock.sleep_until(clock.now().after(head_start)).await;
                match acknowledged.await {
                    Err(failure) if failure.is_transient() => {
                        // A slow Sentinel may still answer.
                        clock.sleep_until(clock.now().after(hedge::DELAY)).await;
                        Err(cut_off(&failure))
                    }
                    // A user who may not run `WAIT` has no such protection, as `doctor` says.
                    _ => Ok(()),
                }
            };
            tokio::select! { biased; () = named => Ok(()), result = replicated => result }
        })
    }
}

fn cut_off(cause: &Failure) -> Failure {
    let message = format!("the primary may be cut off: too few Sentinels name it, and {cause}");
    Failure::no_answer(message).with_hint("check the network, the Sentinels and the replicas")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_that_left_after_the_last_quorum_still_count() {
        let at = |seconds| Instant::ORIGIN.after(Duration::from_secs(seconds));
        let counts = ReplicaCounts::default();
        for (seconds, count) in [(1, 0), (3, 2), (5, 1), (9, 0)] {
            counts.note(at(seconds), count);
        }
        assert_eq!(
            [2, 4, 5, 8, 9].map(|it| counts.since(at(it))),
            [2, 2, 1, 1, 0]
        );
    }
}
