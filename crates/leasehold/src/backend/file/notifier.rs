//! How notifications reach the clients: in this process by channel, in others by datagram.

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
        common::clients::{
            listeners::Listeners,
            wire::{self, Notification},
        },
    },
    config::Config,
    failure,
    inspect::Reader,
    integrity::Integrity,
    place::Place,
    session::{socket_path, with_address},
    watch::{self, Watch},
};
use crate::clock::Clock;

/// Sends and receives the notifications of one open store.
#[derive(Debug)]
pub(super) struct Notifier {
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

impl Notifier {
    /// Begins to receive for `session`. The thread ends with [`Notifier::close`].
    pub(super) fn open(
        place: &Place,
        session: &Arc<str>,
        config: &Config,
        reader: Arc<Reader>,
        integrity: Arc<Integrity>,
    ) -> Result<Arc<Self>, Failure> {
        let directory = &place.sessions;
        let path = socket_path(directory, session);
        let explain = |error| failure::io("listen on", &path, error);
        let handle = File::open(directory).map_err(explain)?;
        let ear = with_address(&handle, directory, session, UnixDatagram::bind).map_err(explain)?;
        place.rights.apply(&path)?;
        let mouth = UnixDatagram::unbound().map_err(explain)?;
        mouth.set_nonblocking(true).map_err(explain)?;
        let notifier = Arc::new(Self {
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
        let listener = Arc::clone(&notifier);
        thread::Builder::new()
            .name("leasehold-ear".into())
            .spawn(move || listener.listen(&integrity))
            .map_err(explain)?;
        Ok(notifier)
    }

    /// Where the events for `client` arrive from now on.
    pub(super) fn attach(&self, client: &ClientId) -> Events {
        self.listeners.attach(client)
    }

    /// Sends what is to be told. Never blocks: what does not get through is found by a re-check.
    pub(super) fn send(&self, notifications: Vec<Notification>) {
        for notification in notifications {
            match notification.notice.session.as_deref() {
                Some(session) if session != &*self.session => {
                    let send = |to| self.mouth.send_to(notification.to_text().as_bytes(), to);
                    let _ = with_address(&self.handle, &self.directory, session, send);
                }
                _ => self.deliver(notification.into_event(&self.prefix)),
            }
        }
    }

    /// Looks after a waiter of this process until it is granted or [`Notifier::unwatch`]ed.
    pub(super) fn watch(&self, owner: &Owner, key: &str, ticket: u64, patience: Duration) {
        let until = self.clock.now().after(patience);
        self.watch.add(owner, key, ticket, until);
    }

    pub(super) fn unwatch(&self, owner: &Owner) {
        self.watch.remove(owner);
    }

    /// Stops receiving.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        let _ = self.ear.shutdown(Shutdown::Both);
    }

    fn listen(&self, integrity: &Integrity) {
        let mut reports = 0;
        let mut buffer = [0; wire::BUFFER];
        let (mut looked, mut rest) = (self.clock.now(), watch::PERIOD);
        while !self.closed.load(Ordering::SeqCst) {
            let _ = self.ear.set_read_timeout(Some(rest));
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
            if is_late || now - looked >= rest {
                reports = self.report_loss(integrity, reports);
                for owner in self.watch.look(now) {
                    self.deliver(Some(Event::Again { owner }));
                }
                looked = self.clock.now();
                rest = watch::PERIOD.max((looked - now) * 10);
            }
        }
    }

    /// Ends the leases of all clients if files of the store have changed, and counts the reports.
    /// It repeats the event, for a grant that was still on its way to the caller.
    fn report_loss(&self, integrity: &Integrity, reports: u8) -> u8 {
        let changed = integrity.check().err().filter(|_| integrity.has_changed());
        let is_lost = changed.is_some() || integrity.is_session_gone();
        // A store that is being closed removes its own session file.
        if !is_lost || self.closed.load(Ordering::SeqCst) {
            return 0;
        }
        // Guards stay valid until their client handles the event, which a blocked runtime delays.
        // A client that has read the second report has handled the first.
        if reports >= 2 && self.listeners.is_drained() {
            integrity.step_aside();
        } else if let (0, Some(failure)) = (reports, changed) {
            tracing::warn!("{failure}");
        }
        self.deliver(Some(Event::SessionLost));
        reports.saturating_add(1)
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
