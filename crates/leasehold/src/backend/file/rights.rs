//! Who may use a store: those who may write its directory. Nobody else may even read its files.
//!
//! Whoever can open a file can lock it, and so stop everybody who uses the store. That is why no
//! file gives the right to read without the right to write.

use std::{
    fs::{self, DirBuilder, Metadata, OpenOptions},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    },
    path::Path,
};

use rustix::{
    fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, Uid, chmodat, chownat, fstat, open},
    process::geteuid,
};

use super::{super::Failure, failure};

/// The rights that every file of one store has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rights {
    /// Whom root gives its files to: the others could not use them else.
    owner: u32,
    group: u32,
    /// Whether the group may write the directory.
    is_shared: bool,
}

impl Rights {
    /// Those of a store in `directory`, whose `database` may exist already.
    pub(super) fn find(directory: &Path, database: Option<&Metadata>) -> Result<Self, Failure> {
        let found =
            fs::metadata(directory).map_err(|error| failure::io("read", directory, error))?;
        let owner = database.map_or(0, MetadataExt::uid);
        Ok(Self {
            owner: if owner == 0 { found.uid() } else { owner },
            group: found.gid(),
            is_shared: found.mode() & 0o030 == 0o030,
        })
    }

    /// Who may use the store, for messages.
    pub(super) fn users(&self) -> String {
        match self.is_shared {
            true => format!("uid {} and gid {}", self.owner, self.group),
            false => format!("uid {}", self.owner),
        }
    }

    /// Creates the file `path` with these rights from its first moment on; does nothing when it
    /// exists. `spare` is a name that nobody else uses.
    pub(super) fn create(&self, path: &Path, spare: &Path) -> Result<(), Failure> {
        let explain = |error| failure::io("create", path, error);
        self.create_new(spare)?;
        let linked = fs::hard_link(spare, path);
        fs::remove_file(spare).map_err(explain)?;
        match linked {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(explain(error)),
            _ => Ok(()),
        }
    }

    /// Creates the file `path`, which must not exist.
    pub(super) fn create_new(&self, path: &Path) -> Result<fs::File, Failure> {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
            .map_err(|error| failure::io("create", path, error))?;
        self.apply(path)?;
        Ok(file)
    }

    /// Gives these rights to what is at `path`, whatever it is, if it belongs to this user.
    pub(super) fn apply(&self, path: &Path) -> Result<(), Failure> {
        self.try_apply(path)
            .map_err(|error| failure::io("set the permissions of", path, error.into()))
    }

    fn try_apply(&self, path: &Path) -> rustix::io::Result<()> {
        // A handle that cannot read: to close one that can would drop the locks that SQLite has on
        // the file for this process. A path would not do: another file may take its place.
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = open(path, flags, Mode::empty())?;
        let found = fstat(&file)?;
        let kind = FileType::from_raw_mode(found.st_mode);
        let me = geteuid();
        let is_ours = found.st_uid == me.as_raw() || me.is_root();
        if !is_ours || kind.is_symlink() || kind.is_file() && found.st_nlink > 1 {
            return Ok(());
        }
        let change = |owner, group| chownat(&file, c"", owner, group, AtFlags::EMPTY_PATH);
        if me.is_root() && found.st_uid == 0 && self.owner != 0 {
            // The root of a container may not know the owner.
            let _ = change(Some(Uid::from_raw(self.owner)), None);
            let _ = change(None, Some(Gid::from_raw(self.group)));
        }
        // A user who is not in the directory's group must not let a group of its own in.
        let is_shared = self.is_shared
            && (found.st_gid == self.group
                || change(None, Some(Gid::from_raw(self.group))).is_ok());
        let mode = match (kind.is_dir(), is_shared) {
            (true, true) => 0o770,
            (true, false) => 0o700,
            (false, true) => 0o660,
            (false, false) => 0o600,
        };
        if found.st_mode & 0o777 == mode {
            return Ok(());
        }
        let special = found.st_mode & 0o7000;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        chmodat(
            CWD,
            path,
            Mode::from_raw_mode(special | mode),
            AtFlags::empty(),
        )
    }
}

/// Creates `path` and its missing parents with mode 0700. Root gives each to the owner of the
/// directory above it, so that one run with a user's `HOME` does not shut that user out.
pub(super) fn create_directories(path: &Path) -> Result<(), Failure> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else {
        return Ok(());
    };
    create_directories(parent)?;
    match DirBuilder::new().mode(0o700).create(path) {
        Ok(()) => Rights {
            is_shared: false,
            ..Rights::find(parent, None)?
        }
        .apply(path),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(failure::io("create", path, error)),
    }
}
