//! Finds the program of a command as `execvp` does, and explains why it cannot be run.

use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use nix::errno::Errno;
use rustix::fs::{Access, access};

use crate::{
    env,
    exit::{Exit, Problem},
    output::{escape, word},
};

/// Checks that the program exists. A host that lacks it must not take the lock from one that has
/// it, not even for a moment.
pub(super) fn check(command: &[OsString]) -> Result<(), Problem> {
    let found = find(name(command));
    found.map(drop).map_err(|error| not_run(command, &error))
}

/// The path of `program` if it is a text file, which `/bin/sh` runs when the kernel cannot.
pub(super) fn script(program: &OsStr) -> Option<PathBuf> {
    let path = find(program).ok()?;
    (!first_line(&path)?.contains(&0)).then_some(path)
}

/// Explains why starting `command` failed with `error`.
pub(super) fn not_run(command: &[OsString], error: &io::Error) -> Problem {
    let program = name(command).to_string_lossy();
    let failed = |exit, reason: &str| {
        Problem::with_exit(exit, escape(&format!("cannot run {program}: {reason}")))
    };
    if error.kind() != io::ErrorKind::NotFound {
        return failed(Exit::NOT_EXECUTABLE, &error.to_string());
    }
    if let Some(interpreter) = interpreter(name(command)) {
        let reason = format!("its interpreter \"{interpreter}\" was not found");
        return failed(Exit::NOT_FOUND, &reason).hint(if interpreter.ends_with('\r') {
            "the script has CRLF line endings: convert it with dos2unix"
        } else {
            "install the interpreter, or fix the script's #! line"
        });
    }
    let problem = failed(Exit::NOT_FOUND, &error.to_string());
    if command.len() == 1 && program.contains(char::is_whitespace) {
        return problem.hint(format!(
            "the command is run without a shell: remove the quotes, or use -c {}",
            word(&program)
        ));
    }
    problem
}

fn name(command: &[OsString]) -> &OsStr {
    command.first().map_or(OsStr::new(""), OsString::as_os_str)
}

fn find(program: &OsStr) -> io::Result<PathBuf> {
    let folders = if program.as_bytes().contains(&b'/') {
        vec![PathBuf::new()]
    } else {
        env::search_path()
    };
    let mut errno = Errno::ENOENT;
    let paths = folders.into_iter().map(|folder| folder.join(program));
    for path in paths.filter(|path| path.is_file()) {
        if access(&path, Access::EXEC_OK).is_ok() {
            return Ok(path);
        }
        errno = Errno::EACCES;
    }
    Err(errno.into())
}

fn interpreter(program: &OsStr) -> Option<String> {
    let line = first_line(&find(program).ok()?)?;
    let line = String::from_utf8_lossy(line.strip_prefix(b"#!")?);
    let mut words = line.split([' ', '\t']);
    words.find(|word| !word.is_empty()).map(Into::into)
}

/// As much of it as the kernel reads.
fn first_line(path: &Path) -> Option<Vec<u8>> {
    let mut start = [0; 256];
    let read = File::open(path).ok()?.read(&mut start).ok()?;
    let mut lines = start[..read].split(|&byte| byte == b'\n');
    lines.next().map(Into::into)
}
