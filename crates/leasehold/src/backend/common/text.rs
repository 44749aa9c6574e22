//! Text of others: what a server complains of, what another program has stored.

use std::borrow::Cow;

/// How much of a server's error text is passed on.
const SHOWN: usize = 200;

/// One line of bounded length that no terminal takes for a command.
pub(crate) fn one_line(text: &str) -> String {
    let clean = |c: char| if c.is_control() { ' ' } else { c };
    text.chars().take(SHOWN).map(clean).collect()
}

/// A foreign value as text that can be typed back: bytes that are no text, and the backslash
/// itself, become `\xHH`.
pub(crate) fn printable(value: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(value) {
        Ok(text) if !text.contains(|c: char| c.is_control() || c == '\\') => text.into(),
        _ => {
            let escape = |&byte: &u8| match byte {
                b' '..=b'~' if byte != b'\\' => char::from(byte).to_string(),
                _ => format!("\\x{byte:02x}"),
            };
            value.iter().map(escape).collect::<String>().into()
        }
    }
}
