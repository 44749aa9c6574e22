//! Opens sessions through the relay.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast;
use zookeeper_client::{Client, Connector, Error};

use super::{relay::Relay, spawn, timeout::SessionTimeout};
use crate::backend::{
    Failure,
    zookeeper::{Config, failure::from_error},
};

/// Tells of each failure to connect that a retry would not cure.
pub(super) type Refusals = broadcast::Sender<Failure>;

/// How often the relay's address is repeated in the list of servers. The library doubles its backoff after each round
/// through its list, without limit: after an outage of 20 s it would take up to 20 s more to be
/// back. In a longer list the rounds are fewer, and the attempts within one close together.
const ROUND: usize = 24;

/// The way to some servers.
#[derive(Debug)]
pub(super) struct Dialer {
    relay: Arc<Relay>,
    refusals: Refusals,
    /// Of the first session that it opens. Later ones are short-lived probes.
    pub(super) timeout: Arc<SessionTimeout>,
}

impl Dialer {
    /// `servers` is a list of `host:port`.
    pub(super) fn new(config: &Config, servers: &str, refusals: Refusals) -> Result<Self, Failure> {
        let timeout = Arc::new(SessionTimeout::new(config.clock.clone()));
        let relay = Relay::start(config, servers, refusals.clone(), Arc::clone(&timeout))?;
        Ok(Self {
            relay: Arc::new(relay),
            refusals,
            timeout,
        })
    }

    /// Uses a connection beside that of the session.
    pub(super) async fn estimate_window(&self) -> Result<Duration, Failure> {
        self.relay.estimate_window().await
    }

    /// The settings of a session, to be completed and passed to this dialer.
    pub(super) fn connector(&self) -> Connector {
        self.relay.admit(Client::connector())
    }

    /// Retries until the session's timeout.
    pub(super) async fn connect(&self, connector: Connector) -> Result<Client, Failure> {
        self.open(connector, ROUND).await
    }

    /// Makes one attempt.
    pub(super) async fn try_connect(&self, connector: Connector) -> Result<Client, Failure> {
        self.open(connector.with_fail_eagerly(), 1).await
    }

    async fn open(&self, connector: Connector, round: usize) -> Result<Client, Failure> {
        let addresses = vec![self.relay.address.to_string(); round].join(",");
        let mut refusals = self.refusals.subscribe();
        tokio::select! { biased;
            Ok(refusal) = refusals.recv() => Err(refusal),
            // The relay keeps its port for as long as the library may connect to it.
            client = spawn::connect(connector, &addresses, Arc::clone(&self.relay)) => {
                client.map_err(refused)
            }
        }
    }
}

/// The silence after which the client library reconnects. The relay detects a dead connection
/// itself, so a slow server gets the library's default share of the session.
pub(super) fn silence_timeout(config: &Config) -> Duration {
    config.call_timeout.max(config.session_timeout / 5 * 2)
}

fn refused(error: Error) -> Failure {
    match error {
        Error::AuthFailed => from_error(error),
        error => Failure::unavailable(format!("cannot open a session: {error}")).with_source(error),
    }
}
