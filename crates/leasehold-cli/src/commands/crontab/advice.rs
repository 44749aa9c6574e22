//! What `import` and `check` say about lines that are valid, but will not do what their author
//! expects. No finding quotes a command, which may contain a password.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    env::split_paths,
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use nix::unistd::User;

use super::{
    file::{Crontab, Finding, Job, Options},
    home, invisible, mistakes, pipelines, shell, syntax,
};
use crate::{
    env,
    exit::Problem,
    output::{escape, word},
};

pub(super) const OVERLAP_HINT: &str = "keep the application's own locks, such as those of \
    withoutOverlapping or preventOverlapping, in a store that the hosts share";

const PERCENT_HINT: &str = "write \\% for a literal %";

const PIPELINE_HINT: &str = "put `set -o pipefail;` before the pipeline, set SHELL=/bin/bash, and \
    replace any sh -c with bash -c; such a failure then also skips a step behind &&";

const DATE_HINT: &str = "replace the test with a schedule that ends in `* * mon#1` for the first \
    Monday, or in `L * *` for the last day of the month, or write `if TEST; then COMMAND; fi`";

/// The `LEASEHOLD_*` variables that a crontab can set.
const SETTINGS: [&str; 6] = [
    env::URL,
    env::PREFIX,
    env::SCHEMA,
    env::TOKEN_BASE,
    env::USER,
    env::ON_FAILURE,
];

/// A shell is asked only in these folders, so that a file cannot make `check` run its own program.
const SHELL_FOLDERS: [&str; 4] = ["/bin", "/usr/bin", "/usr/local/bin", "/opt/homebrew/bin"];

#[derive(Default)]
pub(super) struct Advice {
    /// What cannot work.
    pub(super) errors: Vec<Finding>,
    /// What has no effect.
    pub(super) warnings: Vec<Finding>,
    /// What may be intended.
    pub(super) notes: Vec<Finding>,
}

impl Advice {
    pub(super) fn about(crontab: &Crontab, source: &Path) -> Self {
        let mut advice = Self::default();
        advice.errors.extend(home::find_missing(crontab));
        advice.errors.extend(mistakes::find(crontab));
        advice.variables(crontab);
        advice.notes.extend(Self::invisible_characters(crontab));
        advice.lock_files(crontab);
        advice.programs(crontab, source);
        for job in &crontab.jobs {
            advice.syntax(crontab, job);
            advice.meaning(job);
            advice.status(crontab, job);
        }
        advice.notes.sort_by_key(|it| it.line);
        advice
    }

    fn note(&mut self, job: &Job, message: impl Into<String>, hint: impl Into<String>) {
        self.notes.push(Finding::new(job.line, message, hint));
    }

    fn variables(&mut self, crontab: &Crontab) {
        let homes = crontab.variables.iter().filter(|it| it.name == env::HOME);
        for variable in homes.filter(|it| !Path::new(&it.value).is_dir()) {
            let message = "HOME is no directory on this host";
            let hint = "the jobs below it fail on each host that lacks it";
            self.notes.push(Finding::new(variable.line, message, hint));
        }
        let delays = crontab
            .variables
            .iter()
            .filter(|it| it.name == "RANDOM_DELAY");
        for variable in delays.filter(|it| !it.value.is_empty() && it.value != "0") {
            let message = "RANDOM_DELAY is not followed, so each line starts at its scheduled time";
            let hint = "to spread the load, give the lines different minutes";
            self.notes.push(Finding::new(variable.line, message, hint));
        }
        // The debug log is a setting of the commands, if they use a language package.
        let is_known =
            |name: &OsStr| name == "LEASEHOLD_DEBUG" || SETTINGS.iter().any(|it| name == *it);
        for setting in crontab.settings.iter().filter(|it| !is_known(&it.name)) {
            let message = format!(
                "{} is no setting of a crontab",
                escape(&setting.name.to_string_lossy())
            );
            let hint = format!(
                "the settings are {}; options such as --ttl follow a job's name",
                SETTINGS.join(", ")
            );
            self.errors.push(Finding::new(setting.line, message, hint));
        }
    }

