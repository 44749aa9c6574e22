//! Keeps other users of SQLite from deleting the WAL or resetting its index while a store is open.
//!
//! SQLite announces a connection with POSIX locks. Those belong to the process: a second copy of
//! SQLite in it, such as Python's, does not see them, and closing any descriptor of the file drops
//! them. So the same ranges also get open file description locks, which have neither flaw.

use std::{
    fs::{self, File},
    path::Path,
    sync::{Arc, Weak},
};

use super::place::{Identity, Place, identity};
use crate::{os, sync::Mutex};

/// The file's ending, and the start and length of its lock. Source: sqlite.org/walformat.html,
/// 2.3, and `SHARED_FIRST` and `UNIX_SHM_DMS` in SQLite's code.
const RANGES: [(&str, i32, i32); 2] = [("", 0x4000_0002, 510), ("-shm", 128, 1)];

/// The stores of this process share descriptors: closing one would drop the others' POSIX locks.
static OPEN: Mutex<Vec<(Identity, Weak<File>)>> = Mutex::new(Vec::new());

/// The locked files, which must outlive the store's connections. Empty where the system has no such
/// locks.
pub(super) fn pin(place: &Place) -> Vec<Arc<File>> {
    let mut open = OPEN.lock();
    open.retain(|(_, file)| file.strong_count() > 0);
    let mut pin = |path: &Path, start, length| {
        let id = identity(fs::metadata(path).ok()?);
        let shared = open.iter().find(|it| it.0 == id);
        let shared = shared.and_then(|it| it.1.upgrade());
        shared.or_else(|| {
            let file = Arc::new(os::read_lock(path, start, length)?);
            open.push((id, Arc::downgrade(&file)));
            Some(file)
        })
    };
    let files = RANGES.map(|(ending, start, length)| pin(&place.beside(ending), start, length));
    files.into_iter().flatten().collect()
}
