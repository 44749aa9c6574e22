//! Guesses about pipelines. One has the status of its last command, so a backup whose dump fails
//! before `| gzip` counts as a success, unless the shell has the option pipefail.

use std::path::Path;

use super::shell::{basename, outline, without_comment, without_quoted, words};

/// The name under which a comment accepts such a line.
pub(super) const GUESS: &str = "pipeline";
/// What `import` puts before a command.
pub(super) const PIPEFAIL: &str = "set -o pipefail; ";
/// Debian's dash lacks the option.
pub(super) const BASH: &str = "/bin/bash";

/// They only compress or log their input, so the command before them does the work.
const SINKS: [&str; 14] = [
    "brotli", "bzip2", "compress", "gzip", "lbzip2", "logger", "lz4", "lzop", "pbzip2", "pigz",
    "pixz", "tee", "xz", "zstd",
];
/// In a healthy pipeline, they can fail, or end another command with SIGPIPE.
const UNRELIABLE: [&str; 14] = [
    "awk", "cmp", "diff", "egrep", "fgrep", "gawk", "grep", "head", "mawk", "pgrep", "rg", "sed",
    "yes", "zgrep",
];

/// Whether a command can fail unnoticed in a pipeline of `command`, or of a script in its `-c`.
pub(crate) fn hides_failure(command: &str) -> bool {
    let command = without_comment(command);
    // The option does not reach a shell that the command starts.
    let rest = command.strip_prefix(PIPEFAIL);
    if rest.unwrap_or(command).contains("pipefail") {
        return false;
    }
    let can_fail = |stage: &str| !matches!(words(stage).next(), Some("echo" | "printf" | "yes"));
    let is_pipeline = |part: &str| part.rsplit('|').skip(1).any(can_fail);
    let arguments = shlex::split(command).unwrap_or_default();
    let is_script = |pair: &&[String]| ["-c", "-lc", "-ec", "--command"].contains(&&*pair[0]);
    let scripts = arguments.windows(2).filter(is_script).map(|it| &*it[1]);
    scripts
        .chain(rest.is_none().then_some(command))
        .any(|script| {
            without_substitutions(&outline(script))
                .split(';')
                .any(is_pipeline)
        })
}

/// The shell in which pipefail shows the failures of `command`, and changes nothing else.
/// `shell` is the one that the command has.
pub(super) fn shell_for_pipefail<'a>(command: &str, shell: &'a str) -> Option<&'a str> {
    let command = without_comment(command);
    if command.contains("pipefail") || !hides_failure(command) || !ends_in_sink(command) {
        return None;
    }
    match basename(shell) {
        "bash" | "ksh" | "zsh" => Some(shell),
        "dash" | "sh" if !differs_in_bash(command) && Path::new(BASH).exists() => Some(BASH),
        _ => None,
    }
}

/// Only dash's `echo` expands backslashes, and only bash has these variables, lists in braces,
/// and a `time` that lacks the options of the program.
fn differs_in_bash(command: &str) -> bool {
    const VARIABLES: [&str; 5] = ["$EUID", "$HOSTNAME", "$RANDOM", "$SECONDS", "$UID"];
    let unbraced = command.replace("${", "$");
    let is_list = |word: &str| {
        let inside = word.split_once('{').and_then(|it| it.1.split_once('}'));
        inside.is_some_and(|it| it.0.contains(',') || it.0.contains(".."))
    };
    command.contains('\\') && words(command).any(|it| it == "echo")
        || words(command).any(|it| it == "time")
        || VARIABLES.iter().any(|it| unbraced.contains(it))
        || words(&without_quoted(&unbraced)).any(is_list)
}

/// Whether the only pipeline of `command` feeds a sink and ends the line. The status of any other
/// can decide about a later step, which pipefail could skip.
fn ends_in_sink(command: &str) -> bool {
    let outline = outline(command);
    let Some((head, tail)) = outline.split_once('|') else {
        return false;
    };
    let has =
        |part: &str, programs: &[&str]| words(part).any(|it| programs.contains(&basename(it)));
    let first = head.rsplit(';').next().unwrap_or(head);
    let has_quoted_pipe =
        command.matches('|').count() > without_quoted(command).matches('|').count();
    !tail.contains(';')
        && !has_quoted_pipe
        && has(tail, &SINKS)
        && !has(first, &UNRELIABLE)
        && !has(tail, &UNRELIABLE)
}

/// A pipeline in `$(…)` or in backticks only computes an argument.
fn without_substitutions(outline: &str) -> String {
    let outside = String::from_iter(outline.split('`').step_by(2));
    let (mut kept, mut depth) = (String::new(), 0_usize);
    for char in outside.chars() {
        match char {
            '(' if depth > 0 || kept.ends_with('$') => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ if depth == 0 => kept.push(char),
            _ => {}
        }
    }
    kept
}
