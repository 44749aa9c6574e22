//! A TCP proxy between a client and a server that misbehaves on demand.
//!
//! One rule is in force at a time, for all connections and both directions; [`Proxy::recover`] goes
//! back to passing everything on. TCP never loses bytes out of the middle of a connection, so a
//! connection that had bytes swallowed is cut on recovery.

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

pub use self::trap::Fault;
use self::trap::{Stage, Trap};
use crate::servers::Port;

#[cfg(test)]
mod tests;
mod trap;

/// A proxy in front of one server. Its tasks end when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    port: Port,
    state: watch::Sender<State>,
    trap: Arc<Trap>,
    accepting: JoinHandle<()>,
}

/// What is being done to traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// Everything passes.
    Pass,
    /// Everything passes, this much later in each direction.
    Delay(Duration),
    /// Replies pass this much later on connections that are older than the rule.
    Lag(Duration, Instant),
    /// Nothing passes and nothing is lost: it arrives after recovery.
    BlackHole,
    /// Requests pass, replies are thrown away.
    SwallowReplies,
    /// The same for each connection on which a request with this text has passed.
    SwallowRepliesTo(&'static str),
    /// The reply to each request with this text passes this much later.
    LagRepliesTo(&'static str, Duration),
    /// A new connection is closed at once while so many are open.
    Limit(u64),
    /// Connections are closed as soon as they are accepted.
    Refuse,
    /// New connections are accepted and never answered.
    Ignore,
}

#[derive(Clone, Copy, Debug)]
struct State {
    /// Where new connections go.
    server: SocketAddr,
    rule: Rule,
    /// Raised to end all connections that exist.
    cuts: u64,
    /// Raised to end the server's side of all connections that exist.
    server_cuts: u64,
    /// Whether a client whose server is lost learns that with its next request.
    resets: bool,
    /// Raised to end the client's side of all connections that exist.
    client_cuts: u64,
    /// Raised to leave the next new connection unanswered.
    silenced: u64,
    /// How long a new connection takes to open.
    handshake: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Requests,
    Replies,
}

impl Proxy {
    /// Starts a proxy in front of `server`, on a free local port.
    pub async fn start(server: SocketAddr) -> Self {
        let (port, listener) = Port::listen().await.expect("a free port");
        let state = State {
            server,
            rule: Rule::Pass,
            cuts: 0,
            server_cuts: 0,
            resets: false,
            client_cuts: 0,
            silenced: 0,
            handshake: Duration::ZERO,
        };
        let (state, watched) = watch::channel(state);
        let trap = Arc::default();
        let accepting = tokio::spawn(accept(listener, watched, Arc::clone(&trap)));
        Self {
            port,
            state,
            trap,
            accepting,
        }
    }

    /// Where clients connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// The port clients connect to, on 127.0.0.1.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port.number()
    }

    /// Sends new connections to `server`, as when a host name moves. Those that exist stay.
    pub fn redirect(&self, server: SocketAddr) {
        self.state.send_modify(|state| state.server = server);
    }

    /// Closes the connections that exist, in both directions; new ones are served.
    pub fn cut(&self) {
        self.state.send_modify(|state| state.cuts += 1);
    }

    /// Cuts, and closes new connections at once, until [`Proxy::recover`].
    pub fn refuse(&self) {
        self.state.send_modify(|state| {
            state.rule = Rule::Refuse;
            state.cuts += 1;
        });
    }

    /// Lets everything arrive `late`, in each direction.
    pub fn delay(&self, late: Duration) {
        self.set(Rule::Delay(late));
    }

    /// Lets the replies on existing connections arrive `late`. New connections are fast.
    pub fn lag_replies(&self, late: Duration) {
        self.set(Rule::Lag(late, Instant::now()));
    }

    /// Lets the reply to each request that has `text` in it arrive `late`.
    pub fn lag_replies_to(&self, text: &'static str, late: Duration) {
        self.set(Rule::LagRepliesTo(text, late));
    }

    /// Allows no more connections than are open now, as a server at its limit does.
    pub fn limit_connections(&self) {
        self.set(Rule::Limit(self.open_connections()));
    }

    /// As [`Proxy::delay`] by half of `round_trip`, and the TCP handshake takes a round trip too.
    pub fn distance(&self, round_trip: Duration) {
        self.delay(round_trip / 2);
        self.state.send_modify(|state| state.handshake = round_trip);
    }

    /// Accepts, and stays silent both ways. What was sent arrives after [`Proxy::recover`].
    pub fn black_hole(&self) {
        self.set(Rule::BlackHole);
    }

    /// Forwards requests and throws replies and pushes away.
    pub fn swallow_replies(&self) {
        self.set(Rule::SwallowReplies);
    }

    /// Forwards requests and throws away the replies to one that has `text` in it, and all that
    /// follow it.
    pub fn swallow_replies_to(&self, text: &'static str) {
        self.set(Rule::SwallowRepliesTo(text));
    }

    /// The server is gone without a word: its side of the existing connections is closed, the
    /// client's stays open and silent. New connections are served.
    pub fn lose_server(&self) {
        self.drop_server_side(false);
    }

    /// As [`Proxy::lose_server`], but a connection is closed at its next request, as by a NAT that
    /// has forgotten it.
    pub fn forget(&self) {
        self.drop_server_side(true);
    }

    /// As [`Proxy::lose_server`], and until [`Proxy::recover`] new connections are closed at once
    /// if it `refuses`. Otherwise they stay silent for ever.
    pub fn strand(&self, refuses: bool) {
        self.set(if refuses { Rule::Refuse } else { Rule::Ignore });
        self.lose_server();
    }

    /// How many connections and requests have come, in the sense of [`Proxy::inject`].
    #[must_use]
    pub fn traffic(&self) -> (u64, u64) {
        let count = |it: &AtomicU64| it.load(Ordering::Relaxed);
        (count(&self.trap.connections), count(&self.trap.requests))
    }

    /// How many bytes the clients have sent. Unlike the count of [`Proxy::traffic`], it does not
    /// depend on how many pipelined requests arrive together.
    #[must_use]
    pub fn request_bytes(&self) -> u64 {
        self.trap.request_bytes.load(Ordering::Relaxed)
    }

    /// How many bytes the server has sent.
    #[must_use]
    pub fn reply_bytes(&self) -> u64 {
        self.trap.reply_bytes.load(Ordering::Relaxed)
    }

    /// How many connections are open.
    #[must_use]
    pub fn open_connections(&self) -> u64 {
        self.trap.open.load(Ordering::Relaxed)
    }

    fn drop_server_side(&self, resets: bool) {
        self.state.send_modify(|state| {
            (state.server_cuts, state.resets) = (state.server_cuts + 1, resets)
        });
    }

    /// The client is gone without a word: its side of the existing connections is closed, the
    /// server's stays open and silent, as a half-open connection's does. New ones are served.
    pub fn lose_client(&self) {
        self.state.send_modify(|state| state.client_cuts += 1);
    }

    /// Accepts the next new connection and never answers it, as a load balancer with one dead
    /// server does. Later ones are served.
    pub fn silence_next(&self) {
        self.state.send_modify(|state| state.silenced += 1);
    }

    /// Lets `skip` requests pass and applies `fault` to the next. A request is what one read from
    /// any client connection returns.
    pub fn inject(&self, fault: Fault, skip: usize) {
        self.trap.stage.send_replace(Stage::Armed(fault, skip));
    }

    /// Whether the injected fault has hit a request since the last recovery.
    #[must_use]
    pub fn was_hit(&self) -> bool {
        matches!(*self.trap.stage.borrow(), Stage::Hit(_))
    }

    /// Sends the first request that [`Fault::RequestLate`] held back, and waits for the reply.
    pub async fn deliver_late(&self) {
        self.trap.deliver_late().await;
    }

    /// Passes everything on again. Connections that had bytes thrown away are cut.
    pub fn recover(&self) {
        self.trap.stage.send_replace(Stage::Idle);
        self.set(Rule::Pass);
    }

    fn set(&self, rule: Rule) {
        self.state
            .send_modify(|state| (state.rule, state.handshake) = (rule, Duration::ZERO));
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, state: watch::Receiver<State>, trap: Arc<Trap>) {
    let (mut silenced, mut unanswered) = (0, Vec::new());
    loop {
        let Ok((client, _)) = listener.accept().await else {
            // Out of descriptors, most likely: others will be closed.
            sleep(Duration::from_millis(10)).await;
            continue;
        };
        trap.connections.fetch_add(1, Ordering::Relaxed);
        let State {
            silenced: wanted,
            rule,
            ..
        } = *state.borrow();
        if silenced != wanted || rule == Rule::Ignore {
            silenced = wanted;
            unanswered.push(client);
            continue;
        }
        if matches!(rule, Rule::Limit(most) if trap.open.load(Ordering::Relaxed) >= most) {
            continue;
        }
        let (state, trap) = (state.clone(), Arc::clone(&trap));
        trap.open.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(async move {
            serve(client, state, Arc::clone(&trap)).await;
            trap.open.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

/// One connection, from its accept to its end.
async fn serve(client: TcpStream, state: watch::Receiver<State>, trap: Arc<Trap>) {
    let begun = *state.borrow();
    if begun.rule == Rule::Refuse || *trap.stage.borrow() == Stage::Hit(Fault::Refused) {
        return;
    }
    if !begun.handshake.is_zero() {
        sleep(begun.handshake).await;
    }
    let Ok(upstream) = TcpStream::connect(begun.server).await else {
        return;
    };
    let _ = (client.set_nodelay(true), upstream.set_nodelay(true));
    let mut watched = state.clone();
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = upstream.into_split();
    let over = watched.wait_for(|now| now.cuts != begun.cuts);
    let mut half_watched = state.clone();
    let half = half_watched.wait_for(|now| {
        now.server_cuts != begun.server_cuts || now.client_cuts != begun.client_cuts
    });
    let named = Arc::default();
    let pipe = |direction, from, to| Pipe::new(direction, from, to, state.clone(), &named);
    let mut requests = pipe(Direction::Requests, from_client, to_server);
    let mut replies = pipe(Direction::Replies, from_server, to_client);
    let end = tokio::select! {
        biased;
        _ = over => return,
        lost = half => Ok(lost.map(|now| now.server_cuts != begun.server_cuts)),
        fault = requests.run(&trap) => Err(fault),
        _ = replies.run(&trap) => return,
    };
    let server_lost = match end {
        Ok(Ok(server_lost)) => server_lost,
        Err(Ok(Some(fault))) => return trap.apply(fault, requests, replies).await,
        _ => return,
    };
    // The halves of the side that is lost go; those of the other stay, unread, until the next cut.
    let mut client_side = (requests.from, replies.to);
    let server_side = (replies.from, requests.to);
    let mut state = state;
    if server_lost {
        drop(server_side);
        let resets = state.borrow().resets;
        tokio::select! { biased;
            () = until_cut(&mut state, begun.cuts) => {}
            _ = client_side.0.read_u8(), if resets => {}
        }
        drop(client_side);
    } else {
        drop(client_side);
        until_cut(&mut state, begun.cuts).await;
        drop(server_side);
    }
}

async fn until_cut(state: &mut watch::Receiver<State>, cuts: u64) {
    let _ = state.wait_for(|now| now.cuts != cuts).await;
}

/// One direction of one connection.
struct Pipe {
    direction: Direction,
    from: OwnedReadHalf,
    to: OwnedWriteHalf,
    state: watch::Receiver<State>,
    /// Bytes that were read, with when they are to be written.
    held: VecDeque<(Instant, Vec<u8>)>,
    /// Whether a request had the text that the rule names.
    named: Arc<AtomicBool>,
    swallowed: bool,
    opened: Instant,
}

impl Pipe {
    fn new(
        direction: Direction,
        from: OwnedReadHalf,
        to: OwnedWriteHalf,
        state: watch::Receiver<State>,
        named: &Arc<AtomicBool>,
    ) -> Self {
        Self {
            direction,
            from,
            to,
            state,
            held: VecDeque::new(),
            named: Arc::clone(named),
            swallowed: false,
            opened: Instant::now(),
        }
    }

    /// Whether `bytes` are thrown away under `rule`. Notes a request that has the text it names.
    fn swallows(&self, rule: Rule, bytes: &[u8]) -> bool {
        match (rule, self.direction) {
            (Rule::SwallowReplies, Direction::Replies) => true,
            (Rule::SwallowRepliesTo(_), Direction::Replies) => self.named.load(Ordering::SeqCst),
            (Rule::SwallowRepliesTo(text) | Rule::LagRepliesTo(text, _), Direction::Requests) => {
                if bytes.windows(text.len()).any(|it| it == text.as_bytes()) {
                    self.named.store(true, Ordering::SeqCst);
                }
                false
            }
            _ => false,
        }
    }

    fn delay(&self, rule: Rule) -> Duration {
        match (rule, self.direction) {
            (Rule::Delay(late), _) => late,
            (Rule::Lag(late, since), Direction::Replies) if self.opened < since => late,
            (Rule::LagRepliesTo(_, late), Direction::Replies) => {
                late * u32::from(self.named.swap(false, Ordering::SeqCst))
            }
            _ => Duration::ZERO,
        }
    }

    /// Delivers what the other end sent before it closed.
    async fn flush(&mut self) -> io::Result<()> {
        while let Some((due, bytes)) = self.held.pop_front() {
            sleep_until(due).await;
            self.to.write_all(&bytes).await?;
        }
        Ok(())
    }

    /// Passes bytes on until either end closes, bytes are missing, or a fault of `trap` hits.
    async fn run(&mut self, trap: &Trap) -> io::Result<Option<Fault>> {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let rule = self.state.borrow_and_update().rule;
            if self.swallowed && !self.swallows(rule, &[]) {
                return Ok(None);
            }
            let due = self.held.front().map(|(due, _)| *due);
            let silent = rule == Rule::BlackHole;
            tokio::select! {
                biased;
                changed = self.state.changed() => changed.map_err(io::Error::other)?,
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() && !silent => {
                    let Some((_, bytes)) = self.held.pop_front() else { continue };
                    self.to.write_all(&bytes).await?;
                }
                read = self.from.read(&mut buffer), if !silent => {
                    let read = read?;
                    if read == 0 {
                        if self.direction == Direction::Replies || matches!(rule, Rule::Lag(..)) {
                            self.flush().await?;
                        }
                        return Ok(None);
                    }
                    if self.swallows(rule, &buffer[..read]) {
                        self.swallowed = true;
                        continue;
                    }
                    let late = self.delay(rule);
                    self.held.push_back((Instant::now() + late, buffer[..read].to_vec()));
                    if self.direction == Direction::Replies {
                        trap.reply_bytes.fetch_add(read as u64, Ordering::Relaxed);
                    } else if let Some(fault) = trap.count(read) {
                        return Ok(Some(fault));
                    }
                }
            }
        }
    }
}
