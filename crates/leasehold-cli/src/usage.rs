//! clap's complaints in the form of all others: one line, then what to do about it.

use std::{error::Error, ffi::OsString};

use clap::{
    ValueEnum,
    error::{ContextValue, ErrorKind},
};
use leasehold::backend::without_password;

use crate::{
    cli::definition,
    exit::{Problem, Scheme},
};

/// Whose exit statuses apply to a command line that could not be read: those of `run` if it was
/// to be one.
pub(crate) fn scheme(arguments: &[OsString]) -> Scheme {
    match subcommand(arguments).as_deref() {
        Some("run" | "hold" | "elect") => Scheme::Run,
        _ => Scheme::Ask,
    }
}

/// The subcommand of a command line that could not be parsed.
pub(crate) fn subcommand(arguments: &[OsString]) -> Option<String> {
    let definition = definition();
    let mut words = arguments.iter().skip(1).take_while(|word| *word != "--");
    let subcommand = words.find_map(|word| definition.find_subcommand(word));
    subcommand.map(|it| it.get_name().into())
}

/// The value of `option` in a command line that could not be parsed.
pub(crate) fn choice<T: ValueEnum>(arguments: &[OsString], option: &str) -> Option<T> {
    let words = arguments.iter().filter_map(|word| word.to_str());
    let words = words.take_while(|word| *word != "--");
    let parts = words.flat_map(|word| word.splitn(2, '='));
    T::from_str(parts.skip_while(|part| *part != option).nth(1)?, false).ok()
}

/// Whether `error` is what was asked for: help or the version.
pub(crate) fn is_answer(error: &clap::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    )
}

/// The complaint as a problem.
pub(crate) fn problem(error: &clap::Error, scheme: Scheme) -> Problem {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return Problem::usage("a subcommand is missing").hint("see leasehold --help");
    }
    if let Some(problem) = error.source().and_then(|it| it.downcast_ref::<Problem>()) {
        return problem.clone();
    }
    let mut rendered = error.render().to_string();
    for (_, value) in error.context() {
        if let ContextValue::String(word) = value
            && word.contains("://")
        {
            rendered = rendered.replace(word.as_str(), &without_password(word));
        }
    }
    let mut message = Vec::new();
    let mut hints = Vec::new();
    for line in rendered.lines().map(str::trim) {
        if line.starts_with("Usage:") || line.starts_with("For more information") {
            break;
        }
        match line
            .strip_prefix("tip:")
            .or_else(|| line.strip_prefix("hint:"))
        {
            Some(hint) => hints.push(hint.trim().to_owned()),
            None if !line.is_empty() => message.push(line),
            None => {}
        }
    }
    let message = message.join(" ");
    let message = message.trim_prefix("error: ");
    let misses_command = matches!(
        error.kind(),
        ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument
    );
    if scheme == Scheme::Run && misses_command && !rendered.contains("Usage: leasehold hold") {
        let elect = rendered.contains("Usage: leasehold elect");
        let verb = if elect { "elect" } else { "run" };
        let form =
            format!("the form is leasehold {verb} NAME [OPTIONS] -- CMD [ARG]..., or -c 'LINE'");
        hints.insert(0, form);
    }
    if hints.is_empty() {
        hints.push("see leasehold --help".into());
    }
    Problem::usage(message).hint(hints.join("; "))
}
