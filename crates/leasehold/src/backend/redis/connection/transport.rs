//! Opens sockets, starts TLS and logs in, with the credentials that are current at that moment.

use std::{fmt, io, pin::Pin, sync::Arc, time::Duration};

use redis::{
    AsyncConnectionConfig, Cmd, ProtocolVersion, PushInfo, RedisConnectionInfo, RedisError,
    RedisResult,
    aio::{MultiplexedConnection, PubSub, SendError},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    backend::{
        Failure,
        common::connection::{net, stall::StallDetector},
        redis::{config::Config, failure, topology::Address},
    },
    task::spawn,
};

/// A socket, or whatever stands in for one.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

/// A stream that is being connected.
pub type Dialed = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// Makes streams in place of the network.
#[derive(Clone)]
pub(in crate::backend::redis) struct Dialer(Arc<dyn Fn() -> Dialed + Send + Sync>);

impl Dialer {
    pub(in crate::backend::redis) fn new(
        dial: impl Fn() -> Dialed + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(dial))
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}

/// An authenticated connection to a server of any role, without the handshake or timeouts.
#[derive(Debug)]
pub(in crate::backend::redis) struct RawConnection {
    pub(in crate::backend::redis) inner: MultiplexedConnection,
    /// Closes the socket when dropped.
    pub(super) driver: DropGuard,
    pub(super) stalls: Arc<StallDetector>,
}

impl RawConnection {
    /// Connects with RESP2.
    pub(in crate::backend::redis) async fn open(config: &Config) -> Result<Self, Failure> {
        Self::start(config, ProtocolVersion::RESP2, AsyncConnectionConfig::new()).await
    }

    /// Connects with RESP3.
    pub(in crate::backend::redis) async fn open_resp3(
        config: &Config,
        on_push: impl Fn(PushInfo) + Send + Sync + 'static,
    ) -> Result<Self, Failure> {
        let settings = AsyncConnectionConfig::new().set_push_sender(move |push: PushInfo| {
            on_push(push);
            Ok::<(), SendError>(())
        });
        Self::start(config, ProtocolVersion::RESP3, settings).await
    }

    async fn start(
        config: &Config,
        protocol: ProtocolVersion,
        settings: AsyncConnectionConfig,
    ) -> Result<Self, Failure> {
        let settings = settings
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let stalls = Arc::<StallDetector>::default();
        let finish = |login, stream| async move {
            let stream = stalls.observe(stream);
            let opened = MultiplexedConnection::new_with_config(&login, stream, settings);
            let (inner, driver) = opened.await?;
            let stop = CancellationToken::new();
            let stopped = stop.clone().cancelled_owned();
            spawn(async move {
                tokio::select! { biased; () = stopped => {} () = driver => {} }
            });
            let driver = stop.drop_guard();
            Ok(Self {
                inner,
                driver,
                stalls,
            })
        };
        Box::pin(log_in(config, protocol, finish)).await
    }
}

/// The second connection that RESP2 needs for notifications.
pub(super) async fn open_pubsub(
    config: &Config,
    stalls: &Arc<StallDetector>,
) -> Result<PubSub, Failure> {
    let finish = |login, stream| async move { PubSub::new(&login, stalls.observe(stream)).await };
    Box::pin(log_in(config, ProtocolVersion::RESP2, finish)).await
}

/// Connects and logs in, unless logins are backing off. `finish` is the client library's part.
async fn log_in<T, F: Future<Output = RedisResult<T>> + Send>(
    config: &Config,
    protocol: ProtocolVersion,
    finish: impl FnOnce(RedisConnectionInfo, Box<dyn Stream>) -> F + Send,
) -> Result<T, Failure> {
    config.check()?;
    let server = config.address.to_string();
    let current = async { config.current_password().await.ok()? };
    let attempt = config.activity.admit_login(&server, current).await?;
    let mut password = None;
    let opened = async {
        // In this order, so that an outage does not run a password command at each attempt.
        let mut stream = dial(config).await?;
        password = config.current_password().await?;
        let login = prepare(config, protocol, &mut stream, password.clone()).await?;
        let opened = finish(login, stream).await;
        opened.map_err(|error| failure::from_handshake(&error))
    };
    let opened = opened.await;
    let password = password.unwrap_or_default();
    attempt.finish(&password, opened.as_ref().err());
    opened.map_err(|it| config.activity.excuse(&password, it))
}

