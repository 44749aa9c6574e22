//! The lines of a crontab, read as Debian's cron reads them. Commands and values stay bytes.
//!
//! No error quotes its line, which may contain a password.

use std::{mem, sync::LazyLock};

use clap::Args;
use leasehold::Cron;

use super::invisible;
use crate::{cli::Run, exit::Problem};

pub(super) const BOM: &[u8] = "\u{feff}".as_bytes();
pub(super) const ANNOTATION: &str = "leasehold:";
/// In a comment, it precedes the name of a guess that is wrong for the line below.
pub(super) const ACCEPT: &str = "accept:";

pub(super) struct Line<'a> {
    /// From 1.
    pub(super) number: usize,
    /// With its line ending.
    pub(super) raw: &'a [u8],
    pub(super) kind: Kind<'a>,
    /// The guesses that the comments above this job or variable accept.
    pub(super) accepted: Vec<&'a [u8]>,
}

pub(super) enum Kind<'a> {
    /// A blank line, a comment or an annotation.
    Ignored,
    Variable(&'a [u8], &'a [u8]),
    Job(Entry<'a>),
    Invalid(Problem),
    /// It looks like a comment or a blank line, and has an invisible character that deserves a note.
    Noted(Problem),
    Hidden(HiddenVariable),
    /// A comment between an annotation and its job that begins with one of a job's options.
    StrayOptions,
}

/// A line that looks like a variable, but does not set it because of an invisible character.
pub(super) struct HiddenVariable {
    pub(super) name: String,
    value: String,
    pub(super) problem: Problem,
}

impl HiddenVariable {
    /// Whether the line would change nothing, because the variable has its value anyway.
    pub(super) fn repeats(&self, effective: &[u8]) -> bool {
        invisible::as_shown(effective).trim() == self.value.trim()
    }
}

pub(super) struct Entry<'a> {
    pub(super) schedule: String,
    /// The rest of the line, with any `%`.
    pub(super) command: &'a [u8],
    /// What follows `# leasehold:` above it.
    pub(super) annotation: Option<&'a [u8]>,
}

pub(super) fn lines(text: &[u8]) -> Vec<Line<'_>> {
    let text = text.trim_prefix(BOM);
    let mut lines: Vec<Line<'_>> = Vec::new();
    let mut pending: Option<(usize, &[u8])> = None;
    // A job keeps its comments if a variable comes between them, like its annotation.
    let (mut for_job, mut for_variable) = (Vec::new(), Vec::new());
    let unused = || {
        let hint = "put it above the job's line, or remove it";
        Kind::Invalid(Problem::usage("this name belongs to no job").hint(hint))
    };
    for (index, raw) in text.split_inclusive(|&it| it == b'\n').enumerate() {
        let content = content(raw);
        let kind = if let Some(comment) = content.strip_prefix(b"#") {
            for_job.extend(accepted_guesses(comment));
            for_variable.extend(accepted_guesses(comment));
            if let Some(annotation) = annotation(comment) {
                if let Some((earlier, _)) = pending.replace((index, annotation)) {
                    lines[earlier].kind = unused();
                }
                Kind::Ignored
            } else if pending.is_some() && begins_with_option(comment) {
                Kind::StrayOptions
            } else {
                if (pending.is_some() || !for_job.is_empty()) && is_disabled_job(comment) {
                    pending = None;
                    for_job.clear();
                }
                let note = pending.and_then(|_| hidden_disabled_job(comment));
                let error = hidden_annotation(comment).map(Kind::Invalid);
                error.or(note.map(Kind::Noted)).unwrap_or(Kind::Ignored)
            }
        } else if content.trim_ascii().is_empty() {
            Kind::Ignored
        } else if let Some(variable) = variable(content) {
            variable
        } else {
            let annotation = pending.take().map(|it| it.1);
            entry(content).map_or_else(Kind::Invalid, |it| Kind::Job(Entry { annotation, ..it }))
        };
        let (number, kind) = (index + 1, disguised(content, &kind).unwrap_or(kind));
        let accepted = match kind {
            Kind::Job(_) => mem::take(&mut for_job),
            Kind::Variable(..) => mem::take(&mut for_variable),
            _ => Vec::new(),
        };
        lines.push(Line {
            number,
            raw,
            kind,
            accepted,
        });
    }
    if let Some((last, _)) = pending {
        lines[last].kind = unused();
    }
    lines
}

