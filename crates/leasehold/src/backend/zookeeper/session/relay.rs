//! The transport of `zookeeper-client`, which connects to a relay on the loopback interface.
//!
//! The library takes no custom transport. It waits for one server at a time, cannot tell a slow
//! server from a dead connection, and its TLS would add a second crypto provider, aws-lc. The relay
//! races the servers, closes a dead connection, and reads the certificate files for each new one.
//!
//! Any local user can reach the relay's port. So it dials a server only for a connection that shows
//! a random secret, which the library sends as its first `auth` request, without awaiting a reply.

use std::{
    collections::VecDeque,
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split},
    net::{TcpListener, TcpStream},
    runtime,
    sync::oneshot,
    task::JoinSet,
    time::{sleep, timeout},
};
use zookeeper_client::Connector;

use super::dialer::{Refusals, silence_timeout};
use crate::{
    backend::{
        Failure,
        common::{
            address::host_and_port,
            net,
            stall::{self, StallDetector},
            tls,
        },
        hedge,
        zookeeper::Config,
    },
    clock::Clock,
    random::Random,
};

/// The `auth` scheme of the secret, which no server sees.
const SCHEME: &str = "leasehold";

/// The opcode of `auth`.
const AUTH: u32 = 100;

/// The opcode of `closeSession`.
const CLOSE: i32 = -11;

/// The limit for the two frames that are read before the secret is checked.
const LONGEST_FRAME: usize = 256;

/// How many connections may wait to show the secret. Beyond that, the oldest is closed.
const PENDING: usize = 32;

/// A listening relay, until it is dropped.
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    secret: u128,
    /// Ends its thread.
    _stop: oneshot::Sender<()>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The servers behind a relay.
struct Upstream {
    servers: Vec<(String, u16)>,
    /// The server to try first.
    next: AtomicUsize,
    #[cfg(feature = "zookeeper-tls")]
    tls: Option<tls::Tls>,
    connect_timeout: Duration,
    silence_timeout: Duration,
    /// How many connections in a row have failed, and the last refusal among them.
    failed: Mutex<(usize, Option<Failure>)>,
    refusals: Refusals,
}

