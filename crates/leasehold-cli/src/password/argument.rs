//! Keeps the password of `--url` out of the process list, which every user can read.
//!
//! The program starts again with the password masked in its arguments, and gets the whole URL in a
//! variable that no command inherits. It cannot change the arguments of a parent such as `sudo`, so
//! it refuses to run under one that shows the URL.

use std::{ffi::OsString, os::unix::process::CommandExt, process::Command};

use leasehold::backend::without_password;

use crate::{cli::Global, env, exit::Problem, os};

const REMEDY: &str = "remove it from the URL, and give --password-file PATH";

/// Replaces this process if its `arguments` show a password. In the new process, it restores the URL
/// in `global`. It must be called before any thread starts.
///
/// # Errors
///
/// An ancestor shows the password too, or the program cannot start again.
pub(crate) fn hide_url(global: &mut Global, arguments: &[OsString]) -> Result<(), Problem> {
    if let Some(url) = env::get(env::URL_OPTION) {
        // SAFETY: this is the only thread.
        #[allow(unsafe_code)]
        unsafe {
            std::env::remove_var(env::URL_OPTION);
        }
        global.url = url.into_string().ok();
        return Ok(());
    }
    let masked = mask(arguments);
    let Some(url) = global.url.as_ref().filter(|_| masked != arguments) else {
        return Ok(());
    };
    let mut ancestors = os::processes::ancestors().into_iter();
    let shows_url = |(_, line): &(u32, Vec<String>)| line.iter().any(|it| it.contains(&**url));
    if let Some((pid, _)) = ancestors.find(shows_url).filter(|_| is_in(url)) {
        let message = format!(
            "every user can read the password in --url, because the calling process {pid} has it \
             in its own arguments"
        );
        return Err(Problem::usage(message).hint(REMEDY));
    }
    // By its real path, which gives the process its name.
    let error = match os::program().and_then(std::fs::canonicalize) {
        Ok(program) => Command::new(program)
            .arg0(&masked[0])
            .args(&masked[1..])
            .env(env::URL_OPTION, url)
            .exec(),
        Err(error) => error,
    };
    let message = format!("cannot hide the password in --url from other users: {error}");
    Err(Problem::usage(message).hint(REMEDY))
}

/// Whether `url` has a password. A user without one is masked too, and so are options such as
/// `get-server-public-key=true` and `key=/tls/client`, but they are no secrets.
pub(crate) fn is_in(url: &str) -> bool {
    let is_plain = |(name, value): (&str, &str)| {
        let takes_path = name == "key" || name.ends_with("file");
        matches!(value, "" | "true" | "false") || takes_path && value.starts_with('/')
    };
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    let mut options = Vec::from_iter(query.split('&'));
    options.retain(|it| !it.split_once('=').is_some_and(is_plain));
    let shown = without_password(&format!("{address}?{}", options.join("&")));
    shown.contains(":***") || shown.contains("=***")
}

/// The arguments after `--` are the command's own.
fn mask(arguments: &[OsString]) -> Vec<OsString> {
    let mut masked = arguments.to_vec();
    for index in (1..arguments.len()).take_while(|&it| arguments[it] != "--") {
        let argument = arguments[index].to_str().unwrap_or_default();
        let (option, url) = match argument.strip_prefix("--url=") {
            Some(url) => ("--url=", url),
            None if arguments[index - 1] == "--url" => ("", argument),
            None => continue,
        };
        let shown = without_password(url);
        if shown.contains("***") {
            masked[index] = format!("{option}{shown}").into();
        }
    }
    masked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_begins_with_a_slash_is_no_path() {
        let has = |query| is_in(&format!("redis://host?{query}"));
        assert!(has("password=/Zq8x") && has("secret_access_key=/Zq8x"));
        assert!(!has("key=/tls/client") && !has("password_file=/run/password"));
    }
}
