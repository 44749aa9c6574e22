//! Resolving a host name and racing its addresses.

use std::{
    future::poll_fn,
    io,
    net::{SocketAddr, TcpStream, ToSocketAddrs},
    task::Poll,
    thread,
    time::Duration,
};

use tokio::{sync::oneshot, task::JoinSet};

use crate::{backend::Failure, clock::Clock};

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
    let mut waiting = resolve(host, port).await?.into_iter();
    let (clock, mut running) = (Clock::system(), Vec::new());
    let mut error = io::Error::other("the host name has no address");
    loop {
        running.extend(waiting.next().map(|address| Box::pin(attempt(address))));
        if running.is_empty() {
            return Err(error);
        }
        let ended = poll_fn(|context| {
            for at in 0..running.len() {
                if let Poll::Ready(result) = running[at].as_mut().poll(context) {
                    running.remove(at);
                    return Poll::Ready(result);
                }
            }
            Poll::Pending
        });
        tokio::select! { biased;
            result = ended => match result {
                Ok(connection) => return Ok(connection),
                Err(failed) => error = failed,
            },
            () = clock.sleep_until(clock.now().after(STAGGER)), if waiting.len() > 0 => {}
        }
    }
}

/// A list of `host:port` with the reachable addresses of each name that has several, for a client
/// library that dials by itself and never gets past a name's silent address.
pub(crate) async fn reachable(list: &str) -> String {
    let expand = |server: String| async { probe(&server).await.unwrap_or(server) };
    let all: JoinSet<_> = list.split(',').map(|it| expand(it.into())).collect();
    all.join_all().await.join(",")
}

async fn probe(server: &str) -> Option<String> {
    const LIMIT: Duration = Duration::from_millis(750);
    let (host, port) = server.rsplit_once(':')?;
    let lookup = resolve(host, port.parse().ok()?);
    let addresses = Clock::system().within(LIMIT, lookup).await?.ok();
    let addresses = addresses.filter(|all| all.len() > 1)?;
    // Not with tokio's sockets: the runtime may have no I/O driver.
    let connect = |at| on_thread(move || Ok((at, TcpStream::connect_timeout(&at, LIMIT).err())));
    let probes: JoinSet<_> = addresses.iter().copied().map(connect).collect();
    let mut list = Vec::new();
    for (address, error) in probes.join_all().await.into_iter().flatten() {
        match error.map(|it| it.kind()) {
            Some(io::ErrorKind::TimedOut) => {}
            // The name stays if it is usable: it follows servers that move.
            _ if address == addresses[0] => list.push(server.into()),
            Some(_) => {}
            None => list.push(address.to_string()),
        }
    }
    (!list.is_empty()).then(|| list.join(","))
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
