//! Where the workspace is, and how its tools are called.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use anyhow::{Context, Result, bail};

/// Whether this task's builds keep the state for incremental compilation.
pub(crate) static INCREMENTAL: AtomicBool = AtomicBool::new(true);

/// The workspace's folder.
pub(crate) fn root() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().unwrap_or(own).to_path_buf()
}

/// Where Cargo puts what it builds: `target`, unless `CARGO_TARGET_DIR` or a setting moves it.
pub(crate) fn cargo_target() -> PathBuf {
    // Cargo has built this program there too, as `debug/xtask`.
    let own = std::env::current_exe().ok();
    let folder = own.and_then(|it| Some(it.parent()?.parent()?.to_path_buf()));
    folder.unwrap_or_else(|| root().join("target"))
}

/// Where servers are: see the crate's documentation.
pub(crate) fn servers() -> PathBuf {
    std::env::var_os("LEASEHOLD_SERVERS")
        .map_or_else(|| root().join("target/servers"), PathBuf::from)
}

/// Whether `CI=true`, where no check may be skipped.
pub(crate) fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|it| it == "true")
}

/// `cargo` in the workspace's folder.
pub(crate) fn cargo() -> Command {
    tool(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Cargo, or a program that calls it, in the workspace's folder.
pub(crate) fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());
    if !INCREMENTAL.load(Ordering::Relaxed) {
        command.env("CARGO_INCREMENTAL", "0");
    }
    // Cargo tells this program about its own package. Some build scripts look at these variables,
    // and would have most dependencies built again when somebody types `cargo test` instead.
    let about_us = std::env::vars_os().map(|(name, _)| name);
    let about_us = about_us.filter(|name| {
        let name = name.to_string_lossy();
        name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
    });
    for name in about_us {
        command.env_remove(name);
    }
    command
}

/// An example of any of the packages, built. With the features of the whole workspace, lest cargo
/// build every dependency once more for the one package.
pub(crate) fn example(name: &str) -> Result<Command> {
    read(cargo().args([
        "build",
        "--quiet",
        "--workspace",
        "--all-features",
        "--example",
        name,
    ]))?;
    let own = std::env::current_exe()?;
    let folder = own.parent().context("this program is in a folder")?;
    Ok(Command::new(folder.join("examples").join(name)))
}

/// Does `work` with each of `items`, so many at a time: what one waits for costs the others
/// nothing.
pub(crate) fn side_by_side<T: Send>(
    items: impl IntoIterator<Item = T, IntoIter: Send>,
    at_a_time: usize,
    work: impl Fn(T) + Sync,
) {
    let left = Mutex::new(items.into_iter());
    let next = || left.lock().ok()?.next();
    thread::scope(|scope| {
        for _ in 0..at_a_time {
            scope.spawn(|| {
                while let Some(item) = next() {
                    work(item);
                }
            });
        }
    });
}

/// Runs a command, showing what it is; an error if it fails.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let shown = shown(command);
    println!("$ {shown}");
    let status = command
        .status()
        .with_context(|| format!("cannot start {shown}"))?;
    if !status.success() {
        bail!("{shown} ended with {status}");
    }
    Ok(())
}

/// Runs a command and gives what it wrote to stdout.
pub(crate) fn read(command: &mut Command) -> Result<String> {
    let shown = shown(command);
    let output = command
        .output()
        .with_context(|| format!("cannot start {shown}"))?;
    if !output.status.success() {
        // Maven and tsc report errors on stdout.
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        bail!("{shown} ended with {}\n{}", output.status, text.trim_end());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The command as one would type it, with `cargo` by its name.
pub(crate) fn shown(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name();
    let program = program.unwrap_or_default().to_string_lossy().into_owned();
    let set = command.get_envs().filter_map(|(name, value)| {
        let (name, value) = (name.to_string_lossy(), value?.to_string_lossy());
        Some(format!("{name}={value}"))
    });
    let words = command
        .get_args()
        .map(|word| word.to_string_lossy().into_owned());
    let words = set.chain(std::iter::once(program)).chain(words);
    words.collect::<Vec<_>>().join(" ")
}