/// What the client library has left to do on `stream`.
async fn prepare(
    config: &Config,
    protocol: ProtocolVersion,
    stream: &mut Box<dyn Stream>,
    password: Option<String>,
) -> Result<RedisConnectionInfo, Failure> {
    let mut login = RedisConnectionInfo::default()
        .set_db(config.database.into())
        .set_protocol(protocol)
        .set_skip_set_lib_name();
    let failed = |error: RedisError| failure::from_handshake(&error);
    match (password, protocol == ProtocolVersion::RESP2) {
        (Some(password), false) => {
            login = login.set_password(password);
            if let Some(username) = &config.username {
                login = login.set_username(username);
            }
        }
        // The client library would report any error of AUTH as a wrong password.
        (Some(password), true) => {
            let mut auth = redis::cmd("AUTH");
            auth.arg(&config.username).arg(password);
            let reply = exchange(stream, &auth).await;
            reply
                .and_then(redis::Value::extract_error)
                .map_err(failed)?;
        }
        // With TLS 1.3 a rejected certificate shows at the first read, which the client library
        // discards unless a request is pending. Any reply will do.
        (None, true) if config.address.has_tls() && config.dialer.is_none() => {
            exchange(stream, &redis::cmd("PING"))
                .await
                .map_err(failed)?;
        }
        (None, _) => {}
    }
    Ok(login)
}

/// Sends a command whose reply is one line, and reads no byte beyond it.
async fn exchange(stream: &mut Box<dyn Stream>, command: &Cmd) -> RedisResult<redis::Value> {
    const LONGEST: usize = 4096;
    stream.write_all(&command.get_packed_command()).await?;
    stream.flush().await?;
    let mut line = Vec::new();
    while !line.ends_with(b"\n") && line.len() < LONGEST {
        line.push(stream.read_u8().await?);
    }
    redis::parse_redis_value(&line)
}

async fn dial(config: &Config) -> Result<Box<dyn Stream>, Failure> {
    let stream = match (&config.dialer, &config.address) {
        (Some(dialer), _) => (dialer.0)().await,
        (None, Address::Tcp { host, port, tls }) => match tls {
            true => dial_tls(config, host, *port).await?,
            false => dial_tcp(config, host, *port).await.map(boxed),
        },
        #[cfg(unix)]
        (None, Address::Unix(path)) => tokio::net::UnixStream::connect(path).await.map(boxed),
        #[cfg(not(unix))]
        (None, Address::Unix(_)) => {
            return Err(Failure::invalid("this system has no Unix sockets"));
        }
    };
    stream.map_err(|error| failure::from_handshake(&RedisError::from(error)))
}

/// Keepalive ends a half-open connection, which a client that only waits for a push would miss.
async fn dial_tcp(config: &Config, host: &str, port: u16) -> io::Result<TcpStream> {
    const SECOND: Duration = Duration::from_secs(1);
    let stream = net::race(host, port, TcpStream::connect).await?;
    stream.set_nodelay(true)?;
    let socket = net::keep_alive(&stream)?;
    // This bounds TCP acknowledgements, which the kernel of a slow server still sends at once.
    crate::os::set_user_timeout(&socket, config.call_timeout.clamp(SECOND * 10, SECOND * 60))?;
    Ok(stream)
}

/// Fails if the settings are unusable; the inner result is the connection's.
#[cfg(feature = "redis-tls")]
async fn dial_tls(
    config: &Config,
    host: &str,
    port: u16,
) -> Result<io::Result<Box<dyn Stream>>, Failure> {
    use crate::backend::common::connection::{
        graceful::Graceful,
        tls::{Alerting, handshake},
    };
    let settings = config.tls.client_config().await?;
    let stream = async { handshake(settings, host, dial_tcp(config, host, port).await?).await };
    Ok(stream
        .await
        .map(Alerting::new)
        .map(Graceful::new)
        .map(boxed))
}

#[cfg(not(feature = "redis-tls"))]
async fn dial_tls(_: &Config, _: &str, _: u16) -> Result<io::Result<Box<dyn Stream>>, Failure> {
    Err(Failure::invalid(
        "this program was built without TLS for Redis (rediss://), which \
         needs the Cargo feature \"redis-tls\"",
    )
    .with_hint("build the crate leasehold with the feature \"redis-tls\""))
}

fn boxed(stream: impl Stream) -> Box<dyn Stream> {
    Box::new(stream)
}
