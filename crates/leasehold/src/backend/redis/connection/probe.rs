//! Keeps an eye on the server while the client holds a lock.
//!
//! A connection that sends nothing cannot notice that it is dead, or that a proxy has moved it, and
//! would outlast the grace period of the next server. A full cache evicts the keys that were used
//! least recently, so frequent renewals protect the locks.

use std::{future::pending, mem, time::Duration};

use redis::Pipeline;

use super::{Connection, handshake};
use crate::backend::{
    Demand, Event,
    redis::{
        config::Config,
        failure,
        push::Router,
        reply::{field, string},
    },
};

/// The time between two probes.
const INTERVAL: Duration = Duration::from_secs(1);

impl Connection {
    /// Returns when the server has become a replica. The stall detector notices if it is silent.
    pub(super) async fn probe(&self, config: &Config, router: &Router) {
        let can_evict = self.server.can_evict && !router.is_for_node();
        tokio::select! { biased;
            () = self.watch_server(config, router) => {}
            () = self.repeat_releases() => {}
            () = self.watch_evictions(config, router), if can_evict => {}
        }
    }

    /// Asks for the server's role and its epoch key. The key alone would not do, because a former
    /// primary still answers reads.
    async fn watch_server(&self, config: &Config, router: &Router) {
        let has_grace = router.recovery.is_some();
        let counts_replicas = router.quorum.is_some() && self.server.tells_role;
        if !has_grace && !counts_replicas {
            return pending().await;
        }
        loop {
            config.activity.until_active().await;
            let traffic = self.stalls.traffic();
            self.clock
                .sleep_until(self.clock.now().after(INTERVAL))
                .await;
            let is_holding = is_holding(config);
            // A client whose locks are too brief to be seen may still need the count for its grants.
            if !(is_holding || counts_replicas && self.stalls.traffic() != traffic) {
                continue;
            }
            let key = config.epoch_key();
            let mut questions = Pipeline::new();
            match self.server.tells_role {
                true => questions.cmd("ROLE"),
                // A replica refuses this write, although no such key exists.
                false => questions.cmd("PEXPIRE").arg(format!("{key}:role")).arg(1),
            };
            if has_grace && is_holding {
                questions.cmd("GET").arg(key);
            }
            let mut replies = self.ask_all(&questions).await.into_iter().flatten();
            match replies.next().map(|role| role.extract_error()) {
                Some(Ok(role)) if handshake::is_replica(&role) => return,
                Some(Err(error)) if failure::ends_connection(&error) => return,
                Some(Ok(role)) if counts_replicas => {
                    let Some(count) = handshake::count_replicas(&role) else {
                        return;
                    };
                    self.server.replica_counts.note(self.clock.now(), count);
                }
                _ => {}
            }
            if let Some(value) = replies.next() {
                // The next probe tries again.
                let _ = self.compare_epoch(&value).await;
            }
        }
    }

    /// Never returns.
    async fn watch_evictions(&self, config: &Config, router: &Router) {
        let mut evicted = 0;
        loop {
            config.activity.until_active().await;
            self.clock
                .sleep_until(self.clock.now().after(INTERVAL))
                .await;
            if is_holding(config)
                && let Some(count) = self.evicted_keys().await
                && mem::replace(&mut evicted, count) < count
            {
                router.listeners.tell(Event::Flushed);
            }
        }
    }

    async fn evicted_keys(&self) -> Option<u64> {
        let stats = self.ask(redis::cmd("INFO").arg("stats")).await.ok()?;
        field(string(&stats)?, "evicted_keys")?.parse().ok()
    }
}

fn is_holding(config: &Config) -> bool {
    config.activity.clients().stake() == Demand::Holding
}
