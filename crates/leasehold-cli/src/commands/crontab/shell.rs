//! Guesses about a shell command, for `import` and `check`. No run depends on them.

use std::{collections::BTreeMap, path::Path};

use crate::password;

/// They prepare or test something, so a later command says more about the job.
const PRELIMINARIES: [&str; 14] = [
    ".", "[", "[[", "cd", "command", "echo", "export", "for", "if", "set", "sleep", "source",
    "test", "umask",
];
/// They run their arguments.
const LAUNCHERS: [&str; 24] = [
    "!", "bash", "bundle", "chronic", "cronic", "dash", "do", "env", "exec", "ionice", "nice",
    "node", "nohup", "perl", "php", "python", "ruby", "run", "setsid", "sh", "sudo", "then",
    "time", "timeout",
];
/// Their first argument names a task. That of another program could be a secret.
const TASK_RUNNERS: [&str; 11] = [
    "artisan", "certbot", "console", "drush", "git", "make", "manage", "occ", "rails", "rake", "wp",
];
const LOCK_WRAPPERS: [&str; 8] = [
    "flock",
    "lckdo",
    "lockf",
    "lockrun",
    "run-one",
    "setlock",
    "solo",
    "with-lock-ex",
];
/// Only so many are examined in one command.
const MAX_WRAPPERS: usize = 8;

/// With the preliminaries, what can begin a command without being a program.
const BUILTINS: [&str; 10] = [
    "case", "eval", "exec", "exit", "time", "trap", "ulimit", "unset", "until", "while",
];
/// The frameworks whose one line starts all their tasks, each with its program and argument.
const DISPATCHERS: [[&str; 3]; 3] = [
    ["Crunz", "crunz", "schedule:run"],
    ["Laravel", "artisan", "schedule:run"],
    ["Magento", "magento", "cron:run"],
];
/// Programs that crontabs commonly give the input after a `%`.
const INPUT_READERS: [&str; 12] = [
    "cat", "mail", "mailx", "mutt", "mysql", "psql", "read", "sendmail", "sqlite3", "tee", "tr",
    "wall",
];

/// A readable name for the job that runs `command`.
pub(super) fn name(command: &str) -> String {
    let command = &without_assignments(command);
    let lock_file = lock_file(command);
    let named = command.split([';', '|', '&']).find_map(|simple| {
        let mut words = words(simple).skip_while(|&it| {
            let program = stem(it).trim_end_matches(|it: char| it.is_ascii_digit());
            it.starts_with(|it: char| it.is_ascii_digit() || "-<>".contains(it))
                || (LAUNCHERS.contains(&program) && !it.contains(".s"))
                || LOCK_WRAPPERS.contains(&program)
                || Some(it) == lock_file
        });
        let path = words.next().filter(|it| !PRELIMINARIES.contains(it))?;
        let folder = Path::new(path).parent().and_then(Path::to_str).map(stem);
        let task = words.next().filter(|it| !it.starts_with(['-', '>']));
        let name = match (stem(path), folder, task) {
            (program, _, Some(task)) if TASK_RUNNERS.contains(&program) => {
                [program, task].join("-")
            }
            (program @ ("cron" | "index" | "main" | "run"), Some(folder), _) => {
                [folder, program].join("-")
            }
            (program, ..) => program.into(),
        };
        Some(slug(&name)).filter(|it| !it.is_empty())
    });
    named.unwrap_or_else(|| "job".into())
}

/// A name for the lock that replaces a lock file.
pub(super) fn lock_name(file: &str) -> String {
    slug(&format!("{}-lock", stem(file)))
}

/// The program that limits `command` to one run at a time on its host.
pub(super) fn lock_wrapper(command: &str) -> Option<&str> {
    words(command)
        .map(basename)
        .find(|it| LOCK_WRAPPERS.contains(it))
}

/// The rest of `command` from each of its lock wrappers on.
pub(super) fn wrapped_commands(command: &str) -> Vec<String> {
    let words = Vec::from_iter(words(command));
    let starts = (0..words.len()).filter(|&it| LOCK_WRAPPERS.contains(&basename(words[it])));
    starts
        .take(MAX_WRAPPERS)
        .map(|it| words[it..].join(" "))
        .collect()
}

