//! The socket, TLS and the login.

use std::{
    future::{Ready, ready},
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use ring::digest;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Empty, ReadBuf},
    net::TcpStream,
};
use tokio_postgres::{
    Client,
    config::{SslMode, SslNegotiation},
    error::SqlState,
    tls::{ChannelBinding, TlsConnect, TlsStream},
};

use super::Server;
use crate::{
    backend::{
        Failure, Sent,
        common::{
            connection::{graceful::Graceful, net, tls},
            sql::ssl::Mode,
            text::one_line,
        },
        postgres::failure::Error,
    },
    error::ErrorKind,
    sync::Mutex,
};

/// The half of a connection that does the I/O.
pub(super) type Driver = tokio_postgres::Connection<Empty, Stream>;

/// The local and the remote address of a TCP connection; `None` for a Unix socket.
pub(super) type Ends = Option<[SocketAddr; 2]>;

/// A connection that is ready for queries.
pub(super) struct Login {
    pub(super) client: Client,
    pub(super) driver: Driver,
    pub(super) ends: Ends,
    /// What the server has announced as the id of this connection's process.
    pub(super) process_id: Option<i32>,
}

/// Its length, and the code 1234.5679.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

const TERMINATE: [u8; 5] = [b'X', 0, 0, 0, 4];

/// Connects and logs in. As in libpq, `allow` and `prefer` try the other way if the first is refused.
pub(super) async fn login(server: &Server, password: &str) -> Result<Login, Failure> {
    let mode = match server.is_socket() {
        true => Mode::Disable,
        false => server.security.mode,
    };
    let mut attempt = Attempt {
        server,
        password,
        is_encrypted: false,
    };
    let first = match attempt.run(mode >= Mode::Prefer).await {
        Ok(login) => return Ok(login),
        Err(error) => error,
    };
    // `pg_hba.conf` has no entry. A wrong password or a failed handshake is no reason to go on.
    let is_rejected = |it: &Error| it.code == Some(SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
    let retries = match mode {
        Mode::Allow => is_rejected(&first),
        Mode::Prefer => attempt.is_encrypted && is_rejected(&first),
        _ => false,
    };
    if !retries {
        return Err(first.failure);
    }
    match attempt.run(mode == Mode::Allow).await {
        Err(second) if is_rejected(&second) => Err(first.failure),
        second => Ok(second?),
    }
}

struct Attempt<'a> {
    server: &'a Server,
    password: &'a str,
    /// The server has agreed to TLS.
    is_encrypted: bool,
}

impl Attempt<'_> {
    async fn run(&mut self, wants_tls: bool) -> Result<Login, Error> {
        let server = self.server;
        let (mut socket, ends) = open(server).await.map_err(unreachable)?;
        let mut end_point = None;
        if wants_tls {
            self.is_encrypted = offers_tls(&mut socket).await?;
            if self.is_encrypted {
                (socket, end_point) = encrypt(socket, server).await?;
            } else if server.security.mode >= Mode::Require {
                let failure = Failure::new(ErrorKind::Denied, Sent::No, "the server has no TLS");
                let hint = "set ssl = on in the server, or lower sslmode in the URL or PGSSLMODE; \
                    sslrootcert, PGSSLROOTCERT and PGCHANNELBINDING=require also demand TLS";
                return Err(failure.with_hint(hint).into());
            }
        }
        let mut config = tokio_postgres::Config::new();
        // With these two, the driver takes the stream from its connector and negotiates nothing.
        config.ssl_mode(SslMode::Require);
        config.ssl_negotiation(SslNegotiation::Direct);
        config.channel_binding(server.security.binding);
        config.user(&server.user).password(self.password);
        if let Some(database) = &server.database {
            config.dbname(database);
        }
        if let Some(name) = &server.application_name {
            config.application_name(name);
        }
        if let Some(options) = &server.options {
            config.options(options);
        }
        let greeting = Arc::new(Mutex::new(Some(Vec::new())));
        let may_reveal = server.security.allows_cleartext || server.is_socket();
        let stream = Stream {
            withheld: (!may_reveal).then(|| cleartext_message(self.password)),
            socket: Graceful::new(socket),
            end_point,
            greeting: Arc::clone(&greeting),
        };
        match config.connect_raw(tokio::io::empty(), stream).await {
            Ok((client, driver)) => Ok(Login {
                client,
                driver,
                ends,
                process_id: greeting.lock().take().and_then(|it| process_id(&it)),
            }),
            Err(error) => Err(match tls::refusal(&error) {
                Some(refusal) => refusal.into(),
                None => Error::new(error, Sent::No),
            }),
        }
    }
}

/// The process id in the `BackendKeyData` among these `messages`. The driver keeps it to itself.
fn process_id(mut messages: &[u8]) -> Option<i32> {
    loop {
        let (&[tag, length @ ..], body) = messages.split_first_chunk::<5>()?;
        if tag == b'K' {
            return body.first_chunk().copied().map(i32::from_be_bytes);
        }
        messages = body.get(u32::from_be_bytes(length).checked_sub(4)? as usize..)?;
    }
}

