//! Bounded reads of certificate, key and credential files.

use std::{
    collections::BTreeMap,
    env,
    fs::File,
    io,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    backend::{Failure, common::warnings},
    sync::Mutex,
};

/// About twenty times the size of a system's CA bundle.
const LIMIT: u64 = 4 << 20;

/// Reads files that a client needs to log in again. It remembers the content of a pipe, which can
/// be read only once, and of a file that is later deleted or emptied. Clones share what they read.
#[derive(Clone, Default)]
pub(crate) struct Retained(Arc<Mutex<BTreeMap<PathBuf, Content>>>);

struct Content {
    bytes: Vec<u8>,
    is_pipe: bool,
}

impl Retained {
    pub(crate) fn read(&self, path: &Path) -> Result<Vec<u8>, Failure> {
        let mut known = self.0.lock();
        let last = known.get(path).filter(|it| !it.bytes.is_empty());
        if let Some(last) = last.filter(|it| it.is_pipe) {
            return Ok(last.bytes.clone());
        }
        let is_pipe = path.metadata().is_ok_and(|it| !it.is_file());
        let current = read(path);
        if let Some(last) = last.filter(|_| current.as_ref().map_or(true, Vec::is_empty)) {
            warnings::log_once(format!(
                "{path:?} is unreadable or empty: using its last content"
            ));
            return Ok(last.bytes.clone());
        }
        let bytes = current.clone()?;
        known.insert(path.into(), Content { bytes, is_pipe });
        current
    }

    /// As [`read_secret`].
    pub(crate) fn read_secret(&self, path: &Path) -> Result<String, Failure> {
        first_line(path, &self.read(path)?)
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    bounded(path).map_err(|error| refused(path, &error))
}

/// The text in a file, without a byte-order mark. It is UTF-8, unless that mark says UTF-16, as
/// Windows PowerShell's does. What is invalid becomes U+FFFD.
pub(crate) fn text(bytes: &[u8]) -> String {
    // An odd last byte of UTF-16 is a newline that some tool has appended.
    let even = |rest: &[u8]| ..rest.len() & !1;
    match bytes {
        [0xff, 0xfe, rest @ ..] => String::from_utf16le_lossy(&rest[even(rest)]),
        [0xfe, 0xff, rest @ ..] => String::from_utf16be_lossy(&rest[even(rest)]),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    }
}

/// The password or token in the first line of a file.
///
/// # Errors
///
/// The file cannot be read, or that line is empty, too long or no text. No error repeats the content.
pub fn read_secret(path: &Path) -> Result<String, Failure> {
    first_line(path, &read(path)?)
}

fn first_line(path: &Path, bytes: &[u8]) -> Result<String, Failure> {
    let text = text(bytes);
    let problem = match text.split(['\r', '\n']).next().unwrap_or_default() {
        "" => "is empty",
        line if line.len() > 64 << 10 => "exceeds 64 KiB",
        line if line.contains(char::REPLACEMENT_CHARACTER) => "is not UTF-8",
        line => return Ok(line.into()),
    };
    Err(
        Failure::invalid(format!("the first line of {path:?} {problem}"))
            .with_hint("put the secret alone in the file's first line"),
    )
}

/// Refuses an oversized file that a client library would read without a limit. Other errors are
/// left to that library, which may not need the file.
pub(crate) fn check_size(path: &Path) -> Result<(), Failure> {
    #[cfg(unix)]
    if let Ok(metadata) = path.metadata()
        && std::os::unix::fs::FileTypeExt::is_fifo(&metadata.file_type())
    {
        // A pipe can be read only once.
        return Ok(());
    }
    match bounded(path) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(refused(path, &error)),
        _ => Ok(()),
    }
}

/// [`check_size`] for the files that these environment variables name.
pub(crate) fn check_variables(variables: &str) -> Result<(), Failure> {
    let mut paths = variables.split(' ').filter_map(env::var_os);
    paths.try_for_each(|path| check_size(path.as_ref()))
}

fn bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(LIMIT + 1).read_to_end(&mut bytes)? as u64 > LIMIT {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

fn refused(path: &Path, error: &io::Error) -> Failure {
    Failure::invalid(format!("cannot read {path:?}: {error}"))
        .with_hint("certificate and credential files must be readable, and at most 4 MiB")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_newline_that_was_appended_to_utf16_is_ignored() {
        assert_eq!(super::text(b"\xff\xfea\0\n"), "a");
        assert_eq!(super::text(b"\xfe\xff\0a\n"), "a");
    }
}
