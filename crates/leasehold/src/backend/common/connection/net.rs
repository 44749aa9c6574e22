//! Resolving host names and racing connection attempts.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    thread,
    time::Duration,
};

use tokio::sync::oneshot;

use crate::{
    backend::{Failure, hedge},
    clock::Clock,
};

/// The connection attempt delay of RFC 8305.
const STAGGER: Duration = Duration::from_millis(250);

/// Resolves `host` on a thread of its own. In tokio's blocking pool the lookup would queue behind
/// the application's work, and a lock could expire while its client waits to reconnect.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_matches(['[', ']']).to_owned();
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    on_thread(move || Ok((host, port).to_socket_addrs()?.collect())).await
}

/// The first successful `attempt` at an address of `host`. The next one starts when one fails, or
/// after [`STAGGER`]. The caller sets the timeout.
pub(crate) async fn race<T, F: Future<Output = io::Result<T>> + Send>(
    host: &str,
    port: u16,
    attempt: impl Fn(SocketAddr) -> F + Send,
) -> io::Result<T> {
    race_from(0, host, port, attempt).await
}

/// [`race`] over the addresses rotated by `offset`.
pub(crate) async fn race_from<T, F: Future<Output = io::Result<T>> + Send>(
    offset: usize,
    host: &str,
    port: u16,
    attempt: impl Fn(SocketAddr) -> F + Send,
) -> io::Result<T> {
    let addresses = resolve(host, port).await?;
    let (clock, count) = (Clock::system(), addresses.len());
    let first = hedge::staggered(&clock, STAGGER, count, move |at| {
        attempt(addresses[(at + offset) % count])
    })
    .await;
    first.map_err(|last| last.unwrap_or_else(|| io::Error::other("the host name has no address")))
}

/// Makes the kernel end `stream` about ten seconds after its peer has vanished. A stalled server's
/// kernel still answers.
#[cfg(any(feature = "mysql-store", feature = "redis"))]
pub(crate) fn keep_alive(stream: &tokio::net::TcpStream) -> io::Result<socket2::SockRef<'_>> {
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(Duration::from_secs(5))
        .with_interval(Duration::from_secs(2));
    #[cfg(not(windows))]
    let keepalive = keepalive.with_retries(3);
    let socket = socket2::SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive).map(|()| socket)
}

/// Keeps a NAT or load balancer from dropping `stream` while it carries no requests.
#[cfg(any(feature = "etcd", feature = "postgres-store"))]
pub(crate) fn keep_open(stream: &tokio::net::TcpStream) -> io::Result<()> {
    let keepalive = socket2::TcpKeepalive::new().with_time(Duration::from_secs(30));
    socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

/// Runs blocking `work`, such as reading a file, on a thread of its own, as [`resolve`] does.
pub(crate) async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let no_thread = |error| Failure::unavailable(format!("cannot run a thread: {error}"));
    on_thread(|| Ok(work())).await.map_err(no_thread)?
}

async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, answer) = oneshot::channel();
    thread::Builder::new().spawn(move || sender.send(work()))?;
    answer.await.map_err(io::Error::other)?
}
