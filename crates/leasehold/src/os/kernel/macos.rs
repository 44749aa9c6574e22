//! macOS. No other system can run this file, so it stays minimal.

use std::{ffi::CStr, fs::File, io, path::Path, ptr::null_mut};

use rustix::time::ClockId;

/// Unlike Linux's, it "will continue to increment while the system is asleep": clock_gettime(3).
pub(crate) const CLOCK: ClockId = ClockId::Monotonic;
pub(crate) const BOOT_ID: &str = "kern.bootsessionuuid";

#[allow(unsafe_code)]
pub(crate) fn boot_id() -> io::Result<String> {
    let (name, mut text) = (c"kern.bootsessionuuid", [0u8; 64]);
    let (buffer, mut length) = (text.as_mut_ptr().cast(), text.len());
    // SAFETY: the name ends in NUL, the buffer has that length, and nothing is set.
    if unsafe { libc::sysctlbyname(name.as_ptr(), buffer, &raw mut length, null_mut(), 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    until_nul(&text)
}

/// Only directories can be mounted.
pub(crate) const fn is_mount_point(_file: &Path) -> bool {
    false
}

/// APFS copies on write, so reserved space would not help.
pub(crate) const fn reserve(_file: &File, _bytes: u64) {}

/// Open file description locks are not public API here.
pub(crate) const fn read_lock(_path: &Path, _start: i32, _length: i32) -> Option<File> {
    None
}

/// `MNT_LOCAL` would also admit FAT, which has no hard links, and FUSE mounted with `-o local`.
pub(crate) fn unsupported_file_system(directory: &Path) -> io::Result<Option<String>> {
    let name = rustix::fs::statfs(directory)?.f_fstypename;
    let name = until_nul(&name.map(i8::cast_unsigned))?;
    Ok((name != "apfs" && name != "hfs").then_some(name))
}

fn until_nul(bytes: &[u8]) -> io::Result<String> {
    let text = CStr::from_bytes_until_nul(bytes).map_err(io::Error::other)?;
    Ok(text.to_string_lossy().into_owned())
}
