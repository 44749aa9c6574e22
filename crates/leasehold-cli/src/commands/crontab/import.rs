//! `leasehold crontab import`: adds names, the time zone, `HOME` and pipefail, and keeps all other
//! bytes.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, IsTerminal},
    path::Path,
};

use leasehold::Cron;

use super::{
    advice::{self, Advice},
    file::{self, Crontab, DEFAULT_SHELL, Finding, TIMEZONE},
    home,
    names::Names,
    pipelines::{self, PIPEFAIL},
    shell,
    syntax::{self, ANNOTATION, BOM, Entry, Kind, Line, entries},
};
use crate::{
    cli::CrontabImport,
    env,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, word},
};

const CLOSING_NOTES: [&str; 2] = [
    "each line will run on one host, and not always the same; move work on local files, such as \
     log rotation, back to each host's own crontab",
    "remove the old lines from cron on every host before you start the runner on any",
];

pub(super) fn run(args: &CrontabImport, reporter: &Reporter) -> Result<Exit, Problem> {
    if args.file == Path::new("-") && io::stdin().is_terminal() {
        let hint =
            "give a file, or run crontab -l | leasehold crontab import --namespace APP > app.cron";
        return Err(Problem::usage("no crontab is given").hint(hint));
    }
    let (text, _) = file::read(&args.file)?;
    if text.is_empty() {
        let hint = "if you redirected the output to the same file, the shell has emptied it: \
                    restore it, and import it into another file";
        return Err(Problem::usage("the crontab is empty").hint(hint));
    }
    let (converted, mut notes) = convert(&text, args)?;
    if converted.len() > file::MAX_SIZE {
        let message = "with its names, the crontab would be larger than 256 KiB";
        return Err(Problem::usage(message).hint("split it into several files, and import each"));
    }
    output::bytes(&converted)?;
    let mut crontab = Crontab::parse(&converted)?;
    let advice = Advice::about(&crontab, &args.file);
    crontab.errors.extend(advice.errors);
    crontab.errors.sort_by_key(|it| it.line);
    notes.extend(advice.warnings.into_iter().chain(advice.notes));
    notes.sort_by_key(|it| it.line);
    // The line numbers are those of the output, which is the file that the user will edit.
    (notes.iter()).for_each(|it| it.report(Level::Note, "output", reporter));
    crontab.report_errors("output", reporter);
    if converted != text {
        (CLOSING_NOTES.iter()).for_each(|it| reporter.say(Level::Note, it));
    }
    Ok(if crontab.errors.is_empty() {
        Exit::YES
    } else {
        Exit::NO
    })
}

/// The new file, and notes about the changes.
pub(super) fn convert(
    text: &[u8],
    args: &CrontabImport,
) -> Result<(Vec<u8>, Vec<Finding>), Problem> {
    let lines = syntax::lines(text);
    let user = user_column(&lines, args)?;
    let mut output = Output {
        text: Vec::from(if text.starts_with(BOM) { BOM } else { &[] }),
        has_crlf: lines.first().is_some_and(|it| it.raw.ends_with(b"\r\n")),
        shell: DEFAULT_SHELL.into(),
        skipping: skipping_lines(&lines),
        ..Output::default()
    };
    if lacks_timezone(&lines) {
        let zone = args.timezone.clone().map_or_else(host_timezone, Ok)?;
        Cron::new("@daily", &zone)?;
        if args.timezone.is_none() {
            let hint = "change it if the crontab comes from a host in another zone";
            output.note(format!("{zone} is this host's time zone"), hint);
        }
        output.add(&format!("{TIMEZONE}={zone}"));
    }
    if let Some(user) = &user {
        let message = format!(
            "the column of users is dropped, and only {} may run this file",
            word(user)
        );
        output.note(message, "start the runner as that user");
        output.add(&format!("{}={user}", env::USER));
    }
    let owner = user.clone().or_else(|| value_of(&lines, env::USER));
    if entries(above(&lines, env::HOME)).next().is_some()
        && let Some(home) = home::of(owner.as_deref())
    {
        if owner.is_none() {
            let message = format!("the jobs start in {}, your home directory", word(&home));
            output.note(message, "change it if they had another on their old host");
        }
        output.add(&format!("{}={home}", env::HOME));
    }
    let namespace = args.namespace.as_deref().filter(|it| !it.is_empty());
    let mut names = Names::new(&lines, user.is_some(), namespace);
    for line in &lines {
        if let Some(shell) = value(line, env::SHELL) {
            output.shell = String::from_utf8_lossy(shell).into();
        }
        match &line.kind {
            Kind::Job(entry) => output.job(line, entry, user.as_deref(), &mut names),
            _ => output.copy(&[line.raw]),
        }
    }
    if output.has_new_names && args.namespace.is_none() {
        let message = "new names need a namespace, or another crontab in the same store could get \
                       the same names and skip these jobs";
        return Err(Problem::usage(message).hint(
            "add --namespace APP with your application's name; if hosts already run an import \
             without one, keep its names with --namespace ''",
        ));
    }
    Ok((output.text, output.notes))
}

