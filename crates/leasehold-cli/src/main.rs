//! The command `leasehold`.

use std::{
    env::{self as process_env},
    ffi::OsString,
    process::ExitCode,
};

use crate::{
    cli::{Cli, Color, Command, CrontabChild, Global},
    exit::{Exit, Problem},
    output::{Format, Level, Reporter},
};

mod caller;
mod check;
mod child;
mod cli;
mod commands;
mod concurrent;
mod duration;
mod env;
mod exit;
mod features;
mod nested;
mod os;
mod output;
mod password;
mod reader;
mod records;
mod signals;
mod store;
mod time;
mod usage;
mod wait;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = process_env::args_os().collect();
    let exit = match &arguments[..] {
        [_, first, rest @ ..] if first == child::guard::ARGUMENT => child::guard::run(rest),
        [_, first] if first == child::sentinel::ARGUMENT => child::sentinel::run(),
        [_, first, command] if first == password::ARGUMENT => password::serve(command),
        [_, first, announcement, shell, rest @ ..] if first == commands::crontab::EXEC => {
            commands::crontab::exec(announcement, shell, rest)
        }
        _ => run(&arguments),
    };
    exit.leave()
}

fn run(arguments: &[OsString]) -> Exit {
    match cli::parse(arguments) {
        Ok(mut cli) => {
            let hidden = password::hide_url(&mut cli.global, arguments);
            let reporter = reporter(&cli.global);
            let scheme = cli.command.scheme();
            let exit = match hidden.and_then(|()| dispatch(cli, &reporter)) {
                Ok(exit) => exit,
                Err(problem) => {
                    reporter.problem(&problem);
                    problem.exit(scheme)
                }
            };
            reporter.flush();
            child::reaper::reap();
            exit
        }
        Err(error) if usage::is_answer(&error) => {
            let text = error.render();
            let _ = output::print(&text.to_string());
            Exit::YES
        }
        Err(error) => {
            let scheme = usage::scheme(arguments);
            let format = usage::choice(arguments, "--log-format").unwrap_or(Format::Text);
            let colour = usage::choice(arguments, "--color").and_then(colour);
            let reporter = Reporter::new(Level::Error, format, colour);
            let problem = usage::problem(&error, scheme);
            if usage::subcommand(arguments).as_deref() == Some("hold") {
                commands::hold::report_problem(&problem);
            }
            reporter.problem(&problem);
            reporter.flush();
            scheme.usage()
        }
    }
}

fn reporter(global: &Global) -> Reporter {
    let least = match (global.quiet, global.verbose) {
        (true, _) => Level::Error,
        (false, 0) => Level::Note,
        (false, 1) => Level::Info,
        (false, _) => Level::Debug,
    };
    Reporter::new(least, global.log_format, colour(global.color))
}

const fn colour(choice: Color) -> Option<bool> {
    match choice {
        Color::Auto => None,
        Color::Always => Some(true),
        Color::Never => Some(false),
    }
}

fn dispatch(cli: Cli, reporter: &Reporter) -> Result<Exit, Problem> {
    let Cli {
        mut global,
        command,
    } = cli;
    if global.json && !command.has_data() {
        return Err(
            Problem::usage("this subcommand has no data to print as JSON")
                .hint("use --log-format json for messages on stderr"),
        );
    }
    global.waits_quietly =
        matches!(&command, Command::CrontabChild(CrontabChild::Call(call)) if call.once);
    match command {
        Command::Fence(args) => commands::fence::run(&args),
        Command::Completions(args) => commands::completions::run(&args),
        Command::Man(args) => commands::man::run(&args),
        Command::Install(args) => commands::install::run(&args),
        Command::Schedule(args) => commands::schedule::run(&args, &global, reporter),
        command => {
            signals::settle();
            if command.has_log() {
                output::events::listen(reporter.clone());
            }
            // One thread: nothing here computes, and most commands last for milliseconds.
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|error| Problem::usage(format!("cannot start: {error}")))?;
            if let Some(command) = &global.password_command {
                let _context = runtime.enter();
                global.password_runner = Some(password::Runner::start(command)?);
            }
            let exit = runtime.block_on(commands::run_async(command, &global, reporter));
            // What is still going on in the background has had its time.
            runtime.shutdown_background();
            exit
        }
    }
}
