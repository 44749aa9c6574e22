//! Detects that files of the store were removed or replaced while in use.
//!
//! Processes on the old and on the new files would not exclude each other. So each session records
//! the files that it opened, gives up its locks when they change, and keeps newcomers out until
//! then.

use std::{
    fs,
    io::{self, ErrorKind as Io},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{
    super::{Failure, Sent},
    failure,
    pin::pin,
    place::{Identity, Place, identity},
    session::{self, Session, lock_path},
};
use crate::error::ErrorKind;

/// The files that make up the database.
const ENDINGS: [&str; 3] = ["", "-wal", "-shm"];

/// The files of one open store. Writes, reads and the listening thread all check them.
#[derive(Debug)]
pub(super) struct Integrity {
    database: [Opened; 3],
    session_file: Opened,
    session: Weak<Session>,
    /// The first of `database` that was found to have changed.
    changed: OnceLock<PathBuf>,
    is_session_gone: AtomicBool,
    /// Here because each connection is dropped before its `Integrity`.
    _pinned: Vec<Arc<fs::File>>,
}

#[derive(Debug)]
struct Opened(PathBuf, Identity);

impl Opened {
    fn at(path: PathBuf) -> Result<Self, Failure> {
        let found = fs::metadata(&path).map_err(|error| failure::io("read", &path, error))?;
        Ok(Self(path, identity(found)))
    }

    /// An error proves nothing either way.
    fn has_changed(&self) -> Result<bool, Failure> {
        match fs::metadata(&self.0) {
            Ok(found) => Ok(identity(found) != self.1),
            Err(error) if matches!(error.kind(), Io::NotFound | Io::NotADirectory) => Ok(true),
            Err(error) => Err(failure::io("read", &self.0, error)),
        }
    }
}

impl Integrity {
    /// Records the files that `session` uses. To be called inside the gate.
    pub(super) fn record(place: &Place, session: &Arc<Session>) -> Result<Self, Failure> {
        let [main, wal, shm] = ENDINGS.map(|ending| Opened::at(place.beside(ending)));
        let database = [main?, wal?, shm?];
        // Without the device, whose number can differ between containers.
        let [main, wal, shm] = database.each_ref().map(|Opened(_, (_, inode))| inode);
        session.describe(&format!("{} {main} {wal} {shm}\n", std::process::id()));
        Ok(Self {
            database,
            session_file: Opened::at(lock_path(&place.sessions, session.id()))?,
            session: Arc::downgrade(session),
            changed: OnceLock::new(),
            is_session_gone: AtomicBool::new(false),
            _pinned: pin(place),
        })
    }

    /// Fails for good once a file of the database has changed.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.check_files(&self.database)
    }

    /// The same for the hot path, which leaves `-wal` and `-shm` to the listening thread.
    pub(super) fn check_main_file(&self) -> Result<(), Failure> {
        self.check_files(&self.database[..1])
    }

    /// Whether a check has failed for good.
    pub(super) fn has_changed(&self) -> bool {
        self.changed.get().is_some()
    }

    /// Whether the session's file has changed, so that others take this process for dead.
    pub(super) fn is_session_gone(&self) -> bool {
        let is_gone = self.session_file.has_changed().unwrap_or(false);
        self.is_session_gone.fetch_or(is_gone, Ordering::Relaxed) || is_gone
    }

    /// Lets newcomers in if the main file is another one. On the same one, this process's SQLite
    /// connection would still be in their way.
    pub(super) fn step_aside(&self) {
        if self.database[0].has_changed().unwrap_or(false)
            && let Some(session) = self.session.upgrade()
        {
            session.close();
        }
    }

    fn check_files(&self, files: &[Opened]) -> Result<(), Failure> {
        for file in files {
            if !self.has_changed() && file.has_changed()? {
                let _ = self.changed.set(file.0.clone());
            }
        }
        self.changed.get().map_or(Ok(()), |path| {
            Err(Failure::new(ErrorKind::Protocol, Sent::No, changed(path))
                .with_hint("restart the programs that use the store; their locks are lost"))
        })
    }
}

/// Fails while sessions live that use other files than those now in `place`. To be called inside
/// the gate.
pub(super) fn admit(place: &Place) -> Result<(), Failure> {
    let records = || {
        session::living(&place.sessions).map(|file| {
            let text = io::read_to_string(io::Read::take(file, 100)).unwrap_or_default();
            text.split_whitespace()
                .map_while(|word| word.parse().ok())
                .collect::<Vec<u64>>()
        })
    };
    // One stands for all, since each has passed this check. An empty one describes no files.
    let described = records().find(|it| !it.is_empty());
    let Some(record) = described.or_else(|| records().next()) else {
        return Ok(());
    };
    let differs = |(at, path): &(usize, PathBuf)| match fs::metadata(path).map(identity) {
        Ok((_, inode)) => record.get(*at).is_some_and(|it| *it != inode),
        Err(error) => error.kind() == Io::NotFound,
    };
    let Some((_, path)) = (1..).zip(ENDINGS.map(|it| place.beside(it))).find(differs) else {
        return Ok(());
    };
    let name = |record: Vec<u64>| {
        record
            .first()
            .map_or("another process".into(), |id| format!("process {id}"))
    };
    let users: Vec<String> = records().take(5).map(name).collect();
    let message = format!("{} by {}", changed(&path), users.join(", "));
    Err(Failure::unavailable(message).with_hint(format!(
        "stop the processes that still use it; to list them: fuser {}/*.lock",
        place.sessions.display()
    )))
}

fn changed(path: &Path) -> String {
    format!("{} was removed or replaced while in use", path.display())
}
