//! Passwords from a file or a command.

use std::{fs::File, io::Read, path::Path};

pub(crate) use self::{
    argument::hide_url,
    runner::{ARGUMENT, Runner, serve},
};
use crate::{exit::Problem, output::escape};

mod argument;
mod runner;

const LONGEST: u64 = 64 * 1024;

/// The first line of the file at `path`, without a BOM.
///
/// # Errors
///
/// It cannot be read, or that line is empty or exceeds 64 KiB.
pub(crate) fn read(path: &Path) -> Result<String, Problem> {
    let shown = escape(&path.to_string_lossy());
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(LONGEST).read_to_string(&mut text))
        .map_err(|error| Problem::usage(format!("cannot read the password in {shown}: {error}")))?;
    let line = text.split(['\r', '\n']).next().unwrap_or("");
    let message = match line.trim_start_matches('\u{feff}') {
        _ if line.len() as u64 == LONGEST => format!("the first line of {shown} exceeds 64 KiB"),
        "" => format!("no password in the first line of {shown}"),
        password => return Ok(password.into()),
    };
    Err(Problem::usage(message).hint("put the password alone in the file's first line"))
}
