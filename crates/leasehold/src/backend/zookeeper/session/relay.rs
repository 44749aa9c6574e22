//! The transport of `zookeeper-client`, which connects to a relay on the loopback interface.
//!
//! The library takes no custom transport. It waits for one server at a time, cannot tell a slow
//! server from a dead connection, and its TLS would add a second crypto provider, aws-lc. The relay
//! races the servers, closes a dead connection, reads the certificate files for each new one, and
//! checks the [timeout](super::timeout) and the [sync window](super::window) before a session is resumed.
//!
//! Any local user can reach the relay's port. So it dials a server only for a connection that shows
//! a random secret, which the library sends as its first `auth` request, without awaiting a reply.

use std::{
    collections::VecDeque,
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    thread,
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime,
    sync::{mpsc, oneshot},
    time::sleep,
};
use zookeeper_client::Connector;

use super::{dialer::Refusals, timeout::SessionTimeout, upstream::Upstream};
use crate::{
    backend::{Failure, hedge, zookeeper::Config},
    random::Random,
    task::JoinSet,
};

/// The `auth` scheme of the secret, which no server sees.
const SCHEME: &str = "leasehold";

/// The opcode of `auth`.
const AUTH: u32 = 100;

/// The limit for the frames that the relay reads, two of them before the secret is checked.
const LONGEST_FRAME: usize = 256;

/// How many connections may wait to show the secret. Beyond that, the oldest is closed.
const PENDING: usize = 32;

/// A listening relay, until it is dropped.
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    secret: u128,
    /// Dropping it ends the thread.
    estimates: mpsc::UnboundedSender<Estimate>,
}

/// Who waits for an estimate of the sync window.
type Estimate = oneshot::Sender<Option<Duration>>;

impl Relay {
    /// It has its own thread, because the caller's runtime need not have an I/O driver.
    pub(super) fn start(
        config: &Config,
        servers: &str,
        refusals: Refusals,
        session_timeout: Arc<SessionTimeout>,
    ) -> Result<Self, Failure> {
        let failed = |error| {
            Failure::unavailable(format!("cannot listen on 127.0.0.1: {error}"))
                .with_hint("let this process listen and connect on the loopback interface")
        };
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        // A sandbox may allow the listener, and filter the loopback interface.
        std::net::TcpStream::connect_timeout(&address, hedge::DELAY).map_err(failed)?;
        let upstream = Arc::new(Upstream::new(config, servers, refusals, session_timeout));
        // Never the configured source, which may be seeded.
        let secret = Random::system().wide();
        let (estimates, wanted) = mpsc::unbounded_channel();
        let relay = async move {
            let listener = TcpListener::from_std(listener)?;
            serve(listener, secret, upstream, wanted).await;
            io::Result::Ok(())
        };
        let run = || {
            runtime::Builder::new_current_thread()
                .enable_all()
                .build()?
                .block_on(relay)
        };
        thread::Builder::new()
            .name("leasehold-zk".into())
            .spawn(run)
            .map_err(failed)?;
        Ok(Self {
            address,
            secret,
            estimates,
        })
    }

    /// The client library would allow a probe with a short session too little time for a response.
    pub(super) async fn estimate_window(&self) -> Result<Duration, Failure> {
        let (sender, estimate) = oneshot::channel();
        let _ = self.estimates.send(sender);
        let failed = || Failure::unavailable("cannot open a session to estimate the sync window");
        estimate.await.ok().flatten().ok_or_else(failed)
    }

    /// Makes a new `connector` show the secret.
    pub(super) fn admit(&self, connector: Connector) -> Connector {
        connector.with_auth(SCHEME, &self.secret.to_be_bytes())
    }
}

/// Without the secret.
impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Relay").field(&self.address).finish()
    }
}

