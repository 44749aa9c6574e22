//! `leasehold man DIR`

use std::{fs, io, path::Path};

use clap_mangen::{
    Man,
    roff::{Roff, roman},
};

use crate::{
    cli::{self, definition},
    exit::{Exit, Problem},
    output::{self, escape},
};

/// Writes a page for the command and one for each subcommand, and prints their paths.
///
/// # Errors
///
/// A page cannot be written.
pub(crate) fn run(args: &cli::Man) -> Result<Exit, Problem> {
    let mut root = definition().disable_help_subcommand(true);
    root.build();
    let mut written = String::new();
    let mut write = |command: clap::Command, name: &str| {
        let path = args.dir.join(format!("{name}.1"));
        save(command, name, &path).map_err(|error| {
            let shown = escape(&path.to_string_lossy());
            Problem::usage(format!("cannot write {shown}: {error}"))
        })?;
        written.push_str(&format!("{}\n", path.display()));
        Ok::<(), Problem>(())
    };
    for subcommand in root.get_subcommands() {
        let name = format!("leasehold-{}", subcommand.get_name());
        write(subcommand.clone(), &name)?;
        for nested in subcommand.get_subcommands() {
            write(nested.clone(), &format!("{name}-{}", nested.get_name()))?;
        }
    }
    write(root.clone(), "leasehold")?;
    output::data(&written)?;
    Ok(Exit::YES)
}

fn save(mut command: clap::Command, name: &str, path: &Path) -> io::Result<()> {
    let source = concat!("leasehold ", env!("CARGO_PKG_VERSION"));
    let man = Man::new(command.clone())
        .title(name.to_uppercase())
        .source(source);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    // The library's own synopsis omits `--` and the values of options.
    let usage = command.render_usage().to_string();
    section(&usage.replacen("Usage", "Synopsis", 1)).to_writer(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    let notes = command.get_after_help().map(ToString::to_string);
    for paragraph in notes.iter().flat_map(|it| it.split("\n\n")) {
        section(paragraph).to_writer(&mut page)?;
    }
    fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
    fs::write(path, page)
}

/// Turns the help's `Title: lines` into a section that keeps the line breaks.
fn section(paragraph: &str) -> Roff {
    let (title, body) = paragraph
        .split_once([':', ','])
        .unwrap_or(("Notes", paragraph));
    let mut roff = Roff::new();
    roff.control("SH", [title.to_uppercase().as_str()]);
    for line in body.trim().lines() {
        roff.text([roman(line.trim())]).control("br", []);
    }
    roff
}
