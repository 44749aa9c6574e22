//! Opens sessions: directly, or through the TLS relay.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::sync::broadcast;
use zookeeper_client::{Client, Connector, Error};

#[cfg(feature = "zookeeper-tls")]
use super::relay::Relay;
use super::spawn;
use crate::{
    backend::{
        Failure,
        common::net,
        zookeeper::{Config, failure::from_error},
    },
    clock::Clock,
};

/// Tells of each failure to connect that a retry would not cure.
pub(super) type Refusals = broadcast::Sender<Failure>;

#[cfg(not(feature = "zookeeper-tls"))]
type Relay = ();

/// The way to some servers.
#[derive(Debug)]
pub(super) struct Dialer {
    /// What the client library connects to.
    addresses: String,
    relay: Option<Arc<Relay>>,
    refusals: Refusals,
}

impl Dialer {
    /// `servers` is a list of `host:port`.
    pub(super) async fn new(
        config: &Config,
        servers: &str,
        refusals: Refusals,
    ) -> Result<Self, Failure> {
        let (addresses, relay) = match config.tls {
            #[cfg(feature = "zookeeper-tls")]
            true => {
                let relay = Relay::start(config, servers, refusals.clone()).await?;
                (relay.address.to_string(), Some(Arc::new(relay)))
            }
            _ => (net::reachable(servers).await, None),
        };
        Ok(Self {
            addresses,
            relay,
            refusals,
        })
    }

    /// The settings of a session, to be completed and passed to this dialer.
    pub(super) fn connector(&self) -> Connector {
        match &self.relay {
            #[cfg(feature = "zookeeper-tls")]
            Some(relay) => relay.admit(Client::connector()),
            _ => Client::connector(),
        }
    }

    /// Tries the servers in turn, until the session's timeout.
    ///
    /// The library starts at a random server and waits for it, so several sessions race. The relay
    /// races the servers itself.
    pub(super) async fn connect(
        &self,
        connector: impl Fn() -> Connector + Send + Sync,
    ) -> Result<Client, Failure> {
        let (count, delay) = match (&self.relay, self.addresses.contains(',')) {
            (Some(_), _) => (1, net::HEDGE_DELAY),
            (None, false) => (2, net::HEDGE_DELAY),
            (None, true) => (10, net::HEDGE_DELAY / 3),
        };
        let addresses = patiently(&self.addresses);
        // A failure is final too: that attempt has tried every server.
        let attempt = |_| async { Ok::<_, Infallible>(self.open(connector(), &addresses).await) };
        let first = net::staggered(&Clock::system(), delay, count, attempt).await;
        first.unwrap_or_else(|_| Err(refused(Error::NoHosts)))
    }

    /// Tries each address once.
    pub(super) async fn try_connect(&self, connector: Connector) -> Result<Client, Failure> {
        let connector = connector.with_fail_eagerly();
        self.open(connector, &self.addresses).await
    }

    async fn open(&self, connector: Connector, addresses: &str) -> Result<Client, Failure> {
        let mut refusals = self.refusals.subscribe();
        tokio::select! { biased;
            Ok(refusal) = refusals.recv() => Err(refusal),
            // The relay keeps its port for as long as the library may connect to it.
            client = spawn::connect(connector, addresses, self.relay.clone()) => {
                client.map_err(refused)
            }
        }
    }
}

/// The silence after which the client library reconnects. The relay detects a dead connection
/// itself, so there a slow server gets the library's default share of the session.
pub(super) fn silence_timeout(config: &Config) -> Duration {
    match config.tls {
        true => config.call_timeout.max(config.session_timeout / 5 * 2),
        false => config.call_timeout,
    }
}

/// The same servers, named several times over. The library pauses twice as long after each round
/// through its list, without limit: after an outage of 20 s it would take up to 20 s more to be
/// back. In a longer list the rounds are fewer, and the tries within one close together.
fn patiently(servers: &str) -> String {
    const ROUND: usize = 24;
    let count = servers.split(',').count();
    vec![servers; ROUND.div_ceil(count)].join(",")
}

fn refused(error: Error) -> Failure {
    match error {
        Error::AuthFailed => from_error(error),
        error => Failure::unavailable(format!("cannot open a session: {error}")).with_source(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_through_the_servers_is_long() {
        assert_eq!(patiently("a:1,b:2,c:3").split(',').count(), 24);
        assert_eq!(patiently("a:1").split(',').count(), 24);
        let many = vec!["a:1"; 30].join(",");
        assert_eq!(patiently(&many), many);
    }
}
