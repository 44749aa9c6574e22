//! Linux and Android, under either implementation.

use std::{fs, io, os::fd::AsRawFd, path::Path};

use rustix::{
    fs::{AtFlags, CWD, FallocateFlags, StatxAttributes, StatxFlags, fallocate, statfs, statx},
    time::ClockId,
};

/// `CLOCK_MONOTONIC` stops during suspend.
pub(crate) const CLOCK: ClockId = ClockId::Boottime;
pub(crate) const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Local file systems, whose locks and shared memory are those of one kernel.
/// Source: linux/magic.h and statfs(2).
const LOCAL: [(u32, &str); 13] = [
    (0x0000_ef53, "ext2, ext3, ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683e, "btrfs"),
    (0x0102_1994, "tmpfs"),
    (0x8584_58f6, "ramfs"),
    (0x2fc1_2fc1, "zfs"),
    (0xf2f5_2010, "f2fs"),
    (0x794c_7630, "overlayfs"),
    (0xca45_1a4e, "bcachefs"),
    (0x3153_464a, "jfs"),
    (0x5265_4973, "reiserfs"),
    (0x2405_1905, "ubifs"),
    (0x0000_3434, "nilfs"),
];

/// Others that people meet, for the message alone.
const OTHERS: [(u32, &str); 12] = [
    (0x0000_6969, "NFS"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x0000_517b, "SMB"),
    (0x6573_5546, "FUSE or virtiofs"),
    (0x0102_1997, "9p"),
    (0x00c3_6400, "Ceph"),
    (0x0bd0_0bd0, "Lustre"),
    (0x0116_1970, "GFS2"),
    (0x7461_636f, "OCFS2"),
    (0x786f_4256, "a VirtualBox shared folder"),
    (0x4d44, "FAT"),
];

pub(crate) fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string(BOOT_ID)?.trim().into())
}

/// Always false before Linux 5.8.
pub(crate) fn is_mount_point(file: &Path) -> bool {
    statx(CWD, file, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|file| file.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Reserves disk space without changing the file's size. Not every file system can.
pub(crate) fn reserve(file: &fs::File, bytes: u64) {
    let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes);
}

/// Opens a file and takes a shared open file description lock on a range of it, if the kernel can.
#[allow(unsafe_code)] // rustix has no such locks
pub(crate) fn read_lock(path: &Path, start: i32, length: i32) -> Option<fs::File> {
    let file = fs::File::open(path).ok()?;
    // SAFETY: `flock` consists of integers.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_start, lock.l_len) = (libc::F_RDLCK as _, start.into(), length.into());
    // SAFETY: the descriptor is open, and the call only reads `lock`.
    unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) };
    // Also after a failure: closing the file would drop this process's POSIX locks on it.
    Some(file)
}

/// The name of the directory's file system, unless the file store works on it.
pub(crate) fn unsupported_file_system(directory: &Path) -> io::Result<Option<String>> {
    // The kernel's numbers have 32 bits; the field's width and sign differ between systems.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    Ok(unsupported(statfs(directory)?.f_type as u32))
}

fn unsupported(kind: u32) -> Option<String> {
    if LOCAL.iter().any(|(local, _)| *local == kind) {
        return None;
    }
    Some(match OTHERS.iter().find(|(other, _)| *other == kind) {
        Some((_, name)) => (*name).into(),
        None => format!("of unknown type {kind:#x}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_and_unknown_file_systems_are_refused_by_name() {
        for (kind, name) in [
            (0x6969, "NFS"),
            (0x0102_1997, "9p"),
            (0x6573_5546, "FUSE"),
            (0xff53_4d42, "CIFS"),
            (0x1234_5678, "0x12345678"),
        ] {
            assert!(unsupported(kind).unwrap().contains(name), "{name}");
        }
        assert_eq!(unsupported(0xef53), None);
    }
}
