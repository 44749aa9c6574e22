//! The database file: made, recognised, opened.

use std::{fs, io, os::unix::fs::FileExt, path::Path, time::Duration};

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::{Connection, ErrorCode, OpenFlags, config::DbConfig};
use rustix::fs::{Access, AtFlags, CWD, accessat};

use super::{
    super::{Cause, Failure},
    failure,
    gate::Pass,
    log,
    place::Place,
};
use crate::os;

/// What marks a database as ours: "Lshd".
const APPLICATION_ID: i64 = 0x4c73_6864;

/// Changes with every change of the tables that a program of before would misread.
const VERSION: i64 = 1;

/// Rows are small, and each change writes whole pages.
const PAGE: u32 = 1024;

/// Room for the log: a disk that fills up later ends no lock.
pub(super) const LOG_ROOM: u64 = log::MOST_PAGES as u64 * (PAGE as u64 + 24);

/// Room in the database for what is copied into it.
const FREE_BYTES: u32 = 256 * 1024;

/// How long SQLite waits for another program by itself.
pub(super) const BUSY: Duration = Duration::from_millis(20);

/// Opens the database to write, making it when it is missing or empty; nothing when `is_wanted`
/// ends before another program lets it.
pub(super) fn open(
    place: &Place,
    boot: &str,
    pass: &Pass<'_>,
    mut is_wanted: impl FnMut() -> bool,
) -> Result<Option<Connection>, Failure> {
    let path = &place.database;
    let is_whole = [place.beside("-wal"), place.beside("-shm")]
        .iter()
        .all(|file| file.exists());
    match fs::metadata(path).map(|file| file.len()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(failure::io("read", path, error));
        }
        Ok(0) | Err(_) => create(place, boot)?,
        Ok(_) if !is_whole => {
            recognise(path)?;
            create_log(place)?;
        }
        // SQLite finds all its files and creates none, so it may open the database to look at it.
        Ok(_) => {}
    }
    let connection = connect(path, BUSY)?;
    // SQLite opens a file that may only be read as if nothing were wrong.
    accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS)
        .map_err(|error| failure::io("write", path, error.into()))?;
    let Some(marks) = pass.outlast(&mut is_wanted, || marks(&connection))? else {
        return Ok(None);
    };
    judge(path, marks)?;
    for ending in ["", "-wal", "-shm", ".gate"] {
        place.rights.apply(&place.beside(ending))?;
    }
    let log = || connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0));
    let mode: Option<String> = pass.outlast(is_wanted, log)?;
    if mode.as_ref().is_some_and(|mode| mode != "wal") {
        return Err(Failure::invalid(format!(
            "{} cannot be used by several programs",
            path.display()
        ))
        .with_hint("its file system has no shared memory; name a file on a local disk"));
    }
    Ok(mode.map(|_| connection))
}

/// Opens the database, which [`open`] has opened before, to read. Others may keep it locked for
/// `limit`.
pub(super) fn open_reader(path: &Path, limit: Duration) -> Result<Connection, Failure> {
    // Read-write as a file: readers share the WAL's index. No statement of theirs can write.
    let connection = connect(path, limit)?;
    connection
        .execute_batch("PRAGMA query_only = ON")
        .map_err(|error| failure::sql(path, error))?;
    Ok(connection)
}

fn connect(path: &Path, busy: Duration) -> Result<Connection, Failure> {
    let explain = |error| failure::sql(path, error);
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
        | OpenFlags::SQLITE_OPEN_NO_MUTEX
        | OpenFlags::SQLITE_OPEN_NOFOLLOW;
    let connection = Connection::open_with_flags(path, flags).map_err(explain)?;
    connection.busy_timeout(busy).map_err(explain)?;
    for setting in [
        // The last to close a database would tidy up outside the gate, and those who open it just
        // then would find it locked.
        DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE,
        // Or else SQLite plans statements anew for every value that is bound to them.
        DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG,
    ] {
        connection.set_db_config(setting, true).map_err(explain)?;
    }
    connection.set_prepared_statement_cache_capacity(32);
    // NORMAL may lose the last commits when the power fails. Nobody holds a lock across that, and
    // the fencing tokens that may have been lost are skipped.
    connection
        .execute_batch("PRAGMA synchronous = NORMAL; PRAGMA trusted_schema = OFF")
        .map_err(explain)?;
    Ok(connection)
}