/// The jobs among `lines`, each with its line number.
pub(super) fn entries<'a>(lines: &'a [Line<'a>]) -> impl Iterator<Item = (usize, &'a Entry<'a>)> {
    lines.iter().filter_map(|line| match &line.kind {
        Kind::Job(entry) => Some((line.number, entry)),
        _ => None,
    })
}

/// What the shell gets of `command`, for guesses about it.
pub(super) fn shell_text(command: &[u8]) -> String {
    String::from_utf8_lossy(&split_input(command).0).into()
}

/// The command for the shell, and its input: what follows the first unescaped `%`.
pub(super) fn split_input(text: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let (mut command, mut input, mut bytes) = (Vec::new(), Vec::new(), text.iter().copied());
    while let Some(byte) = bytes.next() {
        match byte {
            b'%' => break,
            b'\\' => match bytes.next() {
                Some(escaped @ (b'%' | b'\\')) => command.push(escaped),
                other => command.extend([byte].into_iter().chain(other)),
            },
            _ => command.push(byte),
        }
    }
    // In the input, a backslash escapes only `%`.
    let mut bytes = bytes.peekable();
    while let Some(byte) = bytes.next() {
        input.push(match byte {
            b'%' => b'\n',
            b'\\' => bytes.next_if_eq(&b'%').unwrap_or(byte),
            _ => byte,
        });
    }
    // Cron adds a newline unless the last byte before any trailing backslashes is one.
    let last = input.iter().rfind(|&&it| it != b'\\');
    if last.is_some_and(|&it| it != b'\n') {
        input.push(b'\n');
    }
    (command, input)
}

/// The first word of `text`, and what follows the blanks after it.
pub(super) fn split_word(text: &[u8]) -> (&[u8], &[u8]) {
    let end = text.iter().position(is_blank).unwrap_or(text.len());
    (&text[..end], skip_blanks(&text[end..]))
}

/// A line without its indentation and its line ending.
pub(super) fn content(raw: &[u8]) -> &[u8] {
    let end = raw.iter().rposition(|it| !b"\r\n".contains(it));
    skip_blanks(&raw[..end.map_or(0, |it| it + 1)])
}

const fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

fn skip_blanks(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|it| is_blank(it)).count()..]
}

fn annotation(comment: &[u8]) -> Option<&[u8]> {
    let (word, rest) = skip_blanks(comment).split_at_checked(ANNOTATION.len())?;
    word.eq_ignore_ascii_case(ANNOTATION.as_bytes())
        .then_some(rest)
}

fn accepted_guesses(comment: &[u8]) -> impl Iterator<Item = &[u8]> {
    let words = comment.split(|it| b" \t#,;.".contains(it));
    words.filter_map(|it| it.strip_prefix(ACCEPT.as_bytes()))
}

/// Another program's option, such as rsync's `--delete`, may begin a remark.
fn begins_with_option(comment: &[u8]) -> bool {
    static RUN: LazyLock<clap::Command> =
        LazyLock::new(|| Run::augment_args(clap::Command::new("run")));
    let (word, _) = split_word(skip_blanks(comment));
    let Some(option) = word.strip_prefix(b"--") else {
        return false;
    };
    let name = option.split(|&it| it == b'=').next();
    (RUN.get_arguments()).any(|it| it.get_long().map(str::as_bytes) == name)
}

/// The error for a comment that only looks like an annotation.
fn hidden_annotation(comment: &[u8]) -> Option<Problem> {
    annotation(invisible::as_shown(comment).as_bytes())?;
    invisible::find("the comment that names a job", comment)
}

/// The note for a comment that only looks like a disabled job, and so does not keep its name.
fn hidden_disabled_job(comment: &[u8]) -> Option<Problem> {
    let part = "the name above passes to the next job, because this comment";
    invisible::find(part, comment)
        .filter(|_| is_disabled_job(invisible::as_shown(comment).as_bytes()))
}

