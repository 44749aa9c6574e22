//! A crontab's jobs, variables and errors. An invalid line stops no other job.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::Path,
    sync::OnceLock,
    time::{Duration, SystemTime},
};

use clap::{Args, FromArgMatches};
use leasehold::Cron;
use serde_json::{Map, json};

use super::{
    invisible,
    syntax::{self, ACCEPT, Entry, HiddenVariable, Kind},
};
use crate::{
    cli::Run,
    env,
    exit::{Problem, Scheme},
    output::{Level, Reporter, escape, word},
    usage,
};

pub(super) const MAX_SIZE: usize = 256 * 1024;
/// Well below what the kernel allows for one argument or variable.
const MAX_LINE: usize = 32 * 1024;
/// It must fit into a pipe that nobody reads yet.
const MAX_INPUT: usize = 4096;

pub(super) const TIMEZONE: &str = "CRON_TZ";
pub(super) const DEFAULT_SHELL: &str = "/bin/sh";
/// Variables that begin with it configure the runner.
const SETTING: &[u8] = b"LEASEHOLD_";

#[derive(Default)]
pub(super) struct Crontab {
    pub(super) jobs: Vec<Job>,
    /// Those for the commands, in the file's order.
    pub(super) variables: Vec<Variable>,
    /// The `LEASEHOLD_*` variables.
    pub(super) settings: Vec<Variable>,
    /// The lines that only look like settings, with their numbers. Whether they do harm depends on
    /// the options and the environment too.
    pub(super) hidden_settings: Vec<(usize, HiddenVariable)>,
    /// The numbers of the comment lines with options that reach no job.
    pub(super) stray_options: Vec<usize>,
    pub(super) errors: Vec<Finding>,
    /// The lines that are ignored, and have an invisible character.
    pub(super) notes: Vec<Finding>,
    /// The guesses that comments accept, each with the number of its job or variable.
    accepted: BTreeSet<(usize, Vec<u8>)>,
}

pub(super) struct Variable {
    pub(super) line: usize,
    pub(super) name: OsString,
    pub(super) value: OsString,
}

pub(super) struct Job {
    pub(super) line: usize,
    /// Those of `leasehold run`, without the command.
    pub(super) arguments: Vec<String>,
    /// The same, parsed.
    pub(super) run: Run,
    pub(super) cron: Cron,
    pub(super) command: Vec<u8>,
    pub(super) input: Vec<u8>,
    /// An unescaped `%` has ended the command.
    pub(super) is_cut: bool,
    /// Caches the longest TTL that its schedule tolerates.
    pub(super) tolerated_ttl: OnceLock<Duration>,
}

/// An error or advice about one line.
pub(super) struct Finding {
    pub(super) line: usize,
    pub(super) problem: Problem,
}

impl Finding {
    pub(super) fn new(line: usize, message: impl Into<String>, hint: impl Into<String>) -> Self {
        let problem = Problem::usage(message).hint(hint);
        Self { line, problem }
    }

    pub(super) fn report(&self, level: Level, source: &str, reporter: &Reporter) {
        let Problem { message, hint, .. } = &self.problem;
        let hint = hint.iter().map(|it| format!("; {it}")).collect::<String>();
        let message = escape(&format!("{source}:{}: {message}{hint}", self.line));
        let facts = Map::from_iter([("line".into(), json!(self.line))]);
        reporter.say_with(level, &message, facts);
    }
}

