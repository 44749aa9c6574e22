//! A proxy that adds the round-trip time of a data centre's network.
//!
//! It uses threads, because tokio's timers round up to a millisecond.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

const ROUND_TRIP: Duration = Duration::from_millis(1);

/// What lies between client and server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Network {
    Loopback,
    /// Each request arrives [`ROUND_TRIP`] later.
    Delayed,
}

impl Network {
    /// The title of a table about `store`.
    pub(crate) fn title(self, store: &str) -> String {
        match self {
            Self::Loopback => store.into(),
            Self::Delayed => format!("{store}, {} ms round trip", ROUND_TRIP.as_millis()),
        }
    }

    /// The address at which clients reach `server`, until the process exits.
    pub(crate) fn route(self, server: SocketAddr) -> io::Result<SocketAddr> {
        if self == Self::Loopback {
            return Ok(server);
        }
        let listener = TcpListener::bind((server.ip(), 0))?;
        let address = listener.local_addr()?;
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                thread::spawn(move || relay(&client, &TcpStream::connect(server)?));
            }
        });
        Ok(address)
    }
}

fn relay(mut client: &TcpStream, mut server: &TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (sender, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::scope(|scope| {
        scope.spawn(move || io::copy(&mut server, &mut client));
        scope.spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = client.read(&mut buffer) {
                let _ = sender.send((Instant::now() + ROUND_TRIP, buffer[..length].to_vec()));
            }
        });
        for (due, bytes) in delayed {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            server.write_all(&bytes)?;
        }
        server.shutdown(Shutdown::Both)
    })
}