#[derive(Default)]
struct Output {
    text: Vec<u8>,
    lines: usize,
    has_crlf: bool,
    has_new_names: bool,
    /// The `SHELL` of the next line.
    shell: String,
    /// The numbers of the lines that a wrapper such as `flock -n` skips while its lock is busy.
    skipping: BTreeSet<usize>,
    notes: Vec<Finding>,
}

impl Output {
    fn job(
        &mut self,
        line: &Line<'_>,
        entry: &Entry<'_>,
        user: Option<&str>,
        names: &mut Names<'_>,
    ) {
        let (first, rest) = syntax::split_word(entry.command);
        if user.is_some_and(|it| it.as_bytes() != first) {
            let hint = "import it into a file of its own, with --user";
            self.note("the line is another user's, and is commented out", hint);
            return self.copy(&[b"# ", line.raw]);
        }
        if entry.schedule == "@reboot" {
            let hint = "keep it in each host's own crontab";
            self.note("@reboot concerns one host, and is commented out", hint);
            return self.copy(&[b"# ", line.raw]);
        }
        let command = if user.is_some() { rest } else { entry.command };
        let end = line.raw.iter().rposition(|it| !b"\r\n".contains(it));
        let (content, ending) = line.raw.split_at(end.map_or(0, |it| it + 1));
        let schedule = &content[..content.len() - entry.command.len()];
        // A line with a name may be in use, and must run as it does now.
        if entry.annotation.is_some() {
            return self.copy(&[schedule, command, ending]);
        }
        let (text, shell) = (syntax::shell_text(command), self.shell.clone());
        let is_accepted = line.accepted.contains(&pipelines::GUESS.as_bytes());
        let needed = pipelines::shell_for_pipefail(&text, &shell).filter(|_| !is_accepted);
        let other_shell = needed.filter(|it| *it != shell);
        if let Some(other) = other_shell {
            self.add(&format!("{}={other}", env::SHELL));
        }
        self.annotate(line.number, &names.claim_for(entry), &text, names);
        let mut prefix = "";
        if let Some(needed) = needed {
            let message =
                "the job gets pipefail, so that it fails if any command of its pipeline does";
            self.note(message, &format!("every host needs {needed}"));
            prefix = PIPEFAIL;
        }
        self.copy(&[schedule, prefix.as_bytes(), command, ending]);
        if other_shell.is_some() {
            if !ending.ends_with(b"\n") {
                self.text.extend(self.newline().as_bytes());
            }
            self.add(&format!("{}={shell}", env::SHELL));
        }
    }

    /// Adds the comment with the `name` of the job that has this line `number` and `command`.
    fn annotate(&mut self, number: usize, name: &str, command: &str, names: &Names<'_>) {
        let lock = names.locks.get(&number);
        let wrapper = shell::lock_wrapper(command);
        let dispatcher = shell::dispatcher(command).filter(|_| wrapper.is_none());
        let mut options = match (lock, dispatcher) {
            (Some(lock), _) => format!(" --also {lock}"),
            (None, Some(_)) => " --allow-overlap".into(),
            (None, None) => String::new(),
        };
        if self.skipping.contains(&number) {
            options += " --skip-if-busy";
        }
        self.add(&format!("# {ANNOTATION} {name}{options}"));
        self.has_new_names = true;
        if let Some((lock, wrapper)) = lock.zip(wrapper) {
            let hint = format!("the lines that share its file now share the lock {lock}");
            self.note(format!("{wrapper} excludes only on its own host"), &hint);
        } else if let Some(framework) = dispatcher {
            let message = format!(
                "{framework}'s scheduler must start every minute, so it gets --allow-overlap"
            );
            self.note(message, advice::OVERLAP_HINT);
        }
    }

