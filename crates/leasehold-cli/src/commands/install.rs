//! `leasehold install DIR`

use std::{env, fs, io, path::Path, process};

use crate::{
    cli::Install,
    exit::{Exit, Problem},
    output::escape,
};

/// Copies this program into a directory.
///
/// # Errors
///
/// The copy cannot be written.
pub(crate) fn run(args: &Install) -> Result<Exit, Problem> {
    copy_to(&args.dir).map_err(|error| {
        let shown = escape(&args.dir.to_string_lossy());
        Problem::usage(format!("cannot copy leasehold into {shown}: {error}"))
            .hint("name an existing directory that this user may write to")
    })?;
    Ok(Exit::YES)
}

/// The rename replaces a copy that is running, and never exposes a partial one.
fn copy_to(dir: &Path) -> io::Result<()> {
    let partial = dir.join(format!(".leasehold.{}", process::id()));
    fs::copy(env::current_exe()?, &partial)
        .and_then(|_| fs::rename(&partial, dir.join("leasehold")))
        .inspect_err(|_| drop(fs::remove_file(&partial)))
}
