//! Linux and Android.

use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::{fd::AsRawFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    ptr::null_mut,
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
    },
};

use rustix::{
    fs::{AtFlags, Gid, Mode, OFlags, Uid, chownat, open},
    mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous},
};

/// The id of this process, mostly without a system call: each lock asks for it three times.
/// On a virtual machine those calls cost a tenth of the throughput on Redis.
pub(crate) fn process_id() -> u32 {
    static KNOWN: LazyLock<Option<&AtomicU32>> = LazyLock::new(forgotten_in_a_child);
    let Some(known) = *KNOWN else {
        return std::process::id();
    };
    match known.load(Ordering::Relaxed) {
        0 => {
            let id = std::process::id();
            known.store(id, Ordering::Relaxed);
            id
        }
        id => id,
    }
}

/// A number that the kernel sets to 0 in every forked child; nothing before Linux 4.14.
#[allow(unsafe_code)] // only the kernel does that, and only to memory that is not Rust's
fn forgotten_in_a_child() -> Option<&'static AtomicU32> {
    let (length, access) = (size_of::<AtomicU32>(), ProtFlags::READ | ProtFlags::WRITE);
    // SAFETY: the mapping is new, and where the kernel wants it.
    let page = unsafe { mmap_anonymous(null_mut(), length, access, MapFlags::PRIVATE) }.ok()?;
    // SAFETY: nobody else knows of it, and it is empty anyway.
    let advise = |advice| unsafe { madvise(page, length, advice) };
    // `MADV_REMOVE` must fail on a private mapping. An emulator that accepts it ignores all advice,
    // and so would not wipe the page in a child either.
    if advise(Advice::LinuxRemove).is_ok() {
        return None;
    }
    advise(Advice::LinuxWipeOnFork).ok()?;
    // SAFETY: it begins a page, is never unmapped, and all zeros are a number.
    Some(unsafe { &*page.cast::<AtomicU32>() })
}

/// A file whose owner and mode can be changed, even if another file takes its name meanwhile.
#[derive(Debug)]
pub(crate) struct Inode {
    /// Cannot read: closing a descriptor that can would drop SQLite's locks in this process.
    handle: File,
    pub(crate) metadata: Metadata,
}

impl Inode {
    /// Does not follow a symbolic link.
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let handle = File::from(open(path, flags, Mode::empty())?);
        let metadata = handle.metadata()?;
        Ok(Self { handle, metadata })
    }

    pub(crate) fn chown(&self, owner: Option<u32>, group: Option<u32>) -> io::Result<()> {
        let (owner, group) = (owner.map(Uid::from_raw), group.map(Gid::from_raw));
        Ok(chownat(
            &self.handle,
            c"",
            owner,
            group,
            AtFlags::EMPTY_PATH,
        )?)
    }

    pub(crate) fn chmod(&self, mode: u32) -> io::Result<()> {
        fs::set_permissions(path_of(&self.handle), Permissions::from_mode(mode))
    }
}

/// A short path to a directory, valid while its handle is open.
#[derive(Debug)]
pub(crate) struct ShortPath(pub(crate) PathBuf);

impl ShortPath {
    pub(crate) fn to(_directory: &Path, handle: &File) -> io::Result<Self> {
        Ok(Self(path_of(handle)))
    }
}

fn path_of(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}