    const fn newline(&self) -> &'static str {
        if self.has_crlf { "\r\n" } else { "\n" }
    }

    fn add(&mut self, line: &str) {
        self.copy(&[line.as_bytes(), self.newline().as_bytes()]);
    }

    fn copy(&mut self, parts: &[&[u8]]) {
        self.text.extend(parts.concat());
        self.lines += 1;
    }

    /// About the next line.
    fn note(&mut self, message: impl Into<String>, hint: &str) {
        self.notes.push(Finding::new(self.lines + 1, message, hint));
    }
}

fn skipping_lines(lines: &[Line<'_>]) -> BTreeSet<usize> {
    let commands = Vec::from_iter(entries(lines).map(|it| syntax::shell_text(it.1.command)));
    let wrappers = shell::skipping_wrappers(commands.iter().map(String::as_str));
    // The option skips the whole line, so a line with other work only gets the advice.
    let each = entries(lines).zip(wrappers).zip(&commands);
    each.filter(|((_, wrapper), command)| wrapper.is_some() && !shell::has_unwrapped_work(command))
        .map(|(((number, _), _), _)| number)
        .collect()
}

fn value<'a>(line: &Line<'a>, variable: &str) -> Option<&'a [u8]> {
    match line.kind {
        Kind::Variable(name, value) if name == variable.as_bytes() => Some(value),
        _ => None,
    }
}

fn value_of(lines: &[Line<'_>], variable: &str) -> Option<String> {
    let value = lines.iter().find_map(|it| value(it, variable))?;
    Some(String::from_utf8_lossy(value).into())
}

/// The lines for which `variable` is not set yet.
fn above<'a>(lines: &'a [Line<'a>], variable: &str) -> &'a [Line<'a>] {
    let end = lines.iter().position(|it| value(it, variable).is_some());
    &lines[..end.unwrap_or(lines.len())]
}

fn lacks_timezone(lines: &[Line<'_>]) -> bool {
    entries(above(lines, TIMEZONE)).any(|(_, entry)| {
        let words = entry.annotation.and_then(file::words);
        !words.is_some_and(|it| file::has_option(&it, "--timezone"))
    })
}

/// The zone of this host's cron, which ignores the `TZ` of a user's shell.
fn host_timezone() -> Result<String, Problem> {
    let linked = fs::read_link("/etc/localtime").ok();
    let linked = linked.and_then(|it| Some(it.to_str()?.split_once("zoneinfo/")?.1.to_owned()));
    let zone = linked.or_else(|| Some(fs::read_to_string("/etc/timezone").ok()?.trim().into()));
    let zone = zone.or_else(|| (!Path::new("/etc/localtime").exists()).then(|| "UTC".into()));
    zone.map(|it| it.replace("Etc/UTC", "UTC")).ok_or_else(|| {
        Problem::usage("this host's time zone has no name")
            .hint("give the crontab's zone, as in --timezone Europe/Berlin")
    })
}

/// The user whose lines to keep, if this is a system crontab.
fn user_column(lines: &[Line<'_>], args: &CrontabImport) -> Result<Option<String>, Problem> {
    if value_of(lines, env::USER).is_some() {
        return Ok(None);
    }
    let first_word =
        |it: &Entry<'_>| String::from_utf8_lossy(syntax::split_word(it.command).0).into_owned();
    let unnamed = entries(lines).filter(|it| it.1.annotation.is_none());
    let words: BTreeSet<String> = unnamed.map(|it| first_word(it.1)).collect();
    if let Some(user) = &args.user {
        if !entries(lines).any(|it| first_word(it.1) == *user) {
            let message = format!("no line has the user {} after its schedule", word(user));
            let hint = "--user is for a system crontab, such as /etc/crontab";
            return Err(Problem::usage(message).hint(hint));
        }
        return Ok(Some(user.clone()));
    }
    let path = env::search_path();
    let is_user = |it: &&String| advice::is_user(it) && !advice::is_program(it, &path);
    match Vec::from_iter(words.iter().filter(is_user).map(String::as_str))[..] {
        [] => Ok(None),
        ["root"] if words.len() == 1 => Ok(Some("root".into())),
        ref users => Err(Problem::usage(format!(
            "this looks like a system crontab, with lines of {}, and the runner changes no user",
            users.join(", ")
        ))
        .hint(
            "import one file per user, with --user USER; if that word is a command, give its path",
        )),
    }
}
