//! Portable POSIX, as on macOS.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, fchown, symlink},
    path::{Path, PathBuf},
};

use rustix::fs::{Mode, OFlags, open};

use crate::{random::Random, sync::Mutex};

pub(crate) use std::process::id as process_id;

/// A file whose owner and mode can be changed, even if another file takes its name meanwhile.
#[derive(Debug)]
pub(crate) struct Inode {
    path: PathBuf,
    pub(crate) metadata: Metadata,
}

impl Inode {
    /// Does not follow a symbolic link.
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let (metadata, path) = (fs::symlink_metadata(path)?, path.into());
        Ok(Self { path, metadata })
    }

    pub(crate) fn chown(&self, owner: Option<u32>, group: Option<u32>) -> io::Result<()> {
        self.change(|file| fchown(file, owner, group))
    }

    pub(crate) fn chmod(&self, mode: u32) -> io::Result<()> {
        self.change(|file| file.set_permissions(Permissions::from_mode(mode)))
    }

    /// Only a descriptor is safe: another user could make the path a hard link to any file. So a
    /// socket, which cannot be opened, is left as it is. Its directory protects it.
    fn change(&self, change: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        /// Closing any descriptor of a file drops the locks that SQLite has on it in this process.
        static NEVER_CLOSED: Mutex<BTreeMap<(u64, u64), File>> = Mutex::new(BTreeMap::new());
        if !self.metadata.is_file() && !self.metadata.is_dir() {
            return Ok(());
        }
        let identity = |it: &Metadata| (it.dev(), it.ino());
        let mut kept = NEVER_CLOSED.lock();
        if let Some(file) = kept.get(&identity(&self.metadata)) {
            return change(file);
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(open(&self.path, flags, Mode::empty())?);
        let found = file.metadata()?;
        if identity(&found) != identity(&self.metadata) {
            return Err(io::Error::other("it was replaced meanwhile"));
        }
        let changed = change(&file);
        // An empty file is new, and SQLite has not locked it.
        if found.is_file() && found.len() > 0 {
            kept.insert(identity(&found), file);
        }
        changed
    }
}

/// A short path to a directory, valid until it is dropped: a symbolic link in `/tmp`.
#[derive(Debug)]
pub(crate) struct ShortPath(pub(crate) PathBuf);

impl ShortPath {
    pub(crate) fn to(directory: &Path, _handle: &File) -> io::Result<Self> {
        // Not `TMPDIR`, which is long on macOS.
        let link = format!("/tmp/leasehold-{:016x}", Random::system().bits());
        symlink(directory, &link)?;
        Ok(Self(link.into()))
    }
}

impl Drop for ShortPath {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_took_the_name_is_not_changed() {
        let home = tempfile::tempdir().unwrap();
        let [ours, other] = ["ours", "other"].map(|name| home.path().join(name));
        fs::write(&ours, "").unwrap();
        fs::write(&other, "").unwrap();
        let inode = Inode::at(&ours).unwrap();
        fs::rename(&other, &ours).unwrap();
        assert!(inode.chmod(0o777).is_err());
        assert_eq!(fs::metadata(&ours).unwrap().mode() & 0o111, 0);
    }

    #[test]
    fn a_short_path_leaves_no_file_behind() {
        let home = tempfile::tempdir().unwrap();
        let short = ShortPath::to(home.path(), &File::open(home.path()).unwrap()).unwrap();
        let link = short.0.clone();
        assert_eq!(fs::read_link(&link).unwrap(), home.path());
        drop(short);
        assert!(!link.is_symlink());
    }
}
