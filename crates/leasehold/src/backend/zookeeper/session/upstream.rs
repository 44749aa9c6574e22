//! The servers' side of the [relay](super::relay): which one gets a connection, and when.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{
    dialer::{Refusals, silence_timeout},
    forward::forward,
    relay::{frame, read_frame},
    timeout::SessionTimeout,
    window,
};
use crate::{
    backend::{
        Failure,
        common::{
            connection::{
                net,
                stall::{self, Observed, StallDetector},
                tls,
            },
            settings::address::host_and_port,
        },
        hedge,
        zookeeper::Config,
    },
    clock::Clock,
    random::Random,
    sync::Mutex,
};

/// The opcode of `closeSession`.
const CLOSE: i32 = -11;

/// How long a connection waits to resume its session. After longer, the library may have given up.
const LONGEST_HOLD: Duration = Duration::from_secs(2);

/// The pauses in milliseconds before a connection is tried again that a server has closed at once.
const REDIALS: [u64; 3] = [20, 80, 250];

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection, and the response to its connect request.
type Opened = (Observed<Box<dyn Stream>>, Vec<u8>);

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

    /// Estimates the sync window at whichever server responds.
    pub(super) async fn estimate_window(&self) -> Option<Duration> {
        let negotiate = |asked| async move {
            let attempt = |at| async move { try_session(&mut self.dial(at).await?, asked).await };
            let first = || self.race(self.next.load(Ordering::Relaxed), attempt);
            let clock = Clock::system();
            let found = timeout(self.connect_timeout, stall::replacement(&clock, first));
            found.await.map(|(_, granted)| granted)
        };
        window::estimate(negotiate).await.ok()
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
            let Some((asked, _)) = resumed else {
                let response = self.greet(at, exchange(&mut server, hello)).await?;
                return forward(client, server, &response).await.map(|()| None);
            };
            let offered = self.greet(at, try_session(&mut server, asked)).await?;
            let wait = self.session_timeout.lower(offered);
            if !wait.is_zero() {
                // Another server may still grant the old timeout.
                self.next.store(at + 1, Ordering::Relaxed);
                return Ok(Some(wait));
            }
            // Servers limit the connections from one address.
            drop(server);
            let (server, response) = self.resume(at, &stalls, hello).await?;
            forward(client, server, &response).await.map(|()| None)
        };
        tokio::select! { biased;
            ended = joined => ended,
            (next, ()) = stalls.overtaken(&clock, probe) => {
                self.next.store(next, Ordering::Relaxed);
                Ok(None)
            }
        }
    }

    /// Sends `hello` to the server `at` once the sync window is current, so that every later response
    /// is covered by it.
    async fn resume(
        &self,
        at: usize,
        stalls: &Arc<StallDetector>,
        hello: &[u8],
    ) -> io::Result<Opened> {
        let negotiate = |asked| async move {
            let (mut server, response) = self.reconnect(at, stalls, &new_session(asked)).await?;
            close_session(&mut server, &response).await
        };
        let sync_window = &self.session_timeout.window;
        if sync_window.is_estimated() {
            sync_window.set(window::estimate(negotiate).await?);
        }
        let (clock, limit) = (Clock::system(), self.connect_timeout + self.silence_timeout);
        let estimated = clock.now();
        let (server, response) = self.reconnect(at, stalls, hello).await?;
        // Behind a load balancer, another server may have answered the probe.
        if let Some(granted) = granted(&response) {
            self.session_timeout.applied(granted);
        }
        // The servers may have been reconfigured while this process was paused.
        if clock.now() - estimated > limit {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok((server, response))
    }

    /// Sends a connect `request` to the server `at`, which may still count the connection before.
    async fn reconnect(
        &self,
        at: usize,
        stalls: &Arc<StallDetector>,
        request: &[u8],
    ) -> io::Result<Opened> {
        let attempt = || async {
            let mut server = stalls.observe(timeout(self.connect_timeout, self.dial(at)).await??);
            let response = self.greet(at, exchange(&mut server, request)).await?;
            io::Result::Ok((server, response))
        };
        for pause in REDIALS.map(Duration::from_millis) {
            match attempt().await {
                Err(error) if error.kind() != io::ErrorKind::TimedOut => sleep(pause).await,
                opened => return opened,
            }
        }
        attempt().await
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
        try_session(&mut server, Duration::ZERO).await?;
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
        let mut failed = self.failed.lock();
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

/// The timeout and the session ID of a connect request or response, which begin at `offset`.
fn session_of(frame: &[u8], offset: usize) -> Option<(Duration, i64)> {
    let (millis, rest) = frame.get(offset..)?.split_first_chunk()?;
    let session = i64::from_be_bytes(*rest.first_chunk()?);
    Some((
        Duration::from_millis(u32::from_be_bytes(*millis).into()),
        session,
    ))
}

/// The timeout that a connect `response` grants; `None` if the session has expired.
fn granted(response: &[u8]) -> Option<Duration> {
    // It follows the protocol version.
    Some(session_of(response, 4).filter(|it| it.1 != 0)?.0)
}

/// Opens a session, asks to close it, and returns the timeout that it was granted.
async fn try_session(server: &mut impl Stream, asked: Duration) -> io::Result<Duration> {
    let response = exchange(server, &new_session(asked)).await?;
    close_session(server, &response).await
}

/// The connect request for a new session.
fn new_session(asked: Duration) -> Vec<u8> {
    let millis = i32::try_from(asked.as_millis()).unwrap_or(i32::MAX);
    // Protocol version, last zxid and session ID are zero; so are password and flag.
    let (timeout, password) = (millis.to_be_bytes(), frame(&[0; 16]));
    frame(&[&[0; 12][..], &timeout, &[0; 8], &password, &[0]].concat())
}

/// Asks to close the session of a connect `response`, and returns its timeout.
async fn close_session(server: &mut impl Stream, response: &[u8]) -> io::Result<Duration> {
    let close = [1_i32.to_be_bytes(), CLOSE.to_be_bytes()].concat();
    server.write_all(&frame(&close)).await?;
    server.flush().await?;
    Ok(granted(response).ok_or(io::ErrorKind::InvalidData)?)
}

async fn exchange(server: &mut impl Stream, request: &[u8]) -> io::Result<Vec<u8>> {
    server.write_all(request).await?;
    server.flush().await?;
    read_frame(server).await
}

/// Starts at a random address, because a frozen server of an ensemble still accepts connections.
async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let first = Random::system().bits() as u16;
    let server = net::race_from(first.into(), host, port, TcpStream::connect).await?;
    server.set_nodelay(true).map(|()| server)
}
