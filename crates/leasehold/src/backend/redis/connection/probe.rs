//! Keeps an eye on the server while the client holds a lock.
//!
//! A connection that sends nothing cannot notice that it is dead, and would outlast the grace period
//! of the next server. A full cache evicts the keys that were used least recently, so frequent
//! renewals protect the locks.

use std::{future::pending, mem, time::Duration};

use redis::Value;

use super::{Connection, handshake};
use crate::backend::{
    Demand, Event,
    redis::{
        config::Config,
        push::Router,
        reply::{field, string},
    },
};

const TICK: Duration = Duration::from_millis(250);
/// So many ticks lie between two requests.
const TICKS: u32 = 4;

impl Connection {
    /// Returns when the server has become a replica. The stall detector notices if it is silent.
    pub(super) async fn probe(&self, config: &Config, router: &Router) {
        let server = &self.server;
        let has_grace = router.recovery.is_some() && server.run.is_some();
        let role = async {
            match &router.quorum {
                _ if !server.tells_role => pending().await,
                Some(_) => self.count_replicas(config).await,
                None if has_grace => self.break_silence(config).await,
                None => pending().await,
            }
        };
        let repeats = async {
            self.repeat_releases().await;
            pending().await
        };
        tokio::select! { biased;
            () = role => {}
            () = repeats => {}
            () = self.watch_evictions(config, router), if server.can_evict && !router.is_for_node() => {}
        }
    }

    /// A former primary still answers reads, so only a write makes the question needless.
    async fn break_silence(&self, config: &Config) {
        loop {
            let mut quiet = 0;
            while quiet < TICKS {
                self.pause(TICK, config).await;
                quiet = if self.grace.take_write() {
                    0
                } else {
                    quiet + 1
                };
            }
            if is_holding(config)
                && self
                    .role()
                    .await
                    .is_some_and(|it| handshake::is_replica(&it))
            {
                return;
            }
        }
    }

    /// Also for a client whose locks are too brief to be seen, because its grants may need the count.
    async fn count_replicas(&self, config: &Config) {
        loop {
            config.activity.until_active().await;
            let traffic = self.stalls.traffic();
            self.clock
                .sleep_until(self.clock.now().after(TICK * TICKS))
                .await;
            if (self.stalls.traffic() != traffic || is_holding(config))
                && let Some(role) = self.role().await
            {
                let Some(count) = handshake::count_replicas(&role) else {
                    return;
                };
                self.server.replica_counts.note(self.clock.now(), count);
            }
        }
    }

    /// Never returns.
    async fn watch_evictions(&self, config: &Config, router: &Router) {
        let mut evicted = 0;
        loop {
            self.pause(TICK * TICKS, config).await;
            if is_holding(config)
                && let Some(count) = self.evicted_keys().await
                && mem::replace(&mut evicted, count) < count
            {
                router.listeners.tell(Event::Flushed);
            }
        }
    }

    /// Waits until the client is not idle, and then for `span`.
    async fn pause(&self, span: Duration, config: &Config) {
        config.activity.until_active().await;
        self.clock.sleep_until(self.clock.now().after(span)).await;
    }

    async fn role(&self) -> Option<Value> {
        self.ask(&redis::cmd("ROLE")).await.ok()
    }

    async fn evicted_keys(&self) -> Option<u64> {
        let stats = self.ask(redis::cmd("INFO").arg("stats")).await.ok()?;
        field(string(&stats)?, "evicted_keys")?.parse().ok()
    }
}

fn is_holding(config: &Config) -> bool {
    config.activity.clients().stake() == Demand::Holding
}