/// The content of `path` and when it was changed, or for `-` that of stdin and 1970.
pub(super) fn read(path: &Path) -> Result<(Vec<u8>, SystemTime), Problem> {
    let shown = escape(&path.to_string_lossy());
    let mut text = Vec::new();
    let limit = MAX_SIZE as u64 + 1;
    let modified = if path == Path::new("-") {
        let read = io::stdin().take(limit).read_to_end(&mut text);
        read.map(|_| SystemTime::UNIX_EPOCH)
    } else {
        File::open(path).and_then(|file| {
            (&file).take(limit).read_to_end(&mut text)?;
            file.metadata()?.modified()
        })
    };
    let modified =
        modified.map_err(|error| Problem::usage(format!("cannot read {shown}: {error}")))?;
    let (reason, hint) = if text.len() > MAX_SIZE {
        ("is larger than 256 KiB", "split it into several files")
    } else if text.contains(&0) {
        ("contains NUL bytes", "if it is UTF-16, save it as UTF-8")
    } else if text.trim_ascii_end().contains(&b'\r') && !text.contains(&b'\n') {
        ("ends its lines with CR", "save it with LF line endings")
    } else {
        return Ok((text, modified));
    };
    Err(Problem::usage(format!("{shown} {reason}")).hint(hint))
}

/// Refuses a pipe, which cannot be read again.
pub(super) fn require_regular(path: &Path) -> Result<(), Problem> {
    let is_stdin = ["-", "/dev/stdin"].map(Path::new).contains(&path);
    if is_stdin || path.metadata().is_ok_and(|it| !it.is_file()) {
        let message = format!("{} is not a regular file", escape(&path.to_string_lossy()));
        return Err(Problem::usage(message).hint("save its content in a file"));
    }
    Ok(())
}

impl Crontab {
    /// Fails only for an invalid setting, without which the jobs could use other locks.
    pub(super) fn parse(text: &[u8]) -> Result<Self, Problem> {
        let (mut crontab, mut options) = (Self::default(), Options::new());
        let (mut zone, mut names) = (None::<String>, BTreeMap::new());
        for line in syntax::lines(text) {
            let accepted = line.accepted.iter().map(|it| (line.number, it.to_vec()));
            crontab.accepted.extend(accepted);
            let kind = match line.kind {
                Kind::Job(_) | Kind::Variable(..) if syntax::content(line.raw).len() > MAX_LINE => {
                    let problem = Problem::usage("the line is longer than 32 KiB");
                    Kind::Invalid(problem.hint("move its content into a script"))
                }
                kind => kind,
            };
            let problem = match kind {
                Kind::Ignored => continue,
                Kind::StrayOptions => {
                    crontab.stray_options.push(line.number);
                    continue;
                }
                Kind::Noted(problem) => {
                    crontab.notes.push(Finding {
                        line: line.number,
                        problem,
                    });
                    continue;
                }
                Kind::Hidden(hidden) => {
                    if hidden.name == TIMEZONE {
                        let current = crontab.last_value(TIMEZONE).map(OsStr::as_bytes);
                        let current = current.filter(|it| hidden.repeats(it));
                        zone = current.map(|it| String::from_utf8_lossy(it).into_owned());
                    }
                    crontab.add_hidden(line.number, hidden);
                    continue;
                }
                Kind::Variable(name, value) => {
                    if name == TIMEZONE.as_bytes() {
                        zone = Some(String::from_utf8_lossy(value).into_owned());
                    }
                    crontab.set(line.number, name, value);
                    continue;
                }
                Kind::Job(entry) => match options.job(line.number, &entry, zone.as_deref()) {
                    Ok(job) => match *names.entry(job.run.name.clone()).or_insert(job.line) {
                        first if first == job.line => {
                            crontab.jobs.push(job);
                            continue;
                        }
                        first => Problem::usage(format!("line {first} has the same name"))
                            .hint("rename one; jobs that must exclude each other use --also"),
                    },
                    Err(problem) => problem,
                },
                Kind::Invalid(mut problem) => {
                    let shown = invisible::as_shown(line.raw);
                    let content = shown.as_bytes();
                    let content = content.trim_prefix(b"export ");
                    if content.trim_ascii_start().starts_with(SETTING) {
                        problem.message = format!("line {}: {problem}", line.number);
                        return Err(problem);
                    } else if content.starts_with(TIMEZONE.as_bytes()) {
                        zone = None;
                    }
                    problem
                }
            };
            let line = line.number;
            crontab.errors.push(Finding { line, problem });
        }
        crontab.refuse_locks_named_like_jobs(&names);
        Ok(crontab)
    }