async fn serve(
    listener: TcpListener,
    secret: u128,
    upstream: Arc<Upstream>,
    mut wanted: mpsc::UnboundedReceiver<Estimate>,
) {
    let (mut pending, mut open) = (JoinSet::new(), JoinSet::new());
    let mut oldest_first = VecDeque::new();
    loop {
        tokio::select! { biased;
            estimate = wanted.recv() => {
                let (Some(estimate), upstream) = (estimate, Arc::clone(&upstream)) else { return };
                open.spawn(async move {
                    let _ = estimate.send(upstream.estimate_window().await);
                    Ok(())
                });
            }
            Some(done) = pending.join_next() => if let Ok(Some((mut client, hello))) = done {
                let upstream = Arc::clone(&upstream);
                open.spawn(async move {
                    let _ = upstream.forward(&mut client, hello).await;
                    // Closing alone sends nothing while a forked child has the descriptor.
                    client.shutdown().await
                });
            },
            Some(_) = open.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => {
                    oldest_first.push_back(pending.spawn(authenticate(client, secret)));
                    let excess = oldest_first.len().saturating_sub(PENDING);
                    oldest_first.drain(..excess).for_each(|it| it.abort());
                }
                // Out of descriptors, for example.
                Err(_) => sleep(Duration::from_millis(100)).await,
            },
        }
    }
}

/// Reads the connect request and the secret. Returns what the server gets in their place.
async fn authenticate(mut client: TcpStream, secret: u128) -> Option<(TcpStream, Vec<u8>)> {
    let connect = read_frame(&mut client).await.ok()?;
    let auth = read_frame(&mut client).await.ok()?;
    let (xid, _) = auth.split_first_chunk::<4>()?;
    let (_, shown) = auth.split_last_chunk::<16>()?;
    if u128::from_be_bytes(*shown) != secret {
        return None;
    }
    // The library awaits a reply. Every server accepts the scheme `ip`, and learns nothing from it.
    let (opcode, kind) = (AUTH.to_be_bytes(), [0; 4]);
    let harmless = [&xid[..], &opcode, &kind, &frame(b"ip"), &frame(b"")].concat();
    Some((client, [frame(&connect), frame(&harmless)].concat()))
}

pub(super) async fn read_frame(
    stream: &mut (impl AsyncRead + Send + Unpin),
) -> io::Result<Vec<u8>> {
    let length = usize::try_from(stream.read_u32().await?).ok();
    let length = length.filter(|it| *it <= LONGEST_FRAME);
    let mut bytes = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// `bytes` after their length.
pub(super) fn frame(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::clock::Clock;

    #[tokio::test]
    async fn only_a_connection_with_the_secret_reaches_a_server() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap().to_string();
        let config = Config::from_url(&format!("zookeeper://{address}")).unwrap();
        let session_timeout = Arc::new(SessionTimeout::new(Clock::system()));
        let relay = Relay::start(&config, &address, Refusals::new(1), session_timeout).unwrap();
        let send = async |bytes: Vec<u8>| {
            let mut client = TcpStream::connect(relay.address).await.unwrap();
            client.write_all(&bytes).await.unwrap();
            client
        };
        let showing = |secret: u128| [frame(b"connect"), frame(&secret.to_be_bytes())].concat();
        let mut idle = send(Vec::new()).await;
        for _ in 0..PENDING {
            for bytes in [showing(relay.secret ^ 1), vec![0; 8], b"dump".to_vec()] {
                let mut client = send(bytes).await;
                tokio::select! { biased;
                    _ = server.accept() => panic!("a connection without the secret was forwarded"),
                    read = client.read_u8() => drop(read.unwrap_err()),
                }
            }
        }
        let closed = timeout(Duration::from_secs(60), idle.read_u8()).await;
        closed.expect("idle connections are bounded").unwrap_err();
        let _client = send(showing(relay.secret)).await;
        let forwarded = timeout(Duration::from_secs(60), server.accept()).await;
        forwarded.unwrap().unwrap();
    }
}
