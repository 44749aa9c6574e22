//! Literals and results. Statements are sent as text, so that one request can hold several.

use std::{fmt::Write, str::FromStr};

use super::failure::Error;

/// What one statement returned.
#[derive(Debug, Default)]
pub(super) struct ResultSet {
    pub(super) rows: Vec<Row>,
    pub(super) affected: u64,
}

/// The values of a row, as text.
#[derive(Debug, Default)]
pub(super) struct Row(pub(super) Vec<Option<Vec<u8>>>);

impl Row {
    /// `None` for NULL.
    pub(super) fn bytes(&self, column: usize) -> Option<&[u8]> {
        self.0.get(column)?.as_deref()
    }

    /// `None` for NULL, and for what is not UTF-8.
    pub(super) fn text(&self, column: usize) -> Option<&str> {
        str::from_utf8(self.bytes(column)?).ok()
    }

    pub(super) fn get<T: FromStr>(&self, column: usize) -> Result<T, Error> {
        let value = self.text(column).and_then(|it| it.parse().ok());
        value.ok_or_else(|| {
            let mut error = Error::protocol("a row has an unexpected value");
            let hint = "check the lock table with `leasehold doctor`";
            error.failure = error.failure.with_hint(hint);
            error
        })
    }
}

/// A string literal. Whatever would need escaping is written in hexadecimal, so that it means the
/// same in every `sql_mode` and character set.
pub(super) fn literal(text: &str) -> String {
    let is_plain = |byte| matches!(byte, b'\n' | b' '..=b'~') && !matches!(byte, b'\'' | b'\\');
    if text.bytes().all(is_plain) {
        format!("'{text}'")
    } else {
        format!("_utf8mb4 {}", binary(text.as_bytes()))
    }
}

/// A binary string literal.
pub(super) fn binary(bytes: &[u8]) -> String {
    let mut literal = "X'".to_owned();
    for byte in bytes {
        let _ = write!(literal, "{byte:02x}");
    }
    literal + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_ends_a_literal_early() {
        assert_eq!(literal("a/b \"c\";\n"), "'a/b \"c\";\n'");
        assert_eq!(literal("'"), "_utf8mb4 X'27'");
        assert_eq!(literal("a\\"), "_utf8mb4 X'615c'");
        assert_eq!(literal("é\0"), "_utf8mb4 X'c3a900'");
    }
}