/// The `PasswordMessage` of a cleartext login.
fn cleartext_message(password: &str) -> Vec<u8> {
    let length = (password.len() as u32 + 5).to_be_bytes();
    [b"p", &length[..], password.as_bytes(), b"\0"].concat()
}

fn cleartext_refused() -> Failure {
    let message = "the server asks for a cleartext password, and it is not verified";
    Failure::new(ErrorKind::Denied, Sent::No, message).with_hint(
        "set sslmode=verify-full in the URL, or in PGSSLMODE unless it is a jdbc: URL; on a trusted \
         network set sslmode=require, or sslmode=disable for a local proxy",
    )
}

async fn open(server: &Server) -> io::Result<(Box<dyn Socket>, Ends)> {
    #[cfg(unix)]
    if server.is_socket() {
        let path = format!("{}/.s.PGSQL.{}", server.host, server.port);
        let socket = tokio::net::UnixStream::connect(path).await?;
        return Ok((Box::new(socket), None));
    }
    let host = server.address.map(|it| it.to_string());
    let host = host.as_ref().unwrap_or(&server.host);
    let socket = net::race(host, server.port, TcpStream::connect).await?;
    socket.set_nodelay(true)?;
    net::keep_open(&socket)?;
    let ends = [socket.local_addr()?, socket.peer_addr()?];
    Ok((Box::new(socket), Some(ends)))
}

/// Reads exactly one byte: what follows it has to pass through TLS.
async fn offers_tls(stream: &mut impl Socket) -> Result<bool, Failure> {
    stream.write_all(&SSL_REQUEST).await.map_err(unreachable)?;
    match stream.read_u8().await.map_err(unreachable)? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        b'E' => Err(Failure::unavailable("the server cannot take a connection")),
        _ => {
            let message = "the server does not speak the PostgreSQL protocol";
            Err(Failure::new(ErrorKind::Protocol, Sent::No, message).with_hint("check the port"))
        }
    }
}

/// The encrypted socket, and its [`end_point`].
async fn encrypt(
    plain: Box<dyn Socket>,
    server: &Server,
) -> Result<(Box<dyn Socket>, Option<Vec<u8>>), Failure> {
    let config = server.security.client_config().await?;
    let stream = tls::handshake(config, &server.host, plain).await;
    let stream = stream.map_err(unreachable)?;
    let certificates = stream.get_ref().1.peer_certificates();
    let end_point = certificates.and_then(|it| end_point(it.first()?));
    Ok((Box::new(tls::Alerting::new(stream)), end_point))
}

fn unreachable(error: io::Error) -> Failure {
    let outage = || Failure::unavailable(one_line(&error.to_string()));
    let failure = tls::refusal(&error).unwrap_or_else(outage);
    failure.with_source(error)
}

/// The channel binding `tls-server-end-point` (RFC 5929): the certificate's hash, by the function
/// of its own signature and at least SHA-256. Ed25519 has no such function.
fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    const RSA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01";
    const ECDSA: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03";
    /// In the parameters of RSASSA-PSS.
    const SHA2: &[u8] = b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02";
    let algorithm = tls::signature_algorithm(certificate)?;
    // The last arc of the first object identifier in this family.
    let member = |family: &[u8]| {
        let mut identifiers = algorithm.windows(family.len() + 1);
        identifiers.find_map(|it| it.strip_prefix(family)?.first().copied())
    };
    let function = match (member(RSA), member(ECDSA), member(SHA2)) {
        (Some(4 | 5 | 11), ..) | (_, Some(2), _) | (.., Some(1)) => &digest::SHA256,
        (Some(12), ..) | (_, Some(3), _) | (.., Some(2)) => &digest::SHA384,
        (Some(13), ..) | (_, Some(4), _) | (.., Some(3)) => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(function, certificate).as_ref().to_vec())
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// A socket that is ready for the login, with or without TLS.
pub(super) struct Stream {
    socket: Graceful<Box<dyn Socket>>,
    end_point: Option<Vec<u8>>,
    /// A message that is never sent. The driver has no setting that refuses a kind of login.
    withheld: Option<Vec<u8>>,
    /// What the server has sent during the login; `None` once that has succeeded.
    greeting: Arc<Mutex<Option<Vec<u8>>>>,
}

impl Drop for Stream {
    fn drop(&mut self) {
        // During the login it would be a protocol violation.
        if self.greeting.lock().is_none() {
            self.socket.set_quit_message(&TERMINATE);
        }
    }
}

impl TlsConnect<Empty> for Stream {
    type Stream = Self;
    type Error = !;
    type Future = Ready<Result<Self, !>>;

    fn connect(self, _: Empty) -> Self::Future {
        ready(Ok(self))
    }
}

impl TlsStream for Stream {
    fn channel_binding(&self) -> ChannelBinding {
        let end_point = self.end_point.clone();
        end_point.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        if let Some(greeting) = &mut *self.greeting.lock() {
            greeting.extend(&buffer.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.withheld.as_deref() == Some(bytes) {
            return Poll::Ready(Err(io::Error::other(cleartext_refused())));
        }
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
