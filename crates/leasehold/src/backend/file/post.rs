//! How news reach the clients: in this process by channel, in others by datagram.

use std::{
    fs::File,
    io,
    net::Shutdown,
    os::unix::net::UnixDatagram,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use super::{
    super::{
        ClientId, Event, Events, Failure, Owner,
        common::{
            listeners::Listeners,
            wire::{self, Letter},
        },
    },
    config::Config,
    failure,
    inspect::Reader,
    place::Place,
    session::{address, socket_path},
    watch::{self, Watch},
};
use crate::clock::Clock;

/// Sends and receives the news of one open store.
#[derive(Debug)]
pub(super) struct Post {
    session: Arc<str>,
    prefix: String,
    directory: PathBuf,
    /// Keeps a short way to the directory open, for sockets with too long a path.
    handle: File,
    /// Bound to this session's path; the listening thread waits on it.
    ear: UnixDatagram,
    /// Bound to nothing, and never blocks.
    mouth: UnixDatagram,
    closed: AtomicBool,
    watch: Watch,
    clock: Clock,
    listeners: Listeners,
}

impl Post {
    /// Begins to receive for `session`. The thread ends with [`Post::close`].
    pub(super) fn open(
        place: &Place,
        session: &Arc<str>,
        config: &Config,
        reader: Arc<Reader>,
    ) -> Result<Arc<Self>, Failure> {
        let directory = &place.sessions;
        let path = socket_path(directory, session);
        let explain = |error| failure::io("listen on", &path, error);
        let handle = File::open(directory).map_err(explain)?;
        let ear = UnixDatagram::bind(address(&handle, directory, session)).map_err(explain)?;
        place.rights.apply(&path)?;
        let mouth = UnixDatagram::unbound().map_err(explain)?;
        mouth.set_nonblocking(true).map_err(explain)?;
        let post = Arc::new(Self {
            session: Arc::clone(session),
            prefix: config.prefix.clone(),
            directory: directory.clone(),
            handle,
            ear,
            mouth,
            closed: AtomicBool::new(false),
            watch: Watch::new(reader),
            clock: config.clock.clone(),
            listeners: Listeners::default(),
        });
        let listener = Arc::clone(&post);
        thread::Builder::new()
            .name("leasehold-ear".into())
            .spawn(move || listener.listen())
            .map_err(explain)?;
        Ok(post)
    }

    /// Where the events for `client` arrive from now on.
    pub(super) fn attach(&self, client: &ClientId) -> Events {
        self.listeners.attach(client)
    }

    /// Sends what is to be told. Never blocks: what does not get through is found by a re-check.
    pub(super) fn send(&self, letters: Vec<Letter>) {
        for letter in letters {
            match letter.notice.session.as_deref() {
                Some(session) if session != &*self.session => {
                    let to = address(&self.handle, &self.directory, session);
                    let _ = self.mouth.send_to(letter.to_text().as_bytes(), to);
                }
                _ => self.deliver(letter.into_event(&self.prefix)),
            }
        }
    }

    /// Looks after a waiter of this process until it is granted or [`Post::unwatch`]ed.
    pub(super) fn watch(&self, owner: &Owner, key: &str, ticket: u64, patience: Duration) {
        let until = self.clock.now().after(patience);
        if self.watch.add(owner, key, ticket, until) {
            // Wakes the listening thread, which does not look while nobody waits.
            let to = address(&self.handle, &self.directory, &self.session);
            let _ = self.mouth.send_to(b"wake", to);
        }
    }

    pub(super) fn unwatch(&self, owner: &Owner) {
        self.watch.remove(owner);
    }

    /// Tells every client that its leases are over.
    pub(super) fn session_lost(&self) {
        self.listeners.tell(Event::SessionLost);
    }

    /// Stops receiving.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        let _ = self.ear.shutdown(Shutdown::Both);
    }

    fn listen(&self) {
        let mut buffer = [0; wire::BUFFER];
        let (mut looked, mut rest) = (self.clock.now(), watch::PERIOD);
        while !self.closed.load(Ordering::SeqCst) {
            let idle = self.watch.is_idle();
            let _ = self.ear.set_read_timeout((!idle).then_some(rest));
            let heard = self.ear.recv(&mut buffer);
            let is_late = heard.as_ref().is_err_and(|error| {
                matches!(
                    error.kind(),
                    io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
                )
            });
            match heard {
                Ok(length) => self.deliver(wire::read(&buffer[..length], &self.prefix)),
                Err(error) if is_late || error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return,
            }
            let now = self.clock.now();
            if is_late || !idle && now - looked >= rest {
                for owner in self.watch.look(now) {
                    self.deliver(Some(Event::Again { owner }));
                }
                looked = self.clock.now();
                rest = watch::PERIOD.max((looked - now) * 10);
            }
        }
    }

    fn deliver(&self, event: Option<Event>) {
        if let Some(Event::Granted { owner, .. }) = &event {
            self.watch.remove(owner);
        }
        event
            .into_iter()
            .for_each(|event| self.listeners.tell(event));
    }
}
