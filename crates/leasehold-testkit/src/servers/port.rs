//! Reserves local ports, so that parallel tests never take or dial each other's.

use std::{
    collections::VecDeque,
    env::consts::OS,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{LazyLock, Mutex, PoisonError},
};

use tokio::net::{TcpListener, TcpSocket};

/// How far above its client port a Redis Cluster node listens to its peers.
const BUS_OFFSET: u16 = 10_000;

/// A port on 127.0.0.1, reserved for one server until a while after this is dropped.
///
/// It is bound without listening. Linux then assigns it to no other socket and refuses connections
/// to it, but lets a server listen on it with `SO_REUSEADDR`, which all of them set.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    sockets: Vec<TcpSocket>,
}

impl Port {
    /// Reserves a free port.
    ///
    /// # Panics
    ///
    /// There is none.
    #[must_use]
    pub fn reserve() -> Self {
        let socket = bind(0).expect("a free port");
        Self {
            address: socket.local_addr().expect("a bound socket has an address"),
            sockets: vec![socket],
        }
    }

    /// Reserves a free port together with the cluster bus port that Redis derives from it.
    ///
    /// # Panics
    ///
    /// There is no such pair.
    #[must_use]
    pub fn with_cluster_bus() -> Self {
        let pair = |_| {
            let mut port = Self::reserve();
            let bus = port.number().checked_add(BUS_OFFSET)?;
            port.sockets.push(bind(bus).ok()?);
            Some(port)
        };
        (0..1000).find_map(pair).expect("a free pair of ports")
    }

    /// Listens on a free port. Only Linux allows that beside the reservation.
    pub(crate) async fn listen() -> io::Result<(Self, TcpListener)> {
        let mut port = Self::reserve();
        if OS != "linux" {
            port.sockets.clear();
        }
        let listener = TcpListener::bind(port.address).await?;
        Ok((port, listener))
    }

    /// The reserved address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The port number.
    #[must_use]
    pub const fn number(&self) -> u16 {
        self.address.port()
    }
}

/// A client can still retry a release after its test has ended, and must not reach another's server.
impl Drop for Port {
    fn drop(&mut self) {
        /// Each costs a file descriptor.
        const MAX_RETIRED: usize = 256;
        static RETIRED: Mutex<VecDeque<TcpSocket>> = Mutex::new(VecDeque::new());
        if OS != "linux" {
            return;
        }
        let mut retired = RETIRED.lock().unwrap_or_else(PoisonError::into_inner);
        self.sockets.drain(..).for_each(|it| retired.push_front(it));
        retired.truncate(MAX_RETIRED);
    }
}

/// An address that refuses connections. It stays reserved, so no other program can be behind it.
#[must_use]
pub fn refusing_address() -> SocketAddr {
    static PORT: LazyLock<Port> = LazyLock::new(Port::reserve);
    PORT.address()
}

fn bind(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    // Only now: with it, the bind would also succeed on another reservation.
    socket.set_reuseaddr(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::{
        io::ErrorKind,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[test]
    fn a_reserved_port_is_assigned_to_nobody_else() {
        let ports: Vec<Port> = (0..100).map(|_| Port::reserve()).collect();
        // Without the reservations, about one in a hundred would collide.
        for _ in 0..3000 {
            let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let other = other.local_addr().unwrap();
            assert!(ports.iter().all(|port| port.address() != other));
        }
    }

    #[test]
    fn a_reserved_port_refuses_connections_until_its_server_listens() {
        let port = Port::reserve();
        let refused = TcpStream::connect(port.address()).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        let _server = TcpListener::bind(port.address()).unwrap();
        TcpStream::connect(port.address()).unwrap();
    }

    #[test]
    fn a_cluster_bus_is_reserved_only_once() {
        let port = Port::with_cluster_bus();
        let taken = bind(port.number() + 10_000).unwrap_err();
        assert_eq!(taken.kind(), ErrorKind::AddrInUse);
    }
}
