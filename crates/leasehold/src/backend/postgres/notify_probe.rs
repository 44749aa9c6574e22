//! Whether notifications arrive.
//!
//! A pooler in transaction mode loses them silently. If the server's address shows that a proxy is
//! in between, a second connection notifies this one. A pooler can pass a notification on by
//! chance, along with a reply, so only one that arrives between statements is proof.

use std::{future::pending, sync::Arc, time::Duration};

use leasehold_core::Instant;
use tokio::sync::mpsc;

use super::{config::Config, connection::Connection, failure::Error};
use crate::{clock::Clock, task::spawn};

/// What is known of it.
#[derive(Debug)]
pub(super) enum NotifyProbe {
    /// They arrive.
    Sure,
    /// A proxy is in between. The probe starts `not_before`, once no transactions are left.
    Unsure {
        not_before: Instant,
        transactions_left: u32,
    },
    /// The probe is running. A message makes it notify again, and dropping this ends it.
    Probing(mpsc::Sender<()>),
    /// They do not arrive.
    Deaf,
}

/// Programs that end sooner need not know.
const START_DELAY: Duration = Duration::from_secs(1);

/// A client without waiters gains only prepared statements, which pay off after this many.
const TRANSACTIONS: u32 = 16;

/// How often a busy client is notified, until that happens between two statements.
const PROBES: u32 = 20;

/// It only delays a warning: a notification that comes later still ends the polling.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl NotifyProbe {
    pub(super) fn new(is_direct: bool, now: Instant) -> Self {
        if is_direct {
            return Self::Sure;
        }
        Self::Unsure {
            not_before: now.after(START_DELAY),
            transactions_left: TRANSACTIONS,
        }
    }

    pub(super) const fn is_sure(&self) -> bool {
        matches!(self, Self::Sure)
    }

    /// Counts a transaction. A client whose waiter polls needs to know at once.
    pub(super) const fn count_transaction(&mut self, is_polling: bool) {
        if let Self::Unsure {
            transactions_left: left,
            ..
        } = self
        {
            *left = if is_polling {
                0
            } else {
                left.saturating_sub(1)
            };
        }
    }

    /// A notification came along with a reply.
    pub(super) fn heard_by_chance(&self) {
        if let Self::Probing(repeat) = self {
            let _ = repeat.try_send(());
        }
    }

    /// Waits until [`NotifyProbe::advance`] is due. Cancel safe.
    pub(super) async fn until_due(&self, clock: &Clock) {
        match self {
            Self::Unsure {
                not_before,
                transactions_left: 0,
            } => clock.sleep_until(*not_before).await,
            Self::Probing(repeat) => repeat.closed().await,
            _ => pending().await,
        }
    }

    /// Starts the probe on a `channel` of this process, or takes in that it has failed. `server` is
    /// its index and its latency.
    pub(super) fn advance(
        &mut self,
        config: &Arc<Config>,
        server: (usize, Duration),
        channel: &str,
    ) {
        *self = match self {
            Self::Unsure { .. } => {
                let (repeat, repeats) = mpsc::channel(1);
                spawn(probe(Arc::clone(config), server, channel.into(), repeats));
                Self::Probing(repeat)
            }
            _ => Self::Deaf,
        };
    }
}

/// Where this fails, it is as if nothing had arrived.
async fn probe(
    config: Arc<Config>,
    (server, latency): (usize, Duration),
    channel: String,
    mut repeats: mpsc::Receiver<()>,
) -> Result<(), Error> {
    let (clock, statement) = (&config.clock, format!("NOTIFY \"{channel}\""));
    let mut connection = Connection::open(&config, server, 0, latency).await?;
    for _ in 0..PROBES {
        connection.query(&statement).await?;
        if clock.within(PROBE_TIMEOUT, repeats.recv()).await != Some(Some(())) {
            break;
        }
        // At random, so that it does not keep step with a waiter's polls.
        let pause = Duration::from_millis(config.random.bits() % 100);
        clock.sleep_until(clock.now().after(pause)).await;
    }
    Ok(())
}
