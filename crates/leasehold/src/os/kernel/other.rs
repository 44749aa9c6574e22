//! Other Unix systems, which get every store but the file store.

use std::{fs::File, io, path::Path};

use rustix::time::ClockId;

pub(crate) const CLOCK: ClockId = ClockId::Monotonic;
pub(crate) const BOOT_ID: &str = "the boot id";

pub(crate) fn boot_id() -> io::Result<String> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) const fn is_mount_point(_file: &Path) -> bool {
    false
}

pub(crate) const fn read_lock(_path: &Path, _start: i32, _length: i32) -> Option<File> {
    None
}

pub(crate) const fn reserve(_file: &File, _bytes: u64) {}

pub(crate) fn unsupported_file_system(_directory: &Path) -> io::Result<Option<String>> {
    Ok(Some(format!("any of {}", std::env::consts::OS)))
}
