//! `-h`: an example and the usual options, on a screen of 80 by 24 characters.
//!
//! It shortens a copy of the definition, so `--help`, the man pages and the completions lose nothing.

use std::ffi::OsString;

use clap::{Arg, Command, Error, error::ErrorKind};

use super::definition;

/// So many subcommands get a line each. The others are only named.
const DESCRIBED_SUBCOMMANDS: usize = 10;

/// Each command, the arguments of its example, and its usual options.
#[rustfmt::skip]
const PAGES: [(&str, &str, &str); 23] = [
    ("", "run backup -- ./backup.sh", "url version"),
    ("run", "backup --wait 5m -- ./backup.sh",
        "wait no-wait max-hold ttl command shared permits cron timezone url"),
    ("crontab", "run app.cron", "url"),
    ("crontab import", "--namespace shop old.cron > app.cron", "namespace timezone user"),
    ("crontab check", "app.cron", "json"),
    ("crontab run", "app.cron", "once now url password-file"),
    ("jobs", "--check --crontab app.cron", "check crontab ack pause for resume forget json url"),
    ("status", "backup", "json url"),
    ("doctor", "--url redis://locks.internal", "json url"),
    ("list", "invoices/", "json url"),
    ("watch", "invoices/", "url"),
    ("serve", "--listen 127.0.0.1:8080", "listen secret-file url"),
    ("elect", "scheduler --again -- ./scheduler", "again value wait ttl command url"),
    ("hold", "backup --wait 5m", "wait no-wait max-hold ttl shared permits cron timezone url"),
    ("acquire", "deploy --ttl 10m > lease", "ttl wait no-wait json url"),
    ("renew", "- < lease", "ttl json url"),
    ("release", "- < lease", "force owner all yes url"),
    ("schedule", "'0 6 * * 1-5' --timezone Europe/Berlin", "timezone count after json"),
    ("fence", "sql --database mysql", "database"),
    ("first-start", "--url redlock://redis-1,redis-2,redis-3", "url"),
    ("completions", "bash", ""),
    ("man", "/usr/local/share/man/man1", ""),
    ("install", "/tools", ""),
];

/// Replaces `error` with the short help if it is clap's answer to `-h`.
pub(super) fn shorten(error: Error, arguments: &[OsString]) -> Error {
    let is_short = |word: &str| {
        let flags = word.strip_prefix('-').unwrap_or_default();
        flags
            .trim_start_matches(['n', 'q', 's', 'v'])
            .starts_with('h')
    };
    let words = arguments.iter().filter_map(|it| it.to_str());
    if error.kind() != ErrorKind::DisplayHelp
        || !words.take_while(|it| *it != "--help").any(is_short)
    {
        return error;
    }
    let mut root = definition();
    root.build();
    page(root, "")
        .try_get_matches_from(arguments)
        .err()
        .unwrap_or(error)
}

/// Shortens the help of the command at `path`, and that of its subcommands.
fn page(command: Command, path: &str) -> Command {
    let Some((_, example, options)) = PAGES.iter().find(|it| it.0 == path) else {
        return command;
    };
    let names = command.get_subcommands().map(|it| it.get_name().to_owned());
    let others = Vec::from_iter(names.skip(DESCRIBED_SUBCOMMANDS));
    let call = format!("leasehold {path}");
    let call = call.trim_end();
    let mut footer = format!("See `{call} --help` for all options.");
    if !others.is_empty() {
        footer = format!("More commands: {}. {footer}", others.join(", "));
    }
    command
        .help_template(format!(
            "{{about}}\n\nExample: {call} {example}\nUsage:   {{usage}}\n\n{{all-args}}{{after-help}}"
        ))
        .after_help(footer)
        .mut_args(|it| option(it, path, options))
        .mut_subcommands(|subcommand| {
            let name = subcommand.get_name().to_owned();
            page(subcommand, format!("{path} {name}").trim_start()).hide(others.contains(&name))
        })
}

/// Hides an option unless it is among the `usual` ones.
fn option(arg: Arg, path: &str, usual: &str) -> Arg {
    let Some(name) = arg.get_long() else {
        return arg;
    };
    let Some(position) = usual.split(' ').position(|it| it == name) else {
        return arg.hide_short_help(true);
    };
    let arg = match summary(path, name) {
        Some(summary) => arg.help(summary),
        None => arg,
    };
    arg.help_heading(None).display_order(position)
}

/// One line for an option whose full help needs several.
fn summary(path: &str, option: &str) -> Option<&'static str> {
    Some(match (path, option) {
        (_, "ack") => "Close the alerts for failed, missed or lost runs",
        (_, "forget") => "Delete the records of retired jobs",
        (_, "check") => "Exit with 1 if a job is unhealthy, or there is none",
        (_, "command") => "Run a shell command line instead of CMD",
        (_, "cron") => "Run each occurrence of a schedule on only one host",
        ("hold", "max-hold") => "Say stop after this long",
        (_, "max-hold") => "Terminate the command after this long",
        (_, "permits") => "Semaphore: allow N holders at once",
        (_, "shared") => "Take a shared (read) lock",
        ("run" | "hold", "timezone") => "The time zone of --cron, such as UTC",
        ("run" | "hold" | "elect", "ttl") => "How long the lock outlives a crashed holder",
        ("crontab" | "crontab run" | "elect", "url") => "The store, unless LEASEHOLD_URL names it",
        (_, "url") => "The store [default: LEASEHOLD_URL, or a local file]",
        (_, "wait") => "Wait at most this long for the lock, such as 30s or 5m",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_example_parses_and_each_usual_option_exists() {
        let mut root = definition();
        root.build();
        for (path, example, options) in PAGES {
            let line = format!("leasehold {path} {example}");
            let words = shlex::split(line.split(['<', '>']).next().unwrap()).unwrap();
            assert!(definition().try_get_matches_from(words).is_ok(), "{line}");
            let command = path
                .split_whitespace()
                .try_fold(&root, Command::find_subcommand)
                .unwrap();
            for option in options.split_whitespace() {
                assert!(
                    command
                        .get_arguments()
                        .any(|it| it.get_long() == Some(option)),
                    "{path} --{option}"
                );
            }
        }
    }
}
