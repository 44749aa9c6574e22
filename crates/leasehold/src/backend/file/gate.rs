//! The gate: a lock of the operating system that every writer holds, one process at a time.
//!
//! SQLite has locks of its own, but whoever finds them taken sleeps and tries again, and some
//! processes then starve for seconds. The kernel queues those who wait for the gate.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    time::Duration,
};

use leasehold_core::Instant;

use super::{super::Failure, config::Config, failure, place::Place};
use crate::{clock::Clock, process};

/// What stands in the gate file instead of a process's id while another program, which does not use
/// the gate, keeps the database locked.
const OUTSIDER: &str = "outsider";

/// The gate, closed for the others while a [`Pass`] is held.
#[derive(Debug)]
pub(super) struct Gate {
    file: File,
    place: Place,
    clock: Clock,
    id: String,
    /// When somebody was inside before this process opened the gate. The gate shows nothing earlier
    /// until [`Gate::belongs_to_this_boot`]: it is what proves a restart of the machine.
    pub(super) last_used: Option<Instant>,
}

/// Held inside the gate; dropping it opens the gate.
#[derive(Debug)]
pub(super) struct Pass<'a>(&'a Gate);

impl Gate {
    /// Opens the gate file, creating it when it is missing.
    pub(super) fn open(place: &Place, config: &Config) -> Result<Self, Failure> {
        let path = &place.gate;
        let open = || {
            OpenOptions::new()
                .read(true)
                .write(true)
                // Nobody makes this process write its id into another file.
                .custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed())
                .open(path)
        };
        let opened = match open() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let spare = place.beside(&format!(".gate.{:016x}", config.random.bits()));
                place.rights.create(path, &spare)?;
                open()
            }
            opened => opened,
        };
        Ok(Self {
            last_used: read(path).1,
            file: opened.map_err(|error| failure::io("open", path, error))?,
            place: place.clone(),
            clock: config.clock.clone(),
            id: process::id().to_string(),
        })
    }

    /// After the store was taken over from another run of the machine: its times mean nothing now.
    pub(super) fn belongs_to_this_boot(mut self) -> Self {
        self.last_used = None;
        self
    }

    /// Passes the gate if that is possible at once.
    pub(super) fn try_pass(&self) -> Option<Pass<'_>> {
        self.file.try_lock().ok()?;
        self.enter().ok()
    }

    /// Waits for the gate without limit.
    pub(super) fn pass(&self) -> Result<Pass<'_>, Failure> {
        lock(&self.file, &self.place.gate)?;
        self.enter()
    }

    /// Leaves this process's id in the gate, for error messages.
    fn enter(&self) -> Result<Pass<'_>, Failure> {
        let pass = Pass(self);
        pass.note(&self.id)?;
        Ok(pass)
    }
}

impl Pass<'_> {
    /// Replaces the time of an earlier run of the machine, once the store was taken over from it.
    /// Otherwise the next restart would take that time off the minimum holds again.
    pub(super) fn forget_earlier_boot(&self) -> Result<(), Failure> {
        let (gate, now) = (self.0, self.0.clock.now());
        if gate.last_used.is_none_or(|last| last <= now) {
            return Ok(());
        }
        self.write(&gate.id, now)?;
        (gate.file.sync_data()).map_err(|error| failure::io("write", &gate.place.gate, error))
    }

    /// Tries `attempt` again while another program keeps the database locked, for as long as
    /// `is_wanted`; nothing when it is not wanted any more.
    ///
    /// Whoever waits has a limit of their own, so there is none here.
    pub(super) fn outlast<T>(
        &self,
        mut is_wanted: impl FnMut() -> bool,
        mut attempt: impl FnMut() -> rusqlite::Result<T>,
    ) -> Result<Option<T>, Failure> {
        let Gate { place, id, .. } = self.0;
        let mut is_noted = false;
        while is_wanted() {
            let outcome = attempt();
            let is_locked = outcome.as_ref().is_err_and(failure::is_busy);
            if is_locked != is_noted {
                self.note(if is_locked { OUTSIDER } else { id })?;
                is_noted = is_locked;
            }
            if !is_locked {
                return outcome
                    .map(Some)
                    .map_err(|error| failure::sql(&place.database, error));
            }
        }
        Ok(None)
    }

    fn note(&self, who: &str) -> Result<(), Failure> {
        let now = self.0.clock.now();
        self.write(who, self.0.last_used.map_or(now, |last| last.max(now)))
    }

    fn write(&self, who: &str, when: Instant) -> Result<(), Failure> {
        let Gate { file, place, .. } = self.0;
        let line = format!("{who:>10} {:>20}\n", when.as_nanos());
        file.write_all_at(line.as_bytes(), 0)
            .map_err(|error| failure::io("write", &place.gate, error))
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        // Unlocked rather than closed: a child between fork and exec may have the file open too.
        let _ = self.0.file.unlock();
    }
}

/// Waits for an exclusive lock on `file`, through signal handlers without `SA_RESTART` too.
pub(super) fn lock(file: &File, path: &Path) -> Result<(), Failure> {
    loop {
        match file.lock() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            locked => return locked.map_err(|error| failure::io("lock", path, error)),
        }
    }
}

/// The failure of a call that waited `limit` in vain for its turn.
pub(super) fn closed(place: &Place, limit: Duration) -> Failure {
    let gate = place.gate.display();
    let (who, _) = read(&place.gate);
    if who == OUTSIDER {
        return failure::locked(&place.database);
    }
    match who.parse::<u32>().ok() {
        Some(pid) if pid == process::id() => Failure::unavailable(format!(
            "waited {limit:?} for {gate} behind other calls of this process"
        )),
        Some(pid) => Failure::unavailable(format!(
            "waited {limit:?} for {gate}, last taken by process {pid}"
        ))
        .with_hint(format!(
            "is process {pid} stopped? check with: ps -o pid,stat,args {pid}"
        )),
        None => Failure::unavailable(format!("waited {limit:?} for {gate}")),
    }
}

/// Who was inside last, and when.
fn read(path: &Path) -> (String, Option<Instant>) {
    let mut text = String::new();
    if let Ok(file) = File::open(path) {
        let _ = file.take(64).read_to_string(&mut text);
    }
    let mut words = text.split_whitespace();
    let who = words.next().unwrap_or_default().to_owned();
    let when = words.next().and_then(|it| it.parse().ok());
    (who, when.map(Instant::from_nanos))
}
