//! Which notifications prove a grant.
//!
//! Any role can notify any channel, but the server attaches the process ID of the sender. So a grant
//! is believed if it comes from a session whose role may update the lock table, and could therefore
//! have written it. The client lists those sessions now and then, while it is handed locks. Until
//! the first list, and for any other sender, the waiter confirms its grant with a write.

use std::{future::pending, time::Duration};

use leasehold_core::Instant;

use super::{config::Config, connection::Connection, executor::tolerate, failure::Error};
use crate::clock::Clock;

/// How long a list counts. It is short, because a later session can get the ID of one that has ended.
const LIFETIME: Duration = Duration::from_secs(10);

/// How long after a grant the next list is read. A connection has one query in flight, and the
/// waiter's confirmation or its release should not wait for this one.
const DELAY: Duration = Duration::from_millis(50);

/// The sessions of one server that may write locks.
#[derive(Debug, Default)]
pub(super) struct Writers {
    pids: Vec<i32>,
    /// When they were asked for.
    listed: Option<Instant>,
    /// When to [`list`](Self::list) them again.
    due: Option<Instant>,
}

impl Writers {
    /// Whether a grant is believed that the process `pid` has sent.
    pub(super) fn vouch_for(&mut self, pid: i32, now: Instant) -> bool {
        let age = self.listed.map_or(Duration::MAX, |listed| now - listed);
        if age >= LIFETIME / 2 {
            self.due.get_or_insert(now.after(DELAY));
        }
        age < LIFETIME && self.pids.contains(&pid)
    }

    /// Waits until it is time to [`list`](Self::list) them. Cancel safe.
    pub(super) async fn until_due(&self, clock: &Clock) {
        match self.due {
            Some(due) => clock.sleep_until(due).await,
            None => pending().await,
        }
    }

    /// Reads the list. It is empty if the server refuses that.
    pub(super) async fn list(
        &mut self,
        connection: &mut Connection,
        config: &Config,
    ) -> Result<(), Error> {
        *self = Self {
            listed: Some(config.clock.now()),
            ..Self::default()
        };
        let sql = format!(
            "SELECT pid FROM pg_catalog.pg_stat_activity WHERE datname = current_database() \
             AND has_table_privilege(usesysid, '{}.locks', 'UPDATE')",
            config.schema
        );
        tolerate(connection.query(&sql).await.map(|rows| {
            self.pids = rows.iter().flat_map(|row| row.number::<i32>(0)).collect();
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_renewed_in_time_and_counts_only_for_its_lifetime() {
        let at = |seconds| Instant::ORIGIN.after(Duration::from_secs(seconds));
        let mut writers = Writers {
            pids: vec![7],
            listed: Some(at(0)),
            due: None,
        };
        assert!(writers.vouch_for(7, at(4)));
        assert!(!writers.vouch_for(8, at(4)));
        assert_eq!(writers.due, None);
        assert!(writers.vouch_for(7, at(5)));
        assert!(!writers.vouch_for(7, at(10)));
        assert_eq!(writers.due, Some(at(5).after(DELAY)));
    }
}