    /// These stop no job, but a line, a command or a name is not what it seems to be.
    pub(super) fn invisible_characters(crontab: &Crontab) -> Vec<Finding> {
        let lines = crontab.notes.iter().map(|it| (it.line, &it.problem));
        let settings = (crontab.hidden_settings.iter()).map(|(line, it)| (*line, &it.problem));
        let mut notes = Vec::from_iter(lines.chain(settings).map(|(line, problem)| {
            let problem = problem.clone();
            Finding { line, problem }
        }));
        let mut check = |line, part, text: &[u8]| {
            let finding = invisible::find(part, text).map(|problem| Finding { line, problem });
            notes.extend(finding);
        };
        for variable in crontab.variables.iter().chain(&crontab.settings) {
            check(
                variable.line,
                "the variable's value",
                variable.value.as_bytes(),
            );
        }
        for job in &crontab.jobs {
            let arguments = job.arguments.concat();
            check(job.line, "the comment above the job", arguments.as_bytes());
            check(job.line, "the command", &job.command);
            check(job.line, "the command's input", &job.input);
        }
        notes
    }

    /// Lines that share a lock file would overlap on different hosts.
    fn lock_files(&mut self, crontab: &Crontab) {
        let jobs = &crontab.jobs;
        let guess = |finding| crontab.guess("lock-file", finding);
        let commands = Vec::from_iter(jobs.iter().map(|it| String::from_utf8_lossy(&it.command)));
        let lines = || jobs.iter().zip(commands.iter().map(|it| &**it));
        let wrapped = Vec::from_iter(commands.iter().map(|it| shell::wrapped_commands(it)));
        let nested = jobs.iter().zip(&wrapped);
        let nested = nested.flat_map(|(job, all)| all.iter().map(move |it| (job, &**it)));
        let shared = shell::shared_lock_files(nested, shell::lock_file);
        for (file, users) in shell::shared_lock_files(lines(), shell::lock_file) {
            let lock = lock_for(file, shared.get(file).unwrap_or(&users), jobs);
            let errors = unshared(&users, &users[..1], &lock, "uses");
            self.errors.extend(errors.into_iter().filter_map(guess));
        }
        for (file, users) in shell::shared_lock_files(lines(), shell::apparent_lock_file) {
            let lock = lock_for(file, &users, jobs);
            let notes = unshared(&users, &users, &lock, "seems to use");
            self.notes.extend(notes.into_iter().filter_map(guess));
        }
        // An inner lock file is only a note, because `import` adds no `--also` for it.
        let notes = shared
            .iter()
            .flat_map(|(file, users)| unshared(users, users, &lock_for(file, users, jobs), "uses"));
        for note in notes.filter_map(guess) {
            let is_same =
                |it: &Finding| it.line == note.line && it.problem.hint == note.problem.hint;
            if !self.errors.iter().chain(&self.notes).any(is_same) {
                self.notes.push(note);
            }
        }
        // Once for the file, because it is mostly harmless.
        let mut alone = lines().filter(|it| it.0.run.also.is_empty());
        if let Some((job, wrapper)) = alone.find_map(|it| Some((it.0, shell::lock_wrapper(it.1)?)))
        {
            let hint = match job.run.schedule.allow_overlap {
                true => "remove either that or --allow-overlap",
                false => {
                    "a job never overlaps itself, so remove it unless something else uses its lock"
                }
            };
            self.note(
                job,
                format!("{wrapper} excludes other processes only on its own host"),
                hint,
            );
        }
        self.overruns(jobs, &commands);
    }

