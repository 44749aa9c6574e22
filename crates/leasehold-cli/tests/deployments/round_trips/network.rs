//! Proxies that count the sequential round trips of a process, whatever its protocol.
//!
//! The *depth* of a request is one more than that of the deepest reply delivered before it, and a
//! reply has the depth of its connection's last request. A TCP handshake counts as one. A request
//! that depends on a reply is always deeper, so scheduling can only raise the count. To prevent that
//! too, replies are held until the client and the network are idle, and the shallowest go first.

use std::{
    collections::VecDeque,
    fs,
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    process::Child,
    thread::sleep,
    time::{Duration, Instant},
};

/// A listener for each server.
pub(super) struct Network(Vec<(TcpListener, SocketAddr)>);

impl Network {
    pub(super) fn to(servers: impl IntoIterator<Item = SocketAddr>) -> Self {
        let route = |server| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            (listener, server)
        };
        Self(servers.into_iter().map(route).collect())
    }

    pub(super) fn address(&self, index: usize) -> SocketAddr {
        self.0[index].0.local_addr().unwrap()
    }

    /// The addresses of all proxies, as a URL lists them.
    pub(super) fn hosts(&self) -> String {
        Vec::from_iter((0..self.0.len()).map(|it| self.address(it).to_string())).join(",")
    }

    /// Serves `client` until it exits, and returns its round trips until `is_done`. The network is
    /// idle after a silence of `quiet`.
    pub(super) fn count(
        &self,
        client: &mut Child,
        quiet: Duration,
        is_done: impl Fn() -> bool,
    ) -> u32 {
        let (mut connections, mut depth) = (Vec::new(), 0);
        let (began, mut last_activity) = (Instant::now(), Instant::now());
        while client.try_wait().unwrap().is_none() {
            if began.elapsed() > Duration::from_secs(60) {
                client.kill().unwrap();
            }
            // Before the sockets are read, so that whatever the client did while awake is seen.
            let silence = last_activity.elapsed();
            let mut is_active = is_runnable(&client.id().to_string());
            for (listener, server) in &self.0 {
                while let Ok((stream, _)) = listener.accept() {
                    connections.push(Connection::open(stream, *server, depth + 1));
                    is_active = true;
                }
            }
            for connection in &mut connections {
                is_active |= connection.receive(depth, self);
            }
            let held = connections.iter().filter_map(|it| it.replies.front());
            let next = held.map(|it| it.0).min();
            if is_done() {
                connections.retain_mut(|it| it.deliver(u32::MAX));
            } else if is_active {
                last_activity = Instant::now();
            } else if let Some(next) = next.filter(|_| silence >= quiet) {
                depth = depth.max(next);
                connections.retain_mut(|it| it.deliver(depth));
                last_activity = Instant::now();
            }
            sleep(Duration::from_millis(2));
        }
        depth
    }

    /// Replaces the ports that Sentinel and Redis Cluster announce with those of their proxies.
    fn redirect(&self, mut reply: Vec<u8>) -> Vec<u8> {
        let encodings = |address: SocketAddr| {
            let port = address.port().to_string();
            [
                format!("\n:{port}\r\n"),
                format!("${}\r\n{port}\r\n", port.len()),
            ]
        };
        for (index, (_, server)) in self.0.iter().enumerate() {
            for (from, to) in encodings(*server)
                .iter()
                .zip(encodings(self.address(index)))
            {
                if let Ok(text) = str::from_utf8(&reply) {
                    reply = text.replace(from, &to).into();
                }
            }
        }
        reply
    }
}

struct Connection {
    client: TcpStream,
    /// `None` once either side has closed.
    server: Option<TcpStream>,
    /// The depth of the last request, or of the server's greeting.
    depth: u32,
    /// The held replies with their depths.
    replies: VecDeque<(u32, Vec<u8>)>,
}

impl Connection {
    fn open(client: TcpStream, server: SocketAddr, handshake: u32) -> Self {
        let server = TcpStream::connect(server).unwrap();
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        Self {
            client,
            server: Some(server),
            depth: handshake + 1,
            replies: VecDeque::new(),
        }
    }

    /// Holds replies and forwards requests. Returns whether there were any.
    fn receive(&mut self, delivered: u32, network: &Network) -> bool {
        let Some(server) = &mut self.server else {
            return false;
        };
        let (reply, server_is_open) = read_available(server);
        let (request, client_is_open) = read_available(&mut self.client);
        let is_active = !reply.is_empty() || !request.is_empty();
        if !reply.is_empty() {
            self.replies
                .push_back((self.depth, network.redirect(reply)));
        }
        if !request.is_empty() {
            self.depth = self.depth.max(delivered + 1);
            let _ = server.write_all(&request);
        }
        self.server.take_if(|_| !server_is_open || !client_is_open);
        is_active
    }

    /// Delivers the replies up to `depth`. Returns whether the connection stays open.
    fn deliver(&mut self, depth: u32) -> bool {
        let due = self.replies.partition_point(|it| it.0 <= depth);
        for (_, reply) in self.replies.drain(..due) {
            let _ = self.client.write_all(&reply);
        }
        self.server.is_some() || !self.replies.is_empty()
    }
}

/// The bytes that have arrived, and whether the stream is still open.
fn read_available(stream: &mut TcpStream) -> (Vec<u8>, bool) {
    let mut bytes = Vec::new();
    stream.set_nonblocking(true).unwrap();
    let end = stream.read_to_end(&mut bytes);
    stream.set_nonblocking(false).unwrap();
    (
        bytes,
        end.is_err_and(|it| it.kind() == ErrorKind::WouldBlock),
    )
}

/// Whether a thread of the process or of a descendant is running, or waiting for a CPU or a disk.
fn is_runnable(pid: &str) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    threads.into_iter().flatten().flatten().any(|thread| {
        let read = |file| fs::read_to_string(thread.path().join(file)).unwrap_or_default();
        let is_busy = |(_, state): (&str, &str)| state.starts_with(['R', 'D']);
        read("stat").rsplit_once(") ").is_some_and(is_busy)
            || read("children").split_whitespace().any(is_runnable)
    })
}
