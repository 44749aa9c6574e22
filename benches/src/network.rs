//! A proxy that adds the round-trip time of a data centre's network, or limits the bandwidth.
//!
//! It uses threads, because tokio's timers round up to a millisecond.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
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
    link: Arc<Link>,
}

/// What the connections of a route share.
#[derive(Default)]
struct Link {
    delay_micros: AtomicU64,
    requests: AtomicU64,
    bytes: AtomicU64,
    bytes_per_second: OnceLock<u64>,
    busy_until: Mutex<Option<Instant>>,
}

impl Link {
    /// Counts a request, and returns when it will have been carried, in FIFO order.
    fn carry(&self, length: usize) -> Instant {
        self.requests.fetch_add(1, Relaxed);
        self.bytes.fetch_add(length as u64, Relaxed);
        let now = Instant::now();
        let Some(rate) = self.bytes_per_second.get() else {
            return now;
        };
        let mut busy_until = self
            .busy_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let start = busy_until.unwrap_or(now).max(now);
        *busy_until.insert(start + Duration::from_secs_f64(length as f64 / *rate as f64))
    }
}

impl Route {
    /// Each request arrives `delay` later.
    pub(crate) fn new(server: SocketAddr, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((server.ip(), 0))?;
        let address = listener.local_addr()?;
        let link = Arc::default();
        let shared = Arc::clone(&link);
        let route = Self { address, link };
        route.set_delay(delay);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || relay(&client, &TcpStream::connect(server)?, &shared));
            }
        });
        Ok(route)
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        (self.link.delay_micros).store(delay.as_micros() as u64, Relaxed);
    }

    /// How often a client has sent something.
    pub(crate) fn requests(&self) -> u64 {
        self.link.requests.load(Relaxed)
    }

    /// How much the clients have sent.
    pub(crate) fn bytes(&self) -> u64 {
        self.link.bytes.load(Relaxed)
    }

    /// Limits the bandwidth towards the server, for good.
    pub(crate) fn limit(&self, bytes_per_second: u64) {
        self.link.bytes_per_second.get_or_init(|| bytes_per_second);
    }
}

fn relay(mut client: &TcpStream, mut server: &TcpStream, link: &Link) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (sender, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::scope(|scope| {
        scope.spawn(move || {
            let _ = io::copy(&mut server, &mut client);
            client.shutdown(Shutdown::Both)
        });
        scope.spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = client.read(&mut buffer) {
                let delay = Duration::from_micros(link.delay_micros.load(Relaxed));
                let _ = sender.send((link.carry(length) + delay, buffer[..length].to_vec()));
            }
        });
        for (due, bytes) in delayed {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            server.write_all(&bytes)?;
        }
        server.shutdown(Shutdown::Both)
    })
}