    /// The job's own lock is taken first, so a wrapper such as `flock -n` no longer sees an overrun.
    fn overruns(&mut self, jobs: &[Job], commands: &[Cow<'_, str>]) {
        let wrappers = shell::skipping_wrappers(commands.iter().map(|it| &**it));
        for (job, wrapper) in jobs.iter().zip(wrappers) {
            let schedule = &job.run.schedule;
            if let Some(wrapper) = wrapper
                && !schedule.skip_if_busy
                && !schedule.allow_overlap
            {
                let message = format!(
                    "{wrapper} skips a run while its lock is busy, but a job waits, and fails at its deadline"
                );
                self.note(job, message, "add --skip-if-busy after the job's name");
            }
        }
    }

    /// A user whom this host does not know looks like a missing program, and some users have the
    /// name of a program.
    fn programs(&mut self, crontab: &Crontab, source: &Path) {
        const HINT: &str = "if it is a user, import the original again with --user";
        let had_users = crontab.settings.iter().any(|it| it.name == env::USER);
        let is_system = source.parent().is_some_and(|it| it.ends_with("cron.d"))
            || source == Path::new("/etc/crontab");
        let mut seen = BTreeSet::new();
        for job in &crontab.jobs {
            let command = job.command.strip_prefix(pipelines::PIPEFAIL.as_bytes());
            let (first, rest) = syntax::split_word(command.unwrap_or(&job.command));
            let is_plain = |it: &u8| it.is_ascii_alphanumeric() || b"_-".contains(it);
            let [name, second] = [first, syntax::split_word(rest).0].map(String::from_utf8_lossy);
            if !first.iter().all(is_plain) || rest.is_empty() || shell::is_builtin(&name) {
                continue;
            }
            let path = crontab
                .value_of(job, "PATH")
                .map(|it| split_paths(it).collect());
            let path: Vec<_> = path.unwrap_or_else(env::search_path);
            let has_command =
                shell::is_builtin(&second) || second.contains('/') && !Path::new(&*second).is_dir();
            let message = if !is_program(&name, &path) {
                format!("{name} is not in this host's PATH")
            } else if !had_users && (is_system || has_command && is_user(&name)) {
                format!("{name} is run as a program, but may be a user")
            } else {
                continue;
            };
            if seen.insert(name) {
                self.note(job, message, HINT);
            }
        }
    }

    fn syntax(&mut self, crontab: &Crontab, job: &Job) {
        let shell = Path::new(crontab.shell_of(job));
        // Its start-up file can change what bash accepts.
        let is_configured = ["BASH_ENV", "BASHOPTS"]
            .iter()
            .any(|it| crontab.value_of(job, it).is_some());
        let hint = match job.is_cut {
            true => format!("an unescaped % ends the command, so {PERCENT_HINT}"),
            false => "check its quotes and brackets, and set SHELL if it needs bash".into(),
        };
        if !is_configured && rejects(shell, &job.command) {
            // The hosts' sh may be bash.
            let is_certain =
                !shell.ends_with("sh") || rejects(Path::new("/bin/bash"), &job.command);
            let findings = if is_certain {
                &mut self.errors
            } else {
                &mut self.notes
            };
            let message = format!("{} finds a syntax error in the command", shell.display());
            findings.push(Finding::new(job.line, message, hint));
        } else if job.is_cut && !shell::expects_input(&String::from_utf8_lossy(&job.command)) {
            let message = "an unescaped % ends the command, and the rest is its input";
            self.note(job, message, PERCENT_HINT);
        }
    }

    fn meaning(&mut self, job: &Job) {
        let command = &String::from_utf8_lossy(&job.command);
        let (line, overlaps) = (job.line, job.run.schedule.allow_overlap);
        let schedule = job.cron.advice().map(Problem::usage);
        self.notes
            .extend(schedule.map(|problem| Finding { line, problem }));
        if shell::calls_leasehold(command) {
            let hint = "if that schedules the job, move its name and options into the comment, and \
                        keep only the command";
            self.note(job, "the command calls leasehold", hint);
        }
        if let Some(framework) = shell::dispatcher(command)
            && !overlaps
            && shell::lock_wrapper(command).is_none()
            && can_overlap(job)
        {
            let message =
                format!("one long task of {framework} makes it lose the tasks of the next minutes");
            self.note(job, message, format!("add --allow-overlap; {OVERLAP_HINT}"));
        }
    }

    /// An exit status that does not say whether the work was done.
    fn status(&mut self, crontab: &Crontab, job: &Job) {
        let command = String::from_utf8_lossy(&job.command);
        let command = shell::without_comment(&command);
        let mut guess = |name, message, hint| {
            let finding = Finding::new(job.line, message, hint);
            self.notes.extend(crontab.guess(name, finding));
        };
        if shell::tests_date(command) {
            let message = "the command tests the date, so the job fails on the days without work";
            guess("date", message, DATE_HINT);
        }
        if shell::ends_in_filter(command) {
            let message = "the command ends in grep, so the job fails whenever that prints nothing";
            let hint = "remove the filter, because || true would hide the command's failures too";
            guess(pipelines::GUESS, message, hint);
        } else if pipelines::hides_failure(command) {
            let message = "a pipeline succeeds even if a command before its last one fails";
            guess(pipelines::GUESS, message, PIPELINE_HINT);
        }
    }
}

/// Whether the options of `job` go together with `--allow-overlap`.
fn can_overlap(job: &Job) -> bool {
    let arguments = [&job.arguments[..], &["--allow-overlap".into()]].concat();
    Options::new().parse(&arguments).is_ok()
}

/// The `users` of a lock file that share no `--also` with an earlier line among `others`.
fn unshared(users: &[&Job], others: &[&Job], lock: &str, verb: &str) -> Vec<Finding> {
    let hint = format!("give both lines --also {}", word(lock));
    let findings = users.iter().filter_map(|job| {
        let mut earlier = others.iter().take_while(|it| it.line < job.line);
        let other =
            earlier.find(|other| !job.run.also.iter().any(|it| other.run.also.contains(it)))?;
        let message = format!(
            "line {} {verb} the same lock file, which excludes only on one host",
            other.line
        );
        Some(Finding::new(job.line, message, &hint))
    });
    findings.collect()
}

/// The lock that replaces `file`: the one that `import` has given to some of its `users`, or else
/// a new one in their namespace. Among all `jobs`, another file may have the same base name.
fn lock_for(file: &str, users: &[&Job], jobs: &[Job]) -> String {
    let base = shell::lock_name(file);
    let has_namesake = |job: &Job| {
        let command = String::from_utf8_lossy(&job.command);
        users.iter().all(|it| it.run.name != job.run.name)
            && shell::lock_file(&command)
                .is_some_and(|it| it != file && shell::lock_name(it) == base)
    };
    let is_taken = |lock: &String| {
        jobs.iter()
            .any(|it| it.run.also.contains(lock) && has_namesake(it))
    };
    let mut locks = users.iter().flat_map(|it| &it.run.also);
    // `import` can append a hash or a number.
    if let Some(lock) = locks.find(|it| split_namespace(it).1.starts_with(&base) && !is_taken(it)) {
        return lock.clone();
    }
    let namespace = split_namespace(&users[0].run.name).0;
    let mut lock = match users.iter().all(|it| it.run.name.starts_with(namespace)) {
        true => format!("{namespace}{base}"),
        false => base.clone(),
    };
    while is_taken(&lock) {
        lock.push_str("-2");
    }
    lock
}

/// The namespace of `name` with its dot, and the rest.
fn split_namespace(name: &str) -> (&str, &str) {
    name.split_at(name.rfind('.').map_or(0, |it| it + 1))
}

pub(super) fn is_user(name: &str) -> bool {
    User::from_name(name).is_ok_and(|it| it.is_some())
}

pub(super) fn is_program(name: &str, path: &[PathBuf]) -> bool {
    path.iter().any(|it| it.join(name).is_file())
}

/// Whether `shell` is the system's sh, dash or bash, and finds a syntax error. It runs nothing.
fn rejects(shell: &Path, command: &[u8]) -> bool {
    let is_known = ["sh", "dash", "bash"].iter().any(|name| {
        SHELL_FOLDERS
            .iter()
            .any(|it| shell == Path::new(it).join(name))
    });
    let ask = || {
        let mut parser = Command::new(shell);
        parser
            .args(["-n", "-c", "--"])
            .arg(OsStr::from_bytes(command));
        parser.env_clear().stdin(Stdio::null()).output()
    };
    is_known && ask().is_ok_and(|it| it.status.code().is_some_and(|it| it != 0))
}