    /// A `finding` that may be wrong, unless a comment has accepted the guess of this `name`.
    pub(super) fn guess(&self, name: &str, mut finding: Finding) -> Option<Finding> {
        if self.accepted.contains(&(finding.line, name.into())) {
            return None;
        }
        let hint = finding.problem.hint.get_or_insert_default();
        *hint += &format!("; if the line is right, put `# {ACCEPT}{name}` above it");
        Some(finding)
    }

    /// The variables that are set above `job`. A later one replaces an earlier one.
    pub(super) fn variables_of(&self, job: &Job) -> impl Iterator<Item = &Variable> {
        let line = job.line;
        self.variables.iter().take_while(move |it| it.line < line)
    }

    /// The value that `job` has for the variable `name`.
    pub(super) fn value_of(&self, job: &Job, name: &str) -> Option<&OsStr> {
        let settings = self.variables_of(job).filter(|it| it.name == name);
        settings.last().map(|it| &*it.value)
    }

    pub(super) fn shell_of(&self, job: &Job) -> &OsStr {
        self.value_of(job, env::SHELL)
            .unwrap_or(DEFAULT_SHELL.as_ref())
    }

    pub(super) fn job(&self, name: &str) -> Option<&Job> {
        self.jobs.iter().find(|it| it.run.name == name)
    }

    /// Whether `other` has the job `name` with the same options, command and variables.
    pub(super) fn agrees_on(&self, other: &Self, name: &str) -> bool {
        let [own, other] = [self, other].map(|crontab| {
            let job = crontab.job(name)?;
            let variables = crontab.variables_of(job).map(|it| (&it.name, &it.value));
            let variables = BTreeMap::from_iter(variables);
            Some((&job.arguments, &job.command, &job.input, variables))
        });
        own == other
    }

    pub(super) fn report_errors(&self, source: &str, reporter: &Reporter) {
        for error in &self.errors {
            error.report(Level::Error, source, reporter);
        }
    }

    fn last_value(&self, name: &str) -> Option<&OsStr> {
        let last = self.variables.iter().rfind(|it| it.name == name);
        last.map(|it| &*it.value)
    }

    /// The line is an error only if the jobs below it do not get the value that it shows.
    fn add_hidden(&mut self, line: usize, hidden: HiddenVariable) {
        if hidden.name.as_bytes().starts_with(SETTING) {
            return self.hidden_settings.push((line, hidden));
        }
        let inherited = match &*hidden.name {
            env::SHELL => DEFAULT_SHELL.into(),
            name => env::get(name).unwrap_or_default(),
        };
        let effective = self.last_value(&hidden.name).unwrap_or(&inherited);
        let list = match hidden.repeats(effective.as_bytes()) {
            true => &mut self.notes,
            false => &mut self.errors,
        };
        let problem = hidden.problem;
        list.push(Finding { line, problem });
    }

    fn set(&mut self, line: usize, name: &[u8], value: &[u8]) {
        let list = match name.starts_with(SETTING) {
            true => &mut self.settings,
            false => &mut self.variables,
        };
        let [name, value] = [name, value].map(|it| OsStr::from_bytes(it).into());
        list.push(Variable { line, name, value });
    }

    /// A job would take the other line's lock for a run of its own, and skip its occurrence.
    fn refuse_locks_named_like_jobs(&mut self, names: &BTreeMap<String, usize>) {
        self.jobs.retain(|job| {
            let taken = job.run.also.iter().find_map(|it| names.get_key_value(it));
            let Some((name, line)) = taken else {
                return true;
            };
            let message = format!(
                "--also {} is the name of the job in line {line}",
                word(name)
            );
            let hint = "give both lines --also with a name that is no job's";
            self.errors.push(Finding::new(job.line, message, hint));
            false
        });
        self.errors.sort_by_key(|it| it.line);
    }
}

/// Parses a job's name and options with the definition of `leasehold run`.
pub(super) struct Options(clap::Command);

