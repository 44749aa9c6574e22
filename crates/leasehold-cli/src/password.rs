//! Passwords from a file or a command.

use std::path::Path;

use leasehold::{Error, backend::read_secret};

pub(crate) use self::{
    argument::{hide_url, is_in},
    runner::{ARGUMENT, Runner, serve},
};
use crate::exit::Problem;

mod argument;
mod runner;

/// The first line of the file at `path`.
///
/// # Errors
///
/// It cannot be read, or that line is empty or exceeds 64 KiB.
pub(crate) fn read(path: &Path) -> Result<String, Problem> {
    Ok(read_secret(path).map_err(Error::from)?)
}

/// Whether `password` starts or ends with white space, which is usually a mistake that nobody sees.
pub(crate) fn is_padded(password: &str) -> bool {
    password.trim() != password
}