impl Relay {
    /// It has its own thread, because the caller's runtime need not have an I/O driver.
    pub(super) fn start(
        config: &Config,
        servers: &str,
        refusals: Refusals,
    ) -> Result<Self, Failure> {
        let failed = |error| Failure::unavailable(format!("cannot listen on 127.0.0.1: {error}"));
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        // A sandbox may allow the listener, and filter the loopback interface.
        std::net::TcpStream::connect_timeout(&address, hedge::DELAY).map_err(failed)?;
        let servers = servers.split(',').filter_map(host_and_port);
        let upstream = Arc::new(Upstream {
            servers: Vec::from_iter(servers.map(|it| (it.0.into(), it.1.unwrap_or(2181)))),
            next: AtomicUsize::new(config.random.bits() as u16 as usize),
            #[cfg(feature = "zookeeper-tls")]
            tls: config.tls.then(|| config.certificates.clone()),
            connect_timeout: config.connect_timeout,
            silence_timeout: silence_timeout(config),
            failed: Mutex::default(),
            refusals,
        });
        // Never the configured source, which may be seeded.
        let secret = Random::system().wide();
        let (stop, stopped) = oneshot::channel();
        let relay = async move {
            let listener = TcpListener::from_std(listener)?;
            tokio::select! { biased; _ = stopped => {} () = serve(listener, secret, upstream) => {} }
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
            _stop: stop,
        })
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

async fn serve(listener: TcpListener, secret: u128, upstream: Arc<Upstream>) {
    let (mut pending, mut open) = (JoinSet::new(), JoinSet::new());
    let mut oldest_first = VecDeque::new();
    loop {
        tokio::select! { biased;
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
    let connect = read_frame(&mut client).await?;
    let auth = read_frame(&mut client).await?;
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

async fn read_frame(stream: &mut (impl AsyncRead + Send + Unpin)) -> Option<Vec<u8>> {
    let length = usize::try_from(stream.read_u32().await.ok()?).ok();
    let mut bytes = vec![0; length.filter(|it| *it <= LONGEST_FRAME)?];
    stream.read_exact(&mut bytes).await.ok()?;
    Some(bytes)
}

/// Starts at a random address, because a frozen server of an ensemble still accepts connections.
async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let first = Random::system().bits() as u16;
    let server = net::race_from(first.into(), host, port, TcpStream::connect).await?;
    server.set_nodelay(true).map(|()| server)
}

/// `bytes` after their length.
fn frame(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

impl Upstream {
    /// Joins `client` to a server, until either closes or a probe overtakes the connection.
    async fn forward(&self, client: &mut TcpStream, hello: Vec<u8>) -> io::Result<()> {
        // Only the winner gets the request: a session moves to whichever server sees it last.
        let dial = |at| async move {
            self.dial(at)
                .await
                .inspect_err(|error| self.record(Some(error)))
        };
        let Some((at, server)) = self.race(self.next.load(Ordering::Relaxed), dial).await else {
            return Ok(());
        };
        let (clock, stalls) = (Clock::system(), Arc::<StallDetector>::default());
        let probe = || self.race(at + 1, |at| self.probe(at));
        tokio::select! { biased;
            ended = self.join(client, stalls.observe(server), at, &hello) => ended,
            (next, ()) = stalls.overtaken(&clock, probe) => {
                self.next.store(next, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// The first server at which `attempt` succeeds, beginning with `first`.
    async fn race<T: Send, F: Future<Output = io::Result<T>> + Send>(
        &self,
        first: usize,
        attempt: impl Fn(usize) -> F + Send + Sync,
    ) -> Option<(usize, T)> {
        let (clock, count) = (Clock::system(), self.servers.len());
        let attempt = |step: usize| {
            let at = (first + step) % count;
            let attempt = attempt(at);
            async move { attempt.await.map(|found| (at, found)) }
        };
        let found = stall::race(&clock, hedge::DELAY / 2, count, attempt);
        timeout(self.connect_timeout, found).await.ok()?
    }

    async fn dial(&self, at: usize) -> io::Result<Box<dyn Stream>> {
        let (host, port) = &self.servers[at];
        #[cfg(feature = "zookeeper-tls")]
        if let Some(tls) = &self.tls {
            let config = tls.client_config().await.map_err(io::Error::other)?;
            let server = tls::handshake(config, host, connect(host, *port).await?).await?;
            return Ok(Box::new(tls::Alerting::new(server)));
        }
        Ok(Box::new(connect(host, *port).await?))
    }

    /// Opens and closes a session. Unlike a handshake, that queues behind a slow server's writes.
    async fn probe(&self, at: usize) -> io::Result<()> {
        // Protocol version, last zxid, timeout and session ID are zero; so are password and flag.
        let connect = [&[0; 24][..], &frame(&[0; 16]), &[0]].concat();
        let close = [1_i32.to_be_bytes(), CLOSE.to_be_bytes()].concat();
        let mut server = self.dial(at).await?;
        server.write_all(&frame(&connect)).await?;
        server.flush().await?;
        read_frame(&mut server)
            .await
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        server.write_all(&frame(&close)).await?;
        server.flush().await?;
        // A server may disconnect instead.
        read_frame(&mut server).await;
        Ok(())
    }

    async fn join(
        &self,
        client: &mut TcpStream,
        mut server: impl Stream,
        at: usize,
        hello: &[u8],
    ) -> io::Result<()> {
        self.next.store(at + 1, Ordering::Relaxed);
        let greet = async {
            server.write_all(hello).await?;
            server.flush().await?;
            // In TLS 1.3, this is where a client certificate is refused.
            server.read_u8().await
        };
        let greeted = timeout(self.silence_timeout, greet).await;
        let greeted = greeted.unwrap_or_else(|elapsed| Err(elapsed.into()));
        self.record(greeted.as_ref().err());
        let first = greeted?;
        self.next.store(at, Ordering::Relaxed);
        client.set_nodelay(true)?;
        client.write_u8(first).await?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = split(server);
        tokio::select! { biased;
            ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
            ended = copy(&mut from_client, &mut to_server) => ended.map(drop),
        }
    }

    /// Reports a refusal once no other server has accepted a connection either.
    fn record(&self, error: Option<&io::Error>) {
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let (count, last) = std::mem::take(&mut *failed);
        let Some(error) = error else {
            return;
        };
        tracing::debug!(target: "leasehold", %error, "cannot connect");
        let refusal = tls::refusal(error).or(last);
        if count + 1 < self.servers.len() {
            *failed = (count + 1, refusal);
        } else if let Some(refusal) = refusal {
            let _ = self.refusals.send(refusal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_connection_with_the_secret_reaches_a_server() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap().to_string();
        let config = Config::from_url(&format!("zookeeper://{address}")).unwrap();
        let relay = Relay::start(&config, &address, Refusals::new(1)).unwrap();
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