/// For each of a crontab's `commands`, the wrapper that skips it while its lock is busy.
pub(super) fn skipping_wrappers<'a>(
    commands: impl Iterator<Item = &'a str>,
) -> Vec<Option<String>> {
    let wrapped = Vec::from_iter(commands.map(wrapped_commands));
    let shared = shared_lock_files(wrapped.iter().flatten().map(|it| ((), &**it)), lock_file);
    let wrapper = |parts: &Vec<String>| {
        let (skipping, waiting): (Vec<_>, Vec<_>) = parts.iter().partition(|it| skips_if_busy(it));
        // `--skip-if-busy` would also skip it behind another line, for which it has always waited.
        let mut files = waiting.into_iter().filter_map(|it| lock_file(it));
        if files.any(|it| shared.contains_key(it)) {
            return None;
        }
        lock_wrapper(skipping.first()?).map(String::from)
    };
    wrapped.iter().map(wrapper).collect()
}

/// Whether a step of `command` does work outside its lock wrappers, even while their locks are busy.
pub(super) fn has_unwrapped_work(command: &str) -> bool {
    const SETUP: [&str; 8] = [".", "[", "cd", "export", "set", "sleep", "source", "test"];
    let is_work = |step: &str| words(step).next().is_some_and(|it| !SETUP.contains(&it));
    outline(without_comment(command))
        .split(';')
        .any(|step| is_work(step) && lock_wrapper(step).is_none())
}

/// Whether the wrapper that begins `command` gives up on a busy lock without waiting.
fn skips_if_busy(command: &str) -> bool {
    let wrapper = lock_wrapper(command);
    let is_option = |it: &&str| match wrapper {
        // Its file is the value of an option.
        Some("lockrun") => *it != "--",
        _ => it.starts_with('-') || it.parse::<f64>().is_ok(),
    };
    let options = Vec::from_iter(words(command).skip(1).take_while(is_option));
    let has = |letter, names: &[&str]| option_value(&options, letter, names).is_some();
    let timeout = |letter, names: &[&str]| option_value(&options, letter, names);
    let is_zero = |value: &str| value.parse() == Ok(0.0_f64);
    match wrapper {
        Some("flock" | "setlock") => {
            has('n', &["nb", "nonblock"]) || timeout('w', &["timeout", "wait"]).is_some_and(is_zero)
        }
        Some("lockf") => timeout('t', &[]).is_some_and(is_zero),
        Some("lckdo") => !has('w', &[]) && !has('W', &[]),
        Some("with-lock-ex") => !has('w', &[]) && timeout('t', &[]).is_none_or(is_zero),
        Some("lockrun") => !has('W', &["wait"]),
        wrapper => wrapper.is_some(),
    }
}

/// What follows the option with this `letter` or one of these long `names`, in its word or the next.
fn option_value<'a>(options: &[&'a str], letter: char, names: &[&str]) -> Option<&'a str> {
    options.iter().enumerate().find_map(|(index, option)| {
        let attached = match option.strip_prefix("--") {
            Some(long) => names.iter().find_map(|it| long.strip_prefix(it))?,
            None => option.strip_prefix('-')?.split_once(letter)?.1,
        };
        Some(match attached {
            "" => options.get(index + 1).copied().unwrap_or_default(),
            _ => attached.trim_start_matches('='),
        })
    })
}

pub(super) fn calls_leasehold(command: &str) -> bool {
    let words = Vec::from_iter(words(command).map(basename));
    words
        .windows(2)
        .any(|it| matches!(it, ["leasehold", "run" | "crontab"]))
}