/// Makes the database under another name and moves it into place, so that there is none by halves.
fn create(place: &Place, boot: &str) -> Result<(), Failure> {
    let new = place.beside(".new");
    for leftover in [&new, &place.beside("-wal"), &place.beside("-shm")] {
        match fs::remove_file(leftover) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(failure::io("remove", leftover, error));
            }
            _ => {}
        }
    }
    let file = place.rights.create_new(&new)?;
    fill(&new, boot).map_err(|error| failure::sql(&new, error))?;
    // Marks it as one with a write-ahead log. Source: sqlite.org/fileformat2.html, 1.3.3.
    file.write_all_at(&[2, 2], 18)
        .and_then(|()| file.sync_all())
        .map_err(|error| failure::io("write", &new, error))?;
    create_log(place)?;
    let path = &place.database;
    fs::rename(&new, path).map_err(|error| failure::io("create", path, error))
}

/// Writes an empty store into the file `new`, which nobody else knows: without a journal, and for
/// the caller to bring to the disk.
fn fill(new: &Path, boot: &str) -> rusqlite::Result<()> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NOFOLLOW;
    let connection = Connection::open_with_flags(new, flags)?;
    connection.execute_batch(&format!(
        "PRAGMA page_size = {PAGE};
         PRAGMA journal_mode = OFF;
         PRAGMA synchronous = OFF;
         PRAGMA application_id = {APPLICATION_ID};
         PRAGMA user_version = {VERSION};
         CREATE TABLE room (bytes);
         INSERT INTO room VALUES (zeroblob({FREE_BYTES}));
         DROP TABLE room;"
    ))?;
    connection.execute_batch(include_str!("schema.sql"))?;
    connection.execute("INSERT INTO meta VALUES (1, ?, 0, 0)", [boot])?;
    Ok(())
}

/// Creates the files of the write-ahead log that are missing. SQLite would give them the group of
/// this process, and no room.
fn create_log(place: &Place) -> Result<(), Failure> {
    for (ending, room) in [("-wal", LOG_ROOM), ("-shm", 0)] {
        let path = place.beside(ending);
        if !path.exists() {
            let file = place.rights.create_new(&path)?;
            os::reserve(&file, room);
        }
    }
    Ok(())
}

/// Refuses a file that is not a store of this version, without creating anything beside it.
///
/// SQLite looks, not this process: to open and close the file by hand would drop the locks that
/// another connection of this process has on it.
fn recognise(path: &Path) -> Result<(), Failure> {
    use std::os::unix::ffi::OsStrExt;
    let url = percent_encode(path.as_os_str().as_bytes(), NON_ALPHANUMERIC);
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
    let look = || {
        marks(&Connection::open_with_flags(
            format!("file:{url}?immutable=1"),
            flags,
        )?)
    };
    match look() {
        Ok(found) => judge(path, found),
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::NotADatabase) => Err(foreign(
            path,
            "not a Leasehold store, nor any SQLite database",
        )),
        Err(error) => Err(failure::sql(path, error)),
    }
}

/// Whose database it is, and of which version.
fn marks(connection: &Connection) -> rusqlite::Result<(i64, i64)> {
    let number = |sql| connection.query_row(sql, [], |row| row.get(0));
    Ok((
        number("PRAGMA application_id")?,
        number("PRAGMA user_version")?,
    ))
}

fn judge(path: &Path, marks: (i64, i64)) -> Result<(), Failure> {
    match marks {
        (APPLICATION_ID, VERSION) => Ok(()),
        (APPLICATION_ID, version) if version > VERSION => {
            Err(foreign(path, "the store of a newer version of Leasehold")
                .with_hint("update this program, or give it a file of its own"))
        }
        (APPLICATION_ID, _) => Err(foreign(path, "a damaged Leasehold store")),
        _ => Err(foreign(path, "a database of another program")),
    }
}

fn foreign(path: &Path, what: &str) -> Failure {
    Failure::invalid(format!("{} is {what}", path.display()))
        .with_hint("choose another file with --url file:PATH; this one was not changed")
        .with_cause(Cause::UnusableFile)
}
