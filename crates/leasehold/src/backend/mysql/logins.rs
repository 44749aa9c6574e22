//! Keeps a client's logins from getting its host blocked.
//!
//! The server counts each connection that ends before its handshake is complete. After
//! `max_connect_errors` in a row, 100 by default, it blocks the whole host, other programs included.
//! So a login whose connection is established outlives its caller, and new logins back off while
//! earlier ones are pending or were aborted.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::{Notify, oneshot};

use super::failure::Error;
use crate::{
    backend::{Failure, hedge, register::catch_panic},
    clock::Clock,
    sync::Mutex,
    task::spawn,
};

/// How many handshakes in a row this client may abort before it backs off, as during the rotation
/// of a certificate.
const FREE_ABORTS: u32 = 8;

/// The longest backoff after such handshakes. It takes half a day to reach the default limit.
const MAX_ABORT_DELAY: Duration = Duration::from_secs(600);

/// How long a login stays pending once a later one has succeeded, which resets the server's count.
const OVERTAKEN: Duration = Duration::from_secs(60);

/// How long an abandoned login may take to connect. The kernel establishes a connection before the
/// client learns of it, so dropping a recent attempt could abort a handshake.
const CONNECT_GRACE: Duration = Duration::from_millis(500);

/// The logins of one `Config` and its clones, which outlast a failed attempt to connect.
#[derive(Debug, Default)]
pub(super) struct Logins {
    servers: Mutex<BTreeMap<SocketAddr, Tally>>,
    /// A login has ended.
    ended: Notify,
}

/// What has happened at one address since the last complete handshake.
#[derive(Debug, Default)]
struct Tally {
    /// How many handshakes were complete before.
    round: u64,
    /// When each pending login began, in order.
    pending: Vec<Instant>,
    aborted: u32,
    /// When the last aborted login began, and why it was aborted.
    refusal: Option<(Instant, Failure)>,
    /// When a login last began, also one that reached no server.
    last_start: Option<Instant>,
}

/// A login's handle, with which it reports that its connection is established.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) address: SocketAddr,
    logins: Arc<Logins>,
    /// An earlier copy of the login is still pending.
    is_repeat: bool,
    begun: Instant,
    /// The round in which it was established.
    round: OnceLock<u64>,
}

/// The second login follows soon, because a load balancer may have sent the first to a dead server.
/// Then the delay is 4 s, and doubles: an hour's stall costs eleven connections.
fn backoff(count: usize) -> Duration {
    hedge::DELAY * if count < 2 { 1 } else { 1 << count.min(16) }
}

impl Tally {
    /// Fails while aborted handshakes forbid a login.
    fn next_start(&self, now: Instant) -> Result<Instant, Failure> {
        if let Some((begun, refusal)) = &self.refusal
            && let Some(excess @ 1..) = self.aborted.checked_sub(FREE_ABORTS)
            && now < begun.after(backoff(excess as usize).min(MAX_ABORT_DELAY))
        {
            return Err(refusal.clone());
        }
        // The logins of a pool that grows at once count as one.
        let waves = self.pending.chunk_by(|a, b| *b - *a < hedge::DELAY / 2);
        Ok(match (self.pending.last(), self.last_start) {
            (Some(pending), Some(last)) => {
                (pending.after(backoff(waves.count()))).max(last.after(hedge::DELAY))
            }
            _ => now,
        })
    }
}

impl Ticket {
    pub(super) fn new(logins: &Arc<Logins>, address: SocketAddr, is_repeat: bool) -> Self {
        Self {
            address,
            is_repeat,
            logins: Arc::clone(logins),
            begun: Instant::ORIGIN,
            round: OnceLock::new(),
        }
    }

    pub(super) fn established(&self) {
        self.tally(|tally| {
            if self.round.set(tally.round).is_ok() {
                tally.pending.push(self.begun);
                tally.pending.sort();
            }
        });
    }

    /// Runs `login` when the backoff allows it. Dropping the future cancels it only if it has no
    /// connection after [`CONNECT_GRACE`].
    pub(super) async fn run<T, F>(
        mut self,
        clock: &Clock,
        login: impl FnOnce(Arc<Self>) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.begun = self.admit(clock).await?;
        let ticket = Arc::new(self);
        let clock = clock.clone();
        let login = catch_panic(login(Arc::clone(&ticket)));
        let (mut caller, outcome) = oneshot::channel();
        spawn(async move {
            let abandoned = async {
                caller.closed().await;
                ticket.obsolete(&clock).await;
            };
            let outcome = tokio::select! { biased;
                outcome = login => outcome.unwrap_or_else(|panic| Err(panic.into())),
                () = abandoned => return,
            };
            ticket.finish(outcome.as_ref().err());
            let _ = caller.send(outcome);
        });
        outcome.await.unwrap_or_else(|_| Err(Error::timed_out()))
    }

