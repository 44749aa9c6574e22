//! Lines that the runner accepts, but whose jobs can then succeed without doing their work, fail
//! without an alert, or use the wrong locks. They fail `import`, `check` and `jobs --check --crontab`.

use std::fs;

use super::{
    file::{Crontab, Finding, Job, Variable},
    shell,
};
use crate::{env, output::escape};

/// Cron sets these for every command.
const PREDEFINED: [&str; 5] = ["HOME", "LOGNAME", "PATH", "SHELL", "USER"];

/// A shell expands their values itself.
const EXPANDED_LATER: [&str; 3] = ["BASH_ENV", "ENV", env::ON_FAILURE];

/// The settings that decide which locks the jobs use.
const STORE_SETTINGS: [&str; 3] = [env::URL, env::PREFIX, env::SCHEMA];

/// A word processor puts these in place of plain quotes.
const CURLY_QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];

const MAILTO_HINT: &str = "move the line to the crontab that calls leasehold crontab run --once, or \
    replace it with `LEASEHOLD_ON_FAILURE=mail -s \"$LEASEHOLD_NAME failed\" ADDRESS`, which does not \
    mail the output of a successful run; if your own commands read MAILTO, rename it";

/// In the file's order. None quotes a command or a value, which may contain a password.
pub(super) fn find(crontab: &Crontab) -> Vec<Finding> {
    let mut found = in_store_settings(crontab);
    for variable in crontab.variables.iter().chain(&crontab.settings) {
        if variable.name == "MAILTO" && !variable.value.is_empty() {
            let message = "the runner ignores MAILTO, so an error in a job's output alerts nobody";
            found.push(Finding::new(variable.line, message, MAILTO_HINT));
        } else if expects_expansion(variable, crontab) {
            let name = escape(&variable.name.to_string_lossy());
            let message = format!("a crontab expands no variable in the value of {name}");
            let finding = Finding::new(variable.line, message, "write the value out");
            found.extend(crontab.guess("value", finding));
        }
    }
    for &line in &crontab.stray_options {
        let message = "options on a second comment line are ignored";
        found.push(Finding::new(
            line,
            message,
            "move them after the job's name",
        ));
    }
    found.extend(crontab.jobs.iter().flat_map(|it| in_command(it, crontab)));
    found.sort_by_key(|it| it.line);
    found
}

/// The runner only warns of these, because hosts with different values run each job twice.
pub(super) fn in_store_settings(crontab: &Crontab) -> Vec<Finding> {
    let examine = |setting: &Variable| {
        let name = STORE_SETTINGS.into_iter().find(|it| setting.name == *it)?;
        let value = setting.value.to_string_lossy().replace('\t', " ");
        let (part, step) = if value.starts_with('#') || value.contains(" #") {
            ("the comment is", "move it to a line of its own")
        } else if value.starts_with(CURLY_QUOTES) || value.ends_with(CURLY_QUOTES) {
            ("the curly quotes are", "remove them")
        } else {
            return None;
        };
        let message = format!("{part} a part of {name}, so the jobs use other locks");
        let hint = format!("{step}, but first stop all runners that use this value");
        crontab.guess("value", Finding::new(setting.line, message, hint))
    };
    crontab.settings.iter().filter_map(examine).collect()
}

fn in_command(job: &Job, crontab: &Crontab) -> Vec<Finding> {
    let command = String::from_utf8_lossy(&job.command);
    let (command, mut found) = (shell::without_comment(&command), Vec::new());
    let mut guess = |name, message, hint| {
        found.extend(crontab.guess(name, Finding::new(job.line, message, hint)));
    };
    if shell::tests_hostname(command) {
        let message =
            "the command tests the host's name, so it does nothing when another host runs it";
        let hint = "remove the test, or move the line to that host's own crontab";
        guess("hostname", message, hint);
    }
    if shell::ends_in_background(command) {
        let message = "the command ends in &, so the job succeeds whatever becomes of its work";
        let hint = "remove the &, and add --allow-overlap if runs may overlap; start a daemon \
                    with setsid --fork instead";
        guess("background", message, hint);
    }
    if shell::has_password_in_url(command) {
        let message = "the command has a password in --url, which leasehold refuses, because \
                       every user could read it";
        let hint = "remove it from the URL, and give --password-file PATH";
        guess("password", message, hint);
    }
    let is_dash = || fs::canonicalize(crontab.shell_of(job)).is_ok_and(|it| it.ends_with("dash"));
    if shell::redirects_both_streams(command) && is_dash() {
        let message = "on this host the shell is dash, which takes &> for &, so the job \
                       succeeds whatever becomes of its work";
        let hint = "write >FILE 2>&1, or set SHELL=/bin/bash";
        guess("redirection", message, hint);
    }
    found
}

/// Whether the value refers to a variable of cron or of the file. Any other `$` may be literal, as in
/// a password.
fn expects_expansion(variable: &Variable, crontab: &Crontab) -> bool {
    let is_known = |rest: &str| {
        let mut words = rest
            .trim_start_matches('{')
            .split(|it: char| !it.is_alphanumeric() && it != '_');
        let name = words.next().unwrap_or_default();
        PREDEFINED.contains(&name) || crontab.variables.iter().any(|it| it.name == name)
    };
    let value = variable.value.to_string_lossy();
    EXPANDED_LATER.iter().all(|it| variable.name != *it) && value.split('$').skip(1).any(is_known)
}