/// Whether `command` spells out a password in Leasehold's `--url`.
pub(super) fn has_password_in_url(command: &str) -> bool {
    let command = command.replace("--url=", "--url ").replace("&&", ";");
    let is_secret = |url: &str| !url.contains('$') && password::is_in(url);
    command.split([';', '|']).any(|simple| {
        let own = words(simple).skip_while(|it| basename(it) != "leasehold");
        let own = Vec::from_iter(own.take_while(|it| !["--", "-c", "--command"].contains(it)));
        own.windows(2)
            .any(|it| it[0] == "--url" && is_secret(it[1]))
    })
}

/// `command` without the comment at its end.
pub(super) fn without_comment(command: &str) -> &str {
    let start = command.replace('\t', " ").find(" #");
    let is_unquoted = |before: &&str| shlex::split(before).is_some();
    let before = start.map(|it| &command[..it]);
    before.filter(is_unquoted).unwrap_or(command)
}

pub(super) fn is_builtin(word: &str) -> bool {
    PRELIMINARIES.contains(&word) || BUILTINS.contains(&word)
}

/// The framework whose scheduler `command` runs.
pub(super) fn dispatcher(command: &str) -> Option<&'static str> {
    let runs = |[_, program, task]: &[&str; 3]| {
        let mut rest = words(command).skip_while(|it| basename(it) != *program);
        rest.any(|it| it.split('>').next() == Some(task))
    };
    DISPATCHERS.into_iter().find(runs).map(|it| it[0])
}

/// Whether the `%` that has ended `command` was probably meant to begin its input.
pub(super) fn expects_input(command: &str) -> bool {
    let last = command.rsplit(' ').next().unwrap_or_default();
    let is_format_or_url = last.ends_with(['+', '=']) || last.contains("://");
    !is_format_or_url && words(command).any(|it| INPUT_READERS.contains(&basename(it)))
}

/// Whether the status of `command` is that of a `grep` which filters its output.
pub(super) fn ends_in_filter(command: &str) -> bool {
    let command = outline(command);
    let last = command.rsplit(';').next();
    let Some((_, filter)) = last.and_then(|it| it.rsplit_once('|')) else {
        return false;
    };
    let is_quiet = |it: &str| {
        it == "--quiet" || it.starts_with('-') && !it.starts_with("--") && it.contains('q')
    };
    let program = words(filter).next().map(basename);
    matches!(program, Some("grep" | "egrep" | "fgrep")) && !words(filter).any(is_quiet)
}

/// Whether `command` does its work only on a host with a certain name.
pub(super) fn tests_hostname(command: &str) -> bool {
    command.replace("||", ";").split([';', '&']).any(|part| {
        let words = || words_of_test(part);
        let is_name = |it: &str| matches!(basename(it), "hostname" | "HOSTNAME");
        let is_test = |it: &str| matches!(it, "[" | "[[" | "test");
        let is_operator = |it: &str| matches!(it, "=" | "==" | "!=" | "=~");
        let compares =
            words().any(is_test) && words().any(is_operator) || words().any(|it| it == "case");
        let is_piped = |it: (&str, &str)| {
            it.0.split_whitespace().any(is_name) && it.1.trim_start().starts_with("grep ")
        };
        (words().any(is_name) || part.contains("uname -n")) && compares
            || part.split_once('|').is_some_and(is_piped)
    })
}

/// Whether `command` fails on the days for which a test of `date` does, because `&&` follows that.
pub(super) fn tests_date(command: &str) -> bool {
    const COMPARISONS: [&str; 11] = [
        "=", "==", "!=", "-eq", "-ne", "-lt", "-le", "-gt", "-ge", "expr", "grep",
    ];
    let is_test = |part: &str| {
        let has = |names: &[&str]| words_of_test(part).any(|it| names.contains(&basename(it)));
        has(&["date"]) && has(&COMPARISONS) && !has(&["if", "while", "until"])
    };
    let Some((conditions, _)) = command.rsplit_once("&&") else {
        return false;
    };
    conditions.split("&&").any(is_test) && !without_quoted(command).contains("||")
}

/// Also those within quotes and command substitutions.
fn words_of_test(part: &str) -> impl Iterator<Item = &str> {
    part.split(|it: char| it.is_whitespace() || "\"'`$(){}|".contains(it))
}