/// What a `line` looks like, if an invisible character has made it an invalid line or a variable
/// with another name.
fn disguised(line: &[u8], kind: &Kind<'_>) -> Option<Kind<'static>> {
    let start = match kind {
        Kind::Variable(name, _) => *name,
        Kind::Invalid(_) if !line.starts_with(b"#") => line.split(|&it| it == b'=').next()?,
        _ => return None,
    };
    let problem = invisible::find("the line", start)?;
    let shown = invisible::as_shown(line);
    if shown.is_empty() || shown.starts_with('#') {
        return Some(match annotation(shown.trim_start_matches('#').as_bytes()) {
            Some(_) => Kind::Invalid(problem),
            None => Kind::Noted(problem),
        });
    }
    match variable(shown.trim_start_matches("export ").as_bytes()) {
        Some(Kind::Variable(name, value)) => {
            let [name, value] = [name, value].map(|it| String::from_utf8_lossy(it).into());
            Some(Kind::Hidden(HiddenVariable {
                name,
                value,
                problem,
            }))
        }
        _ => matches!(kind, Kind::Variable(..)).then_some(Kind::Invalid(problem)),
    }
}

/// A job that was commented out keeps its name, which must not pass to the next line.
fn is_disabled_job(comment: &[u8]) -> bool {
    let text = &comment[comment.iter().take_while(|it| b"# \t".contains(it)).count()..];
    entry(text).is_ok_and(|it| it.schedule == "@reboot" || Cron::new(&it.schedule, "UTC").is_ok())
}

fn variable(line: &[u8]) -> Option<Kind<'_>> {
    let equals = line.iter().position(|&it| it == b'=')?;
    let name = line[..equals].trim_ascii_end();
    let name = unquote(name).or((!name.iter().any(is_blank)).then_some(name))?;
    let value = line[equals + 1..].trim_ascii();
    let value = match value {
        [quote @ (b'"' | b'\''), ..] => unquote(value).filter(|it| !it.contains(quote)),
        _ => Some(value),
    };
    Some(match value.map(<[u8]>::trim_ascii_end) {
        // Cron also removes trailing blanks within the quotes, and a second pair of quotes.
        Some(value) if !name.is_empty() => Kind::Variable(name, unquote(value).unwrap_or(value)),
        _ => Kind::Invalid(Problem::usage("invalid variable").hint(
            "write NAME=value; quotes must enclose the whole value, and no comment may follow it",
        )),
    })
}

fn unquote(text: &[u8]) -> Option<&[u8]> {
    match text {
        [first @ (b'"' | b'\''), inner @ .., last] if first == last => Some(inner),
        _ => None,
    }
}

fn entry(line: &[u8]) -> Result<Entry<'_>, Problem> {
    let refuse = |message: &str, hint: &str| Err(Problem::usage(message).hint(hint));
    let count = match line {
        [b'@', ..] => 1,
        [b'0'..=b'9' | b'*' | b'?', ..] => 5,
        [b'"' | b'\'', b'@' | b'0'..=b'9' | b'*', ..] => {
            return refuse("the schedule is in quotes", "remove them");
        }
        _ if line.starts_with(b"export ") => {
            return refuse("a crontab has no export", "write NAME=value");
        }
        _ => {
            let hint = "a job begins with its schedule, a variable is NAME=value, and a comment \
                        begins with #; a command cannot continue on the next line";
            let invisible = invisible::find("the line", split_word(line).0);
            return invisible.map_or_else(|| refuse("neither a job nor a variable", hint), Err);
        }
    };
    let (mut fields, mut command) = (Vec::new(), line);
    while fields.len() < count {
        let (field, rest) = split_word(command);
        if let Some(problem) = invisible::find("the schedule", field) {
            return Err(problem);
        }
        let is_field = |it: &u8| it.is_ascii_alphanumeric() || b"@*/,-#?~".contains(it);
        if matches!(field, [] | [b'-' | b'/', ..]) || !field.iter().all(is_field) {
            let hint = "give minute, hour, day of month, month and weekday, separated by spaces \
                        or tabs, and then the command";
            return refuse("the schedule has fewer than five fields", hint);
        }
        fields.push(String::from_utf8_lossy(field));
        command = rest;
    }
    let is_numeric = |it: &u8| it.is_ascii_digit() || b"*/,-?".contains(it);
    match split_word(command).0 {
        [] => refuse("the job has no command", "add it after the schedule"),
        word if count == 5 && word.iter().all(is_numeric) => refuse(
            "the schedule has more than five fields",
            "remove the seconds, which come first, or the year",
        ),
        _ => Ok(Entry {
            schedule: fields.join(" "),
            command,
            annotation: None,
        }),
    }
}
