//! A proxy that adds the round-trip time of a data centre's network.
//!
//! It uses threads, because tokio's timers round up to a millisecond.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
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
        Ok(Route::new(server, ROUND_TRIP)?.address)
    }
}

/// A proxy to one server, which runs until the process exits.
pub(crate) struct Route {
    pub(crate) address: SocketAddr,
    requests: Arc<AtomicU64>,
}

impl Route {
    /// Each request arrives `delay` later.
    pub(crate) fn new(server: SocketAddr, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((server.ip(), 0))?;
        let (address, requests) = (listener.local_addr()?, Arc::default());
        let counter = Arc::clone(&requests);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let counter = Arc::clone(&counter);
                thread::spawn(move || {
                    relay(&client, &TcpStream::connect(server)?, delay, &counter)
                });
            }
        });
        Ok(Self { address, requests })
    }

    /// How often a client has sent something.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }
}

fn relay(
    mut client: &TcpStream,
    mut server: &TcpStream,
    delay: Duration,
    requests: &AtomicU64,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (sender, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::scope(|scope| {
        scope.spawn(move || io::copy(&mut server, &mut client));
        scope.spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = client.read(&mut buffer) {
                requests.fetch_add(1, Relaxed);
                let _ = sender.send((Instant::now() + delay, buffer[..length].to_vec()));
            }
        });
        for (due, bytes) in delayed {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            server.write_all(&bytes)?;
        }
        server.shutdown(Shutdown::Both)
    })
}
