//! Every environment variable the command reads or sets.

use std::{
    env,
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use leasehold::{Error, Guard, MultiGuard, backend::check_prefix_variable};

use crate::{exit::Problem, time::Wall};

/// Read: the store, where `--url` is not given.
pub(crate) const URL: &str = "LEASEHOLD_URL";
/// Set and read: the value of `--url`, when this program starts itself again.
pub(crate) const URL_OPTION: &str = "LEASEHOLD_URL_OPTION";
/// Read: the prefix of names in the store, where `--prefix` is not given.
pub(crate) const PREFIX: &str = "LEASEHOLD_PREFIX";
/// Read from a crontab, and by the library: the schema of a SQL store's tables.
pub(crate) const SCHEMA: &str = "LEASEHOLD_SCHEMA";
/// Read: what is added to the store's fencing tokens, after locks have moved from another store.
pub(crate) const TOKEN_BASE: &str = "LEASEHOLD_TOKEN_BASE";
/// Set for the command of `run`: the lock's name.
pub(crate) const NAME: &str = "LEASEHOLD_NAME";
/// Set for the command of `run`: the unique id of the acquisition.
pub(crate) const OWNER: &str = "LEASEHOLD_OWNER";
/// Set for the command of `run`: the fencing token.
pub(crate) const FENCING_TOKEN: &str = "LEASEHOLD_FENCING_TOKEN";
/// Set for the command of `run --also`: the fencing tokens of all its locks, in the order of the
/// command line, separated by spaces.
pub(crate) const FENCING_TOKENS: &str = "LEASEHOLD_FENCING_TOKENS";
/// Set for the command of `run`: the TTL in effect, in milliseconds.
pub(crate) const TTL_MS: &str = "LEASEHOLD_TTL_MS";
/// Set for the command of `run --cron`: the scheduled time, as RFC 3339 in UTC.
pub(crate) const OCCURRENCE: &str = "LEASEHOLD_OCCURRENCE";
/// Set and read: the owners of all the runs around this process, separated by spaces. By it a
/// nested run of the same name is known.
pub(crate) const HELD: &str = "LEASEHOLD_HELD";
/// Read from a crontab: the only user who may run it.
pub(crate) const USER: &str = "LEASEHOLD_USER";
/// Read from a crontab: the command that is told of each failure.
pub(crate) const ON_FAILURE: &str = "LEASEHOLD_ON_FAILURE";
/// Set for that command: the exit status of the run or the call.
pub(crate) const STATUS: &str = "LEASEHOLD_STATUS";
/// Read: the device and the inode of the stream that systemd has connected to its journal.
pub(crate) const JOURNAL_STREAM: &str = "JOURNAL_STREAM";
/// Set and read: the limit on open files that a crontab's runner had at its start.
pub(crate) const OPEN_FILES: &str = "LEASEHOLD_OPEN_FILES";
/// Set and read: precedes the name of a crontab's variable on its way to the command.
const WRAPPER: &str = "LEASEHOLD_CRONTAB_";
/// Read: where the command's program is looked for, as the system does.
const PATH: &str = "PATH";
/// Read: the shell that runs the command line of `-c`.
pub(crate) const SHELL: &str = "SHELL";
/// Read from a crontab: the directory in which its commands start.
pub(crate) const HOME: &str = "HOME";
/// Read: no colours, when it is set to anything.
const NO_COLOR: &str = "NO_COLOR";

/// The store that the environment names.
///
/// # Errors
///
/// The variable is set and cannot be used.
pub(crate) fn url() -> Result<Option<String>, Problem> {
    let Some(url) = text(URL)? else {
        return Ok(None);
    };
    if url.is_empty() {
        return Err(Problem::usage(format!("{URL} is set and empty"))
            .hint("set it to the URL of the store, or unset it for the local file store"));
    }
    Ok(Some(url))
}

/// The prefix that the environment names.
///
/// # Errors
///
/// The variable is set and cannot be used.
pub(crate) fn prefix() -> Result<Option<String>, Problem> {
    let prefix = text(PREFIX)?;
    prefix.as_deref().map_or(Ok(()), check_prefix)?;
    Ok(prefix)
}

/// Refuses a value of [`PREFIX`] that is evidently a slip.
pub(crate) fn check_prefix(value: &str) -> Result<(), Problem> {
    Ok(check_prefix_variable(value).map_err(Error::from)?)
}

/// What is added to fencing tokens.
///
/// # Errors
///
/// The variable is set and is no number.
pub(crate) fn token_base() -> Result<u64, Problem> {
    let Some(base) = text(TOKEN_BASE)? else {
        return Ok(0);
    };
    base.parse()
        .map_err(|_| Problem::usage(format!("{TOKEN_BASE} is not a whole number: {base:?}")))
}

fn text(variable: &str) -> Result<Option<String>, Problem> {
    let refuse = |_| Problem::usage(format!("{variable} is not valid UTF-8"));
    env::var_os(variable)
        .map(|value| value.into_string().map_err(refuse))
        .transpose()
}

/// The folders where programs are looked for.
pub(crate) fn search_path() -> Vec<PathBuf> {
    let folders = env::var_os(PATH).unwrap_or_else(|| "/bin:/usr/bin".into());
    env::split_paths(&folders).collect()
}

/// The user's shell, as in flock(1). The login shell of a service account runs no commands.
pub(crate) fn shell() -> OsString {
    let runs_commands = |shell: &OsString| {
        let name = Path::new(shell).file_name();
        name.is_some_and(|it| it != "nologin" && it != "false")
    };
    env::var_os(SHELL)
        .filter(runs_commands)
        .unwrap_or_else(|| "/bin/sh".into())
}

/// The inherited value of a setting that a crontab can also have.
pub(crate) fn get(name: impl AsRef<OsStr>) -> Option<OsString> {
    env::var_os(name)
}

/// The login name of whoever runs this program, also behind `sudo`; empty if it is unknown.
pub(crate) fn login_name() -> String {
    let name = ["SUDO_USER", "USER", "LOGNAME"].into_iter().find_map(get);
    name.unwrap_or_default().to_string_lossy().into()
}

/// The name under which a crontab's variable affects no process.
pub(crate) fn wrapped(name: &OsStr) -> OsString {
    [WRAPPER.as_ref(), name].into_iter().collect()
}

/// Each [`wrapped`] variable's name, its original name and its value.
pub(crate) fn unwrapped() -> impl Iterator<Item = (OsString, OsString, OsString)> {
    env::vars_os().filter_map(|(wrapped, value)| {
        let name = OsStr::from_bytes(wrapped.as_bytes().strip_prefix(WRAPPER.as_bytes())?).into();
        Some((wrapped, name, value))
    })
}

/// Whether colours are unwanted.
pub(crate) fn no_color() -> bool {
    env::var_os(NO_COLOR).is_some_and(|value| !value.is_empty())
}

/// The owners of the runs around this process.
pub(crate) fn held() -> Vec<String> {
    let held = env::var(HELD).unwrap_or_default();
    held.split_whitespace().map(Into::into).collect()
}

/// What the command of `run` finds in its environment, whatever was inherited.
/// `names` are those of the command line.
pub(crate) fn for_command(lease: &MultiGuard, names: &[String]) -> Vec<(&'static str, String)> {
    let guards = lease.guards();
    let named = |name: &String| guards.iter().find(|it| it.name().as_str() == name.as_str());
    let guards_in_order: Vec<&Guard> = names.iter().filter_map(named).collect();
    let tokens: Vec<String> = guards_in_order
        .iter()
        .map(|it| it.fencing_token().to_string())
        .collect();
    let mut around = held();
    around.extend(guards.iter().map(|it| it.owner().to_string()));
    let mut variables = vec![
        (TTL_MS, lease.ttl().as_millis().to_string()),
        (HELD, around.join(" ")),
    ];
    if let Some(first) = guards_in_order.first() {
        variables.extend([
            (NAME, first.name().to_string()),
            (OWNER, first.owner().to_string()),
            (FENCING_TOKEN, first.fencing_token().to_string()),
        ]);
        variables.extend(
            first
                .occurrence()
                .map(|it| (OCCURRENCE, Wall::from(it).to_seconds())),
        );
    }
    if tokens.len() > 1 {
        variables.push((FENCING_TOKENS, tokens.join(" ")));
    }
    variables
}
