//! The row that a hand-off has written, sent ahead of its notification so that the new holder can
//! renew or release without a read.
//!
//! ```text
//! leasehold1 row <version> <key>
//! <entry>
//! ```

use std::collections::VecDeque;

use crate::{backend::register::Found, sync::Mutex};

const PREFIX: &str = "leasehold1 row ";

/// A notification of 8000 bytes would fail its transaction.
const MAX_BYTES: usize = 7900;

/// How many characters of the entry a hint has. A prefix swap needs only its first lines.
const BEGINNING: usize = 7000;

/// A hint is used at once or never, so the oldest make room.
const CAPACITY: usize = 64;

/// The hints that have arrived, by key.
#[derive(Debug, Default)]
pub(super) struct Hints(Mutex<VecDeque<(String, Found<i64>)>>);

/// An expression on a written row that sends its beginning to the channel in another expression.
pub(super) fn notification(channel: &str, version: &str) -> String {
    let entry = format!("left(entry, {BEGINNING})");
    format!(
        "CASE WHEN octet_length(name) + octet_length({entry}) < {MAX_BYTES} THEN \
         pg_notify({channel}, '{PREFIX}' || {version} || ' ' || name || chr(10) || {entry}) END"
    )
}

impl Hints {
    /// Keeps `message` if it is a hint.
    pub(super) fn hear(&self, message: &str) {
        let Some((key, found)) = parse(message) else {
            return;
        };
        let mut hints = self.0.lock();
        hints.retain(|it| it.0 != key);
        hints.truncate(CAPACITY - 1);
        hints.push_front((key.into(), found));
    }

    pub(super) fn take(&self, key: &str) -> Option<Found<i64>> {
        let mut hints = self.0.lock();
        let at = hints.iter().position(|it| it.0 == key)?;
        hints.remove(at).map(|it| it.1)
    }
}

fn parse(message: &str) -> Option<(&str, Found<i64>)> {
    let (version, rest) = message.strip_prefix(PREFIX)?.split_once(' ')?;
    let (key, text) = rest.split_once('\n')?;
    let found = Found {
        version: version.parse().ok()?,
        text: text[..=text.rfind('\n')?].into(),
        age: None,
        floor: 0,
    };
    Some((key, found))
}