    async fn admit(&self, clock: &Clock) -> Result<Instant, Failure> {
        let first_round = self.tally(|it| it.round);
        let arrived = clock.now();
        loop {
            let ended = self.logins.ended.notified();
            let now = clock.now();
            let until = self.tally(|tally| {
                // All who need a connection go at once when the server has answered, unless that
                // was slow.
                let next = if tally.round == first_round {
                    tally.next_start(now)?
                } else if now - arrived < hedge::DELAY && !self.is_repeat {
                    now
                } else {
                    let paced = tally.last_start.map_or(now, |it| it.after(hedge::DELAY));
                    tally.next_start(now)?.max(paced)
                };
                if next <= now {
                    tally.last_start = Some(now);
                }
                Ok::<_, Failure>(next)
            })?;
            if until <= now {
                return Ok(now);
            }
            tokio::select! { biased; () = ended => {} () = clock.sleep_until(until) => {} }
        }
    }

    /// Returns when dropping the login does no harm.
    async fn obsolete(&self, clock: &Clock) {
        clock.sleep_until(clock.now().after(CONNECT_GRACE)).await;
        let Some(&round) = self.round.get() else {
            return;
        };
        loop {
            let ended = self.logins.ended.notified();
            if self.tally(|it| it.round != round) {
                return clock.sleep_until(clock.now().after(OVERTAKEN)).await;
            }
            ended.await;
        }
    }

    fn finish(&self, error: Option<&Error>) {
        let Some(&round) = self.round.get() else {
            return;
        };
        self.tally(|tally| {
            let at = tally.pending.iter().position(|it| *it == self.begun);
            if let Some(at) = at.filter(|_| round == tally.round) {
                tally.pending.remove(at);
            }
            match error {
                None => {
                    *tally = Tally {
                        round: tally.round + 1,
                        ..Tally::default()
                    };
                }
                // The server has refused the login, or the peer has closed the connection, as a
                // load balancer without a server does. Recovery from those must be prompt.
                Some(error) if error.number.is_some() || error.failure.is_transient() => {}
                Some(error) => {
                    tally.aborted += 1;
                    tally.refusal = Some((self.begun, error.failure.clone()));
                }
            }
        });
        self.logins.ended.notify_waiters();
    }

    fn tally<T>(&self, change: impl FnOnce(&mut Tally) -> T) -> T {
        let mut servers = self.logins.servers.lock();
        change(servers.entry(self.address).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use super::*;
    use crate::backend::BoxFuture;

    /// Attempts a login about once a second for an hour. Returns how many reached the server.
    async fn connections(handshake: fn() -> BoxFuture<'static, Result<(), Error>>) -> u32 {
        let clock = Clock::virtual_time();
        let logins = Arc::default();
        let second = Duration::from_secs(1);
        let count = AtomicU32::new(0);
        for _ in 0..3600 {
            let next = clock.now().after(second);
            let ticket = Ticket::new(&logins, ([127, 0, 0, 1], 1).into(), false);
            let login = ticket.run(&clock, |ticket| {
                count.fetch_add(1, Relaxed);
                ticket.established();
                handshake()
            });
            clock.within(second, login).await;
            clock.sleep_until(next).await;
        }
        count.load(Relaxed)
    }

    #[tokio::test(start_paused = true)]
    async fn only_logins_that_the_server_would_count_back_off() {
        assert_eq!(connections(|| Box::pin(std::future::pending())).await, 11);
        let aborted = connections(|| Box::pin(async { Err(Error::no_tls()) })).await;
        assert_eq!(aborted, FREE_ABORTS + 14);
        let closed = || Box::pin(async { Err(Failure::unavailable("closed").into()) }) as _;
        assert_eq!(connections(closed).await, 3600);
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_login_completes_if_its_connect_was_about_to_succeed() {
        for (connect_millis, completes) in [(50, true), (5000, false)] {
            let clock = Clock::virtual_time();
            let connected = clock.now().after(Duration::from_millis(connect_millis));
            let (timer, (handshake, completed)) = (clock.clone(), oneshot::channel());
            let ticket = Ticket::new(&Arc::default(), ([127, 0, 0, 1], 1).into(), false);
            let login = ticket.run(&clock, |ticket| async move {
                timer.sleep_until(connected).await;
                ticket.established();
                timer.sleep_until(connected.after(hedge::DELAY)).await;
                Ok(handshake.send(()))
            });
            clock.within(Duration::from_millis(1), login).await;
            assert_eq!(completed.await.is_ok(), completes, "{connect_millis} ms");
        }
    }

    #[test]
    fn neither_a_burst_nor_a_refused_connection_prolongs_the_backoff() {
        let at = |millis| Instant::ORIGIN.after(Duration::from_millis(millis));
        let mut tally = Tally {
            pending: (0..12).map(at).collect(),
            last_start: Some(at(11)),
            ..Tally::default()
        };
        assert_eq!(tally.next_start(at(20)).unwrap(), at(1011));
        tally.pending.push(at(1011));
        assert_eq!(tally.next_start(at(1020)).unwrap(), at(5011));
        tally.last_start = Some(at(5011));
        assert_eq!(tally.next_start(at(5020)).unwrap(), at(6011));
    }
}
