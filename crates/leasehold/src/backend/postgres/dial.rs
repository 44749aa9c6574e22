//! Finding the server that takes locks, and whether a connection pool stands before it.

use std::{net::SocketAddr, time::Duration};

use sqlx::{
    ConnectOptions,
    postgres::{PgConnectOptions, PgListener, PgPoolOptions},
};
use tokio::net::TcpStream;

use super::{config::Config, failure, schema};
use crate::{
    backend::{
        Failure, Sent,
        common::{net, sql::TIMED_OUT},
    },
    error::ErrorKind,
};

/// A connection to a server that has the table.
#[derive(Debug)]
pub(super) struct Dialed {
    pub(super) connection: PgListener,
    /// Which of the servers it is.
    pub(super) server: usize,
    /// The server itself answers. What else does may be a pool that swallows notifications.
    pub(super) is_direct: bool,
}

/// For how long the reason is looked for why no connection came about.
const INQUIRY: Duration = Duration::from_secs(1);

/// Connects to the first server that takes locks, `first` being tried first.
pub(super) async fn dial(config: &Config, first: usize) -> Result<Dialed, Failure> {
    let count = config.servers.len();
    let mut reason = None;
    for server in (first..count).chain(0..first) {
        match dial_one(config, server).await {
            Ok(dialed) => return Ok(dialed),
            // That one is away says less than that another refuses.
            Err(failure) if failure.kind() == ErrorKind::Unavailable && reason.is_some() => {}
            Err(failure) => reason = Some(failure),
        }
    }
    Err(reason.unwrap_or_else(|| Failure::invalid("the URL names no server")))
}

async fn dial_one(config: &Config, server: usize) -> Result<Dialed, Failure> {
    let failed = |error| failure::from(error, Sent::No).0;
    let mut options = config.server(server);
    let peer = config
        .clock
        .within(config.connect_timeout, reach(&mut options));
    let peer = peer.await.unwrap_or(Err(TIMED_OUT)).map_err(failed)?;
    let pool = PgPoolOptions::new()
        .max_connections(1)
        .max_lifetime(None)
        .idle_timeout(None)
        .acquire_timeout(config.connect_timeout)
        .connect_lazy_with(options.clone());
    let mut connected = PgListener::connect_with(&pool).await;
    if let Err(sqlx::Error::PoolTimedOut) = connected
        && let Some(Err(reason)) = config.clock.within(INQUIRY, options.connect()).await
    {
        connected = Err(reason);
    }
    let mut connection = connected.map_err(failed)?;
    // Nothing but the session connects again, and then tells everybody.
    connection.eager_reconnect(false);
    let prepared = schema::prepare(&mut connection, config, &options);
    let prepared = config.clock.within(config.call_timeout, prepared).await;
    let address = prepared.unwrap_or_else(|| Err(failed(TIMED_OUT)))?;
    // Over a socket in the file system only the port tells them apart.
    let is_direct = match peer {
        Some(peer) => address.ip() == peer.ip() && address.port() == peer.port(),
        None => address.port() == options.get_port(),
    };
    Ok(Dialed {
        connection,
        server,
        is_direct,
    })
}

/// Pins `options` to the first address that accepts a connection; `None` for a Unix socket. `sqlx`
/// would try them one by one, and retry a refused connection without saying so.
pub(super) async fn reach(
    options: &mut PgConnectOptions,
) -> Result<Option<SocketAddr>, sqlx::Error> {
    if options.get_socket().is_some() || options.get_host().starts_with('/') {
        return Ok(None);
    }
    // `hostaddr` has no getter, and `to_url_lossy` panics on unusual hosts and users.
    let url = options.clone().host("h").username("u").to_url_lossy();
    let address = url.query_pairs().find(|(key, _)| key == "hostaddr");
    let host = address.as_ref().map_or(options.get_host(), |it| &it.1);
    let stream = net::race(host, options.get_port(), TcpStream::connect).await?;
    let peer = stream.peer_addr()?;
    *options = options.clone().hostaddr(peer.ip());
    Ok(Some(peer))
}