/// The first argument that looks like a lock file, as for a wrapper that is not known.
pub(super) fn apparent_lock_file(command: &str) -> Option<&str> {
    let is_lock = |it: &&str| {
        [".lock", ".lck"].iter().any(|end| it.ends_with(end))
            || ["/run/lock/", "/var/lock/"]
                .iter()
                .any(|folder| it.starts_with(folder))
    };
    let mut values = words(command).filter_map(|it| it.rsplit('=').next());
    values
        .find(is_lock)
        .filter(|_| lock_file(command).is_none())
}

pub(super) fn ends_in_background(command: &str) -> bool {
    let rest = command.trim_end().strip_suffix('&');
    rest.is_some_and(|it| !it.ends_with('\\')) && !words(command).any(|it| basename(it) == "setsid")
}

/// Whether `command` redirects with `&>`, which not every shell knows.
pub(super) fn redirects_both_streams(command: &str) -> bool {
    without_quoted(command).replace("&&", ";").contains("&>")
}

/// The lock files that `find` sees in several of `commands`, each with the keys of these commands.
pub(super) fn shared_lock_files<'a, K>(
    commands: impl Iterator<Item = (K, &'a str)>,
    find: fn(&str) -> Option<&str>,
) -> BTreeMap<&'a str, Vec<K>> {
    let mut files = BTreeMap::<_, Vec<K>>::new();
    for (key, command) in commands {
        if let Some(file) = find(command) {
            files.entry(file).or_default().push(key);
        }
    }
    files.retain(|_, users| users.len() > 1);
    files
}

/// `command` without quoted text, with `|` for each pipe and `;` for each other operator.
pub(super) fn outline(command: &str) -> String {
    let mut outline = without_quoted(command);
    for (operator, plain) in [
        (">&", ">"),
        ("<&", "<"),
        ("&>", ">"),
        (">|", ">"),
        ("||", ";"),
        ("|&", "|"),
    ] {
        outline = outline.replace(operator, plain);
    }
    outline.trim_end_matches([' ', '\t', ';']).replace('&', ";")
}

/// Leaves out what is in quotes or escaped, where an operator means nothing.
pub(super) fn without_quoted(command: &str) -> String {
    let (mut kept, mut quote, mut chars) = (String::new(), None, command.chars());
    while let Some(char) = chars.next() {
        match (quote, char) {
            (None | Some('"'), '\\') => drop(chars.next()),
            (None, '"' | '\'') => quote = Some(char),
            (None, _) => kept.push(char),
            (Some(_), _) => quote = quote.filter(|&it| it != char),
        }
    }
    kept
}

/// Their values may be secrets.
fn without_assignments(command: &str) -> String {
    let is_kept = |word: &String| !word.contains('=');
    let before_any = || command.split('=').take(1).map(Into::into).collect();
    let words = shlex::split(command).unwrap_or_else(before_any);
    Vec::from_iter(words.into_iter().filter(is_kept)).join(" ")
}

/// The file that a known wrapper locks.
pub(super) fn lock_file(command: &str) -> Option<&str> {
    let wrapper = lock_wrapper(command).filter(|it| !["run-one", "solo"].contains(it))?;
    let arguments = words(command)
        .skip_while(|it| basename(it) != wrapper)
        .skip(1);
    let mut values = arguments.map(|it| it.trim_prefix("--lockfile="));
    values.find(|it| !it.starts_with('-') && it.parse::<f64>().is_err())
}

pub(super) fn words(command: &str) -> impl Iterator<Item = &str> {
    let words = command.split(|it: char| it.is_whitespace() || "\"'();|&".contains(it));
    words.filter(|it| !["", "{"].contains(it))
}

pub(super) fn basename(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The file's name without its extensions.
fn stem(path: &str) -> &str {
    let mut parts = basename(path).split('.');
    parts.find(|it| !it.is_empty()).unwrap_or_default()
}

fn slug(text: &str) -> String {
    let parts = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    let slug = Vec::from_iter(parts.filter(|it| !it.is_empty())).join("-");
    slug.to_lowercase().chars().take(50).collect()
}