impl Options {
    pub(super) fn new() -> Self {
        let command = clap::Command::new("run").no_binary_name(true);
        Self(Run::augment_args(command).disable_help_flag(true))
    }

    pub(super) fn parse(&mut self, arguments: &[String]) -> Result<(Run, Cron), Problem> {
        let words = arguments.iter().map(String::as_str).chain(["--", "sh"]);
        let matches = self.0.try_get_matches_from_mut(words);
        let run = matches.and_then(|it| Run::from_arg_matches(&it));
        let run = run.map_err(|error| {
            let mut problem = usage::problem(&error, Scheme::Ask);
            problem.hint = (problem.hint).map(|it| it.replace("leasehold --help", FORM));
            problem
        })?;
        let cron = run.schedule.cron()?;
        let cron = cron.ok_or_else(|| Problem::usage("the job has no schedule"))?;
        Ok((run, cron))
    }

    fn job(&mut self, line: usize, entry: &Entry<'_>, zone: Option<&str>) -> Result<Job, Problem> {
        let refuse = |message: &str, hint: &str| Err(Problem::usage(message).hint(hint));
        if entry.schedule == "@reboot" {
            let hint = "move it to the host's own crontab";
            return refuse("@reboot concerns one host, and has no schedule", hint);
        }
        let Some(annotation) = entry.annotation else {
            let hint = "put `# leasehold: NAME` above it, or let leasehold crontab import do so";
            return refuse("the job has no name", hint);
        };
        let Some(mut arguments) = words(annotation) else {
            let hint = "write `# leasehold: NAME [OPTIONS]` in UTF-8, with quotes as in a shell";
            return refuse("the comment above the job has no valid name", hint);
        };
        if let Some(problem) = hidden_option(annotation, &arguments) {
            return Err(problem);
        }
        if !has_option(&arguments, "--timezone") {
            let Some(zone) = zone else {
                let hint = "put a line such as CRON_TZ=Europe/Berlin or CRON_TZ=UTC above it";
                return refuse("the job has no time zone", hint);
            };
            arguments.push(format!("--timezone={zone}"));
        }
        arguments.push(format!("--cron={}", entry.schedule));
        let (run, cron) = self.parse(&arguments)?;
        if run.schedule.now || run.holding.conflict_exit_code.is_some() {
            return refuse(
                "--now and -E do not apply to a crontab",
                "remove the option",
            );
        }
        let (command, input) = syntax::split_input(entry.command);
        let percents = |text: &[u8]| text.iter().filter(|&&it| it == b'%').count();
        let is_cut = percents(&command) < percents(entry.command);
        // The last newline may be cron's addition.
        if input.strip_suffix(b"\n").unwrap_or(&input).len() > MAX_INPUT {
            let hint = "read it from a file, or write \\% for a literal %";
            return refuse("the input after % is longer than 4 KiB", hint);
        }
        Ok(Job {
            line,
            arguments,
            run,
            cron,
            command,
            input,
            is_cut,
            tolerated_ttl: OnceLock::new(),
        })
    }
}

const FORM: &str = "leasehold run --help for the options that can follow the name";

/// An annotation's name and options.
pub(super) fn words(annotation: &[u8]) -> Option<Vec<String>> {
    let words = shlex::split(str::from_utf8(annotation).ok()?)?;
    let has_name = words.first().is_some_and(|it| !it.starts_with('-'));
    (has_name && !words.iter().any(|it| it == "--")).then_some(words)
}

/// The error for an `annotation` that seems to have more options than its `arguments`. An invisible
/// character in a name or a value only gets advice, because such a job works.
fn hidden_option(annotation: &[u8], arguments: &[String]) -> Option<Problem> {
    let options = |words: &[String]| words.iter().filter(|it| it.starts_with("--")).count();
    let shown = words(invisible::as_shown(annotation).as_bytes())?;
    invisible::find("the comment above the job", annotation)
        .filter(|_| options(&shown) > options(arguments))
}

pub(super) fn has_option(words: &[String], option: &str) -> bool {
    words.iter().any(|it| it.split('=').next() == Some(option))
}
