//! What the system and SQLite complain of, as failures that name the file and the next step.

use std::{io, path::Path};

use rusqlite::ErrorCode;
use rustix::io::Errno;

use super::super::{Cause, Failure, Sent};
use crate::error::ErrorKind;

/// A failure to `act` ("open", "lock") on the file `path`.
pub(super) fn io(act: &str, path: &Path, error: io::Error) -> Failure {
    let message = format!("cannot {act} {}: {error}", path.display());
    let kind = match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Denied,
        io::ErrorKind::NotFound
        | io::ErrorKind::NotADirectory
        | io::ErrorKind::IsADirectory
        | io::ErrorKind::InvalidFilename => ErrorKind::Invalid,
        _ if error.raw_os_error() == Some(Errno::LOOP.raw_os_error()) => ErrorKind::Invalid,
        _ => ErrorKind::Unavailable,
    };
    let failure = Failure::new(kind, Sent::No, message).with_source(error);
    let hint = match kind {
        ErrorKind::Denied => {
            "this needs write permission on the directory; or use another store: --url file:PATH"
        }
        ErrorKind::Invalid => "choose another file with --url file:PATH",
        _ => return failure,
    };
    failure.with_hint(hint).with_cause(Cause::UnusableFile)
}

/// Another SQLite client keeps the database `path` locked for too long.
pub(super) fn locked(path: &Path) -> Failure {
    let path = path.display();
    Failure::unavailable(format!("another program keeps {path} locked"))
        .with_hint("close transactions that an SQLite client has open on it")
}

/// Whether another connection is in the way. `SQLITE_PROTOCOL` is a lost race for the WAL index.
pub(super) fn is_busy(error: &rusqlite::Error) -> bool {
    use ErrorCode::{DatabaseBusy, DatabaseLocked, FileLockingProtocolFailed};
    matches!(
        error.sqlite_error_code(),
        Some(DatabaseBusy | DatabaseLocked | FileLockingProtocolFailed)
    )
}

/// A failure of SQLite on the database `path`; the transaction it befell is rolled back.
pub(super) fn sql(path: &Path, error: rusqlite::Error) -> Failure {
    let file = path.display();
    let (kind, message, hint) = match error.sqlite_error_code() {
        _ if is_busy(&error) => return locked(path).with_source(error),
        Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => (
            ErrorKind::Protocol,
            format!("{file} is damaged: {error}"),
            Some("stop all programs that use it, then move it away: a new one is created"),
        ),
        Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen | ErrorCode::PermissionDenied) => (
            ErrorKind::Denied,
            format!("cannot write {file}: {error}"),
            Some("the store needs write permission on the file and its directory"),
        ),
        Some(ErrorCode::DiskFull | ErrorCode::SystemIoFailure | ErrorCode::OutOfMemory) => (
            ErrorKind::Unavailable,
            format!("cannot write {file}: {error}"),
            None,
        ),
        _ => (
            ErrorKind::Protocol,
            format!("{file} is not a valid Leasehold store: {error}"),
            Some("stop all programs that use it, then move it away: a new one is created"),
        ),
    };
    let failure = Failure::new(kind, Sent::No, message).with_source(error);
    match hint {
        Some(hint) => failure.with_hint(hint),
        None => failure,
    }
}
