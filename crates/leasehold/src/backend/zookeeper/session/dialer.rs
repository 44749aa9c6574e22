//! Opens sessions through the relay, or directly if the process may not listen.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast;
use zookeeper_client::{Client, Connector, Error};

use super::{relay::Relay, spawn, timeout::SessionTimeout, window};
use crate::backend::{
    Failure,
    common::warnings,
    zookeeper::{Config, failure::from_error},
};

/// Tells of each failure to connect that a retry would not cure.
pub(super) type Refusals = broadcast::Sender<Failure>;

/// How long the list of servers is made by repeating it. The library doubles its backoff after each round
/// through its list, without limit: after an outage of 20 s it would take up to 20 s more to be
/// back. In a longer list the rounds are fewer, and the attempts within one close together.
const ROUND: usize = 24;

/// The way to some servers.
#[derive(Debug)]
pub(super) struct Dialer {
    /// What the client library connects to.
    addresses: String,
    relay: Option<Arc<Relay>>,
    refusals: Refusals,
    /// Of the first session that it opens. Later ones are short-lived probes.
    pub(super) timeout: Arc<SessionTimeout>,
}

impl Dialer {
    /// `servers` is a list of `host:port`.
    pub(super) fn new(config: &Config, servers: &str, refusals: Refusals) -> Result<Self, Failure> {
        let timeout = Arc::new(SessionTimeout::new(config.clock.clone()));
        let relay = Relay::start(config, servers, refusals.clone(), Arc::clone(&timeout));
        let (addresses, relay) = match relay {
            Ok(relay) => (relay.address.to_string(), Some(Arc::new(relay))),
            Err(failure) if config.tls => return Err(failure),
            Err(failure) => {
                warnings::advise(format!(
                    "connecting to ZooKeeper directly, which detects a dead connection later: \
                     {failure}"
                ));
                (servers.into(), None)
            }
        };
        Ok(Self {
            addresses,
            relay,
            refusals,
            timeout,
        })
    }

    /// Learns the timeout and the sync window after a reconnect from extra sessions, unless the relay
    /// has done that before it. The client library reports only the first timeout.
    pub(super) async fn recheck(&self) -> Result<(), Failure> {
        if self.relay.is_none() {
            let connector = self.connector().with_session_timeout(self.timeout.get());
            let granted = self.connect(connector).await?.session_timeout();
            self.timeout.applied(granted);
            if self.timeout.window.is_estimated() {
                self.timeout.window.set(self.estimate_window().await?);
            }
        }
        Ok(())
    }

    /// Uses a connection beside that of the session.
    pub(super) async fn estimate_window(&self) -> Result<Duration, Failure> {
        if let Some(relay) = &self.relay {
            return relay.estimate_window().await;
        }
        let connect = |timeout: Duration| async move {
            let connector = self.connector().with_session_timeout(timeout);
            // The longest that the client library allows for a response.
            let connector = connector.with_connection_timeout(timeout * 3 / 5);
            Ok::<_, Failure>(self.connect(connector).await?.session_timeout())
        };
        let negotiate = |timeout| async move {
            match connect(timeout).await {
                Ok(granted) => Ok(granted),
                Err(_) => connect(timeout).await,
            }
        };
        Box::pin(window::estimate(negotiate)).await
    }

    /// The settings of a session, to be completed and passed to this dialer.
    pub(super) fn connector(&self) -> Connector {
        match &self.relay {
            Some(relay) => relay.admit(Client::connector()),
            None => Client::connector(),
        }
    }

    /// Retries until the session's timeout.
    pub(super) async fn connect(&self, connector: Connector) -> Result<Client, Failure> {
        let count = self.addresses.split(',').count();
        self.open(connector, ROUND.div_ceil(count)).await
    }

    /// Makes one attempt.
    pub(super) async fn try_connect(&self, connector: Connector) -> Result<Client, Failure> {
        self.open(connector.with_fail_eagerly(), 1).await
    }

    async fn open(&self, connector: Connector, round: usize) -> Result<Client, Failure> {
        let addresses = vec![&*self.addresses; round].join(",");
        let mut refusals = self.refusals.subscribe();
        tokio::select! { biased;
            Ok(refusal) = refusals.recv() => Err(refusal),
            // The relay keeps its port for as long as the library may connect to it.
            client = spawn::connect(connector, &addresses, self.relay.clone()) => {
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
