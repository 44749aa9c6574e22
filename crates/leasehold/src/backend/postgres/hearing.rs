//! Whether notifications arrive.
//!
//! A connection pool that gives each transaction another connection to the server swallows them,
//! and nobody says so. But the server behind a pool listens at another address. If so, a second
//! connection notifies this one. What a pool swallows arrives at best by chance, beside the answer
//! to a statement; what comes while none is under way has come by right.

use std::{sync::Arc, time::Duration};

use leasehold_core::Instant;

use super::{config::Config, connection::Connection, failure::Error};
use crate::task::spawn;

/// What is known of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hearing {
    /// They arrive.
    Sure,
    /// Something stands between. From this instant on it is worth finding out.
    Unsure(Instant),
    /// One has been sent, and should have come by this instant.
    Asked(Instant),
    /// They do not arrive.
    Deaf,
}

/// Programs that end sooner need not know.
const WHILE: Duration = Duration::from_secs(1);

/// One alone could arrive during a statement, and would prove nothing.
const PROBES: u32 = 20;

/// It only delays a warning: a notification that comes later still ends the polling.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Hearing {
    pub(super) fn new(is_direct: bool, now: Instant) -> Self {
        if is_direct {
            Self::Sure
        } else {
            Self::Unsure(now.after(WHILE))
        }
    }

    pub(super) const fn due(self) -> Option<Instant> {
        match self {
            Self::Unsure(due) | Self::Asked(due) => Some(due),
            Self::Sure | Self::Deaf => None,
        }
    }

    /// The instant has come: what is known now, `channel` being one on which this process listens.
    pub(super) fn go_on(self, config: &Arc<Config>, server: usize, channel: &str) -> Self {
        match self {
            Self::Unsure(_) => {
                spawn(notify(Arc::clone(config), server, channel.to_owned()));
                Self::Asked(config.clock.now().after(PROBE_TIMEOUT))
            }
            Self::Asked(_) => Self::Deaf,
            other => other,
        }
    }
}

/// Where this fails, all stays as if nothing had arrived.
async fn notify(config: Arc<Config>, server: usize, channel: String) -> Result<(), Error> {
    let mut connection = Connection::open(&config, server, 0).await?;
    let statement = format!("SELECT pg_sleep(random() / 10), pg_notify('{channel}', '')");
    for _ in 0..PROBES {
        connection.query(&statement).await?;
    }
    Ok(())
}
