//! The servers' side of the [relay](super::relay): which one gets a connection, and when.

use std::{
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, split},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{
    dialer::{Refusals, silence_timeout},
    relay::{frame, read_frame},
    timeout::SessionTimeout,
};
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

/// The opcode of `closeSession`.
const CLOSE: i32 = -11;

/// How long a connection waits to resume its session. After longer, the library may have given up.
const LONGEST_HOLD: Duration = Duration::from_secs(2);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The servers behind a relay.
pub(super) struct Upstream {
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
    session_timeout: Arc<SessionTimeout>,
}

impl Upstream {
    pub(super) fn new(
        config: &Config,
        servers: &str,
        refusals: Refusals,
        session_timeout: Arc<SessionTimeout>,
    ) -> Self {
        let servers = servers.split(',').filter_map(host_and_port);
        Self {
            servers: Vec::from_iter(servers.map(|it| (it.0.into(), it.1.unwrap_or(2181)))),
            next: AtomicUsize::new(config.random.bits() as u16 as usize),
            #[cfg(feature = "zookeeper-tls")]
            tls: config.tls.then(|| config.certificates.clone()),
            connect_timeout: config.connect_timeout,
            silence_timeout: silence_timeout(config),
            failed: Mutex::default(),
            refusals,
            session_timeout,
        }
    }

    /// Joins `client` to a server, as soon as the guards' deadlines allow that.
    pub(super) async fn forward(&self, client: &mut TcpStream, hello: Vec<u8>) -> io::Result<()> {
        while let Some(wait) = self.try_forward(client, &hello).await? {
            sleep(wait.min(LONGEST_HOLD)).await;
            if wait > LONGEST_HOLD {
                break;
            }
        }
        Ok(())
    }

    /// Joins `client` to a server, until either closes or a probe overtakes the connection. If the
    /// server would shorten the session below a guard's deadline, returns how long to wait instead.
    async fn try_forward(
        &self,
        client: &mut TcpStream,
        hello: &[u8],
    ) -> io::Result<Option<Duration>> {
        // Only the winner gets the request: a session moves to whichever server sees it last.
        let dial = |at| async move {
            self.dial(at)
                .await
                .inspect_err(|error| self.record(Some(error)))
        };
        let Some((at, server)) = self.race(self.next.load(Ordering::Relaxed), dial).await else {
            return Ok(None);
        };
        let (clock, stalls) = (Clock::system(), Arc::<StallDetector>::default());
        let probe = || self.race(at + 1, |at| self.probe(at));
        // Its length, the protocol version and the last zxid come first.
        let resumed = session_of(hello, 16).filter(|it| self.session_timeout.is_resumed_by(it.1));
        let joined = async {
            let mut server = stalls.observe(server);
            if let Some((millis, _)) = resumed {
                let offered = self.greet(at, try_session(&mut server, millis)).await?;
                let wait = self.session_timeout.lower(offered);
                if !wait.is_zero() {
                    // Another server may still grant the old timeout.
                    self.next.store(at + 1, Ordering::Relaxed);
                    return Ok(Some(wait));
                }
                // Servers limit the connections from one address.
                drop(server);
                let next = timeout(self.connect_timeout, dial(at)).await??;
                server = stalls.observe(next);
            }
            let request = async {
                server.write_all(hello).await?;
                server.flush().await?;
                read_frame(&mut server).await
            };
            let response = self.greet(at, request).await?;
            // Behind a load balancer, another server may have answered the probe.
            if let Some(granted) = resumed.and(granted(&response)) {
                self.session_timeout.applied(granted);
            }
            join(client, server, &response).await.map(|()| None)
        };
        tokio::select! { biased;
            ended = joined => ended,
            (next, ()) = stalls.overtaken(&clock, probe) => {
                self.next.store(next, Ordering::Relaxed);
                Ok(None)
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
        let mut server = self.dial(at).await?;
        try_session(&mut server, 0).await?;
        // A server may disconnect instead.
        let _ = read_frame(&mut server).await;
        Ok(())
    }

    /// Awaits the first `exchange` with the server `at`. In TLS 1.3, this is where a client
    /// certificate is refused.
    async fn greet<T>(
        &self,
        at: usize,
        exchange: impl Future<Output = io::Result<T>> + Send,
    ) -> io::Result<T> {
        self.next.store(at + 1, Ordering::Relaxed);
        let greeted = timeout(self.silence_timeout, exchange).await;
        let greeted = greeted.unwrap_or_else(|elapsed| Err(elapsed.into()));
        self.record(greeted.as_ref().err());
        greeted.inspect(|_| self.next.store(at, Ordering::Relaxed))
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

/// Passes on the connect `response`, and then all bytes in both directions.
async fn join(client: &mut TcpStream, server: impl Stream, response: &[u8]) -> io::Result<()> {
    client.set_nodelay(true)?;
    client.write_all(&frame(response)).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = split(server);
    tokio::select! { biased;
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
        ended = copy(&mut from_client, &mut to_server) => ended.map(drop),
    }
}

/// The timeout and the session ID of a connect request or response, which begin at `offset`.
fn session_of(frame: &[u8], offset: usize) -> Option<(u32, i64)> {
    let (millis, rest) = frame.get(offset..)?.split_first_chunk()?;
    let session = i64::from_be_bytes(*rest.first_chunk()?);
    Some((u32::from_be_bytes(*millis), session))
}

/// The timeout that a connect `response` grants; `None` if the session has expired.
fn granted(response: &[u8]) -> Option<Duration> {
    // It follows the protocol version.
    let (millis, _) = session_of(response, 4).filter(|it| it.1 != 0)?;
    Some(Duration::from_millis(millis.into()))
}

/// Opens a session of `millis`, asks to close it, and returns the timeout that it was granted.
async fn try_session(server: &mut impl Stream, millis: u32) -> io::Result<Duration> {
    // Protocol version, last zxid and session ID are zero; so are password and flag.
    let (timeout, password) = (millis.to_be_bytes(), frame(&[0; 16]));
    let connect = [&[0; 12][..], &timeout, &[0; 8], &password, &[0]].concat();
    let close = [1_i32.to_be_bytes(), CLOSE.to_be_bytes()].concat();
    server.write_all(&frame(&connect)).await?;
    server.flush().await?;
    let response = read_frame(server).await?;
    server.write_all(&frame(&close)).await?;
    server.flush().await?;
    Ok(granted(&response).ok_or(io::ErrorKind::InvalidData)?)
}

/// Starts at a random address, because a frozen server of an ensemble still accepts connections.
async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let first = Random::system().bits() as u16;
    let server = net::race_from(first.into(), host, port, TcpStream::connect).await?;
    server.set_nodelay(true).map(|()| server)
}
