//! Which files belong to a store, and whether they are where a store can work.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::{
    super::{Cause, Failure},
    config::Config,
    failure,
    rights::{self, Rights},
};
use crate::os;

/// As for names: notifications carry both.
const LONGEST_PREFIX: usize = 512;

/// The files of one store. All processes that use it must arrive at the same ones.
#[derive(Clone, Debug)]
pub(super) struct Place {
    /// The SQLite database.
    pub(super) database: PathBuf,
    /// What every writer locks first.
    pub(super) gate: PathBuf,
    /// One file and one socket for each process that uses the store.
    pub(super) sessions: PathBuf,
    /// What every one of them is created with.
    pub(super) rights: Rights,
}

impl Place {
    /// Finds the files of the store that `config` names and checks what can be checked from
    /// outside. Creates at most the user's state directory.
    pub(super) fn find(config: &Config) -> Result<Self, Failure> {
        if config.prefix.len() > LONGEST_PREFIX || config.prefix.chars().any(char::is_control) {
            return Err(Failure::invalid(format!(
                "a prefix has at most {LONGEST_PREFIX} bytes and no control character"
            ))
            .with_hint("choose a short word, for example --prefix app/"));
        }
        let path = std::path::absolute(&config.path)
            .map_err(|error| failure::io("find", &config.path, error))?;
        if config.own_directory
            && let Some(directory) = path.parent()
        {
            rights::create_directories(directory)?;
        }
        let (database, found) = settle(&path)?;
        let directory = database.parent().unwrap_or(Path::new("/"));
        check_file_system(directory)?;
        Ok(Self {
            rights: Rights::find(directory, found.as_ref())?,
            gate: beside(&database, ".gate"),
            sessions: beside(&database, ".d"),
            database,
        })
    }

    /// The file beside the database whose name has `ending` more.
    pub(super) fn beside(&self, ending: &str) -> PathBuf {
        beside(&self.database, ending)
    }
}

/// What tells a file from another that took its name.
pub(super) type Identity = (u64, u64);

#[allow(clippy::needless_pass_by_value)] // reads better where it is used
pub(super) fn identity(file: Metadata) -> Identity {
    (file.dev(), file.ino())
}

fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(ending);
    path.into()
}

/// The one path of the file whatever links lead to it, for the other files are named after it; and
/// what is known of the file when it exists.
fn settle(path: &Path) -> Result<(PathBuf, Option<Metadata>), Failure> {
    match fs::canonicalize(path) {
        Ok(found) => {
            let kind = fs::metadata(&found).map_err(|error| failure::io("read", path, error))?;
            if !kind.is_file() {
                return Err(
                    Failure::invalid(format!("{} is not a regular file", path.display()))
                        .with_hint("name a file, for example file:/var/lib/app/locks.db"),
                );
            }
            if kind.nlink() > 1 {
                return Err(Failure::invalid(format!(
                    "{} has more than one hard link",
                    path.display()
                ))
                .with_hint("use a symbolic link: all users of a store must find one path"));
            }
            refuse_mounted(&found)?;
            Ok((found, Some(kind)))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // Another process may have created the database since.
            if path.is_symlink() {
                return Err(Failure::invalid(format!(
                    "{} is a dangling symbolic link",
                    path.display()
                ))
                .with_hint("create the file it points to, empty, or remove the link"));
            }
            let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
                return Err(Failure::invalid(format!(
                    "{} is not a file",
                    path.display()
                )));
            };
            match fs::canonicalize(directory) {
                Ok(directory) => Ok((directory.join(name), None)),
                Err(error) => {
                    let hint = format!("create it with: mkdir -p {}", directory.display());
                    Err(failure::io("find directory", directory, error).with_hint(hint))
                }
            }
        }
        Err(error) => Err(failure::io("find", path, error)),
    }
}

/// Refuses a file that is mounted by itself, as `docker run -v locks.db:/locks.db` does: the files
/// beside it are not those that the other users of the store have.
fn refuse_mounted(path: &Path) -> Result<(), Failure> {
    if !os::is_mount_point(path) {
        return Ok(());
    }
    let path = path.display();
    Err(
        Failure::invalid(format!("{path} is mounted without its directory"))
            .with_hint("mount the whole directory into the container: a store is several files"),
    )
}

fn check_file_system(directory: &Path) -> Result<(), Failure> {
    let unsupported = os::unsupported_file_system(directory)
        .map_err(|error| failure::io("check the file system of", directory, error))?;
    let Some(name) = unsupported else {
        return Ok(());
    };
    let directory = directory.display();
    Err(Failure::invalid(format!(
        "{directory} is on an unsupported file system ({name}): file locks may not work"
    ))
    .with_hint("name a file on a local disk with --url file:PATH, or use a server: redis://HOST")
    .with_cause(Cause::UnusableFile))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_unsupported_file_system_is_refused_with_the_next_step() {
        // Linux has procfs there, and macOS devfs.
        let directory = Path::new("/dev/fd");
        let failure = check_file_system(directory).unwrap_err();
        assert!(failure.message().contains("/dev/fd is on an unsupported"));
        assert!(failure.hint().is_some());
    }

    #[test]
    fn a_database_that_appears_during_the_lookup_is_accepted() {
        let directory = tempfile::tempdir().unwrap();
        for round in 0..300 {
            let path = directory.path().join(round.to_string());
            std::thread::scope(|scope| {
                scope.spawn(|| fs::write(&path, "").unwrap());
                while settle(&path).unwrap().1.is_none() {}
            });
        }
    }

    #[test]
    fn links_lead_to_one_place_and_odd_files_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("real"), "").unwrap();
        std::os::unix::fs::symlink(at("real"), at("link")).unwrap();
        let place = |name: &str| Place::find(&Config::new(at(name)));
        assert_eq!(place("link").unwrap().gate, place("real").unwrap().gate);

        fs::hard_link(at("real"), at("twin")).unwrap();
        std::os::unix::fs::symlink(at("nowhere"), at("dangling")).unwrap();
        for name in ["twin", "dangling", ".", "missing/locks.db", "real/locks.db"] {
            let failure = place(name).unwrap_err();
            assert!(failure.hint().is_some(), "{name}: {failure}");
            assert!(!failure.is_transient(), "{name}: {failure}");
        }
    }
}
