//! Resolving a host name and racing its addresses.

use std::{
    future::poll_fn,
    io,
    net::{SocketAddr, ToSocketAddrs},
    task::Poll,
    thread,
    time::Duration,
};

use tokio::sync::oneshot;

use crate::clock::Clock;

/// The connection attempt delay of RFC 8305.
const STAGGER: Duration = Duration::from_millis(250);

/// Resolves `host` on a thread of its own. In tokio's blocking pool the lookup would queue behind
/// the application's work, and a lock could expire while its client waits to reconnect.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_matches(['[', ']']).to_owned();
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let (sender, answer) = oneshot::channel();
    thread::Builder::new()
        .name("leasehold-dns".into())
        .spawn(move || sender.send((host, port).to_socket_addrs()))?;
    Ok(answer.await.map_err(io::Error::other)??.collect())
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
