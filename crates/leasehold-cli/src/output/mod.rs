//! The one place that prints: stdout is data, stderr is talk.

use std::{
    fmt::Write as _,
    io::{self, Write as _},
};

use serde_json::{Map, Value};

pub(crate) use self::{
    reporter::{Format, Level, Reporter, Stream, is_log, keep_log},
    screen::{Key, Screen},
};

pub(crate) mod events;
mod reporter;
mod screen;

use crate::exit::Problem;

/// Prints `text` to stdout, as it is. `false` when nobody reads it any more, which is no error:
/// the reader of `leasehold list | head -1` has seen enough.
///
/// # Errors
///
/// Stdout cannot be written to for another reason, such as a full disk.
pub(crate) fn print(text: &str) -> io::Result<bool> {
    print_bytes(text.as_bytes())
}

fn print_bytes(bytes: &[u8]) -> io::Result<bool> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

/// Prints `text`, which is what the command is for.
///
/// # Errors
///
/// Stdout cannot be written to. That nobody reads it any more is no error.
pub(crate) fn data(text: &str) -> Result<(), Problem> {
    bytes(text.as_bytes())
}

/// As [`data`], in any encoding.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Problem> {
    match print_bytes(bytes) {
        Ok(_) => Ok(()),
        Err(error) => Err(Problem::usage(format!("cannot write to stdout: {error}"))),
    }
}

/// Prints `object` in one line, with the version of its form.
///
/// # Errors
///
/// As [`data`].
pub(crate) fn json(object: Map<String, Value>) -> Result<(), Problem> {
    let mut whole = Map::new();
    whole.insert("version".into(), 1.into());
    whole.extend(object);
    data(&format!("{}\n", Value::Object(whole)))
}

/// `text` with control characters spelt out. What comes from a store was written by anyone, and a
/// terminal obeys some characters.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() || is_invisible(c) {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "{}", c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// `name` as one word of a shell command line: what is printed can be pasted, whatever is in it.
pub(crate) fn word(name: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:@%+,=".contains(c);
    let is_unseen = |c: char| c.is_control() || is_invisible(c) || (c.is_whitespace() && c != ' ');
    if name.contains(is_unseen) {
        let mut word = String::from("$'");
        for c in name.chars() {
            // Writing to a string cannot fail.
            let _ = match c {
                '\'' | '\\' => write!(word, "\\{c}"),
                c if is_unseen(c) => write!(word, "\\U{:08x}", u32::from(c)),
                c => write!(word, "{c}"),
            };
        }
        word + "'"
    } else if !name.is_empty() && name.chars().all(is_plain) {
        name.into()
    } else {
        format!("'{}'", name.replace('\'', "'\\''"))
    }
}

/// Puts `name` in place of `NAME` in the commands of `hint`, so that it is never taken for an
/// option. `NAME` must be the value of `--force`, or a command's last word.
pub(crate) fn with_name(hint: &str, name: &str) -> String {
    let mut hint = hint.to_owned();
    if name.starts_with('-') {
        hint = hint.replace("--force NAME", "--force=NAME");
        hint = hint.replace(" NAME", " -- NAME");
    }
    hint.replace("NAME", &word(name))
}

/// The lock `name` in a sentence.
pub(crate) fn lock(name: &str) -> String {
    match word(name) {
        word if word == name => format!("lock \"{name}\""),
        word => format!("lock {word}"),
    }
}

/// Characters that change the order or the look of those around them, or have none.
const fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{e0000}'..='\u{e0fff}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_printed_as_a_shell_reads_them() {
        for (name, printed) in [
            ("job/42:é", "job/42:é"),
            ("job ", "'job '"),
            ("$HOME's", "'$HOME'\\''s'"),
            ("a\u{200b}'b", "$'a\\U0000200b\\'b'"),
            ("a\u{a0}", "$'a\\U000000a0'"),
        ] {
            assert_eq!(word(name), printed);
        }
        assert_eq!(lock("job"), "lock \"job\"");
        assert_eq!(lock("job "), "lock 'job '");
    }

    #[test]
    fn a_name_in_a_command_is_never_an_option() {
        let hint = "see status NAME, or release --force NAME --yes";
        assert_eq!(
            with_name(hint, "a b"),
            "see status 'a b', or release --force 'a b' --yes"
        );
        assert_eq!(
            with_name(hint, "--all"),
            "see status -- --all, or release --force=--all --yes"
        );
    }

    #[test]
    fn what_a_terminal_would_obey_is_spelt_out() {
        assert_eq!(escape("job é/42"), "job é/42");
        assert_eq!(
            escape("\x1b[2Jx\r\n\u{9b}\u{202e}"),
            "\\u{1b}[2Jx\\r\\n\\u{9b}\\u{202e}"
        );
    }
}
