//! What an entry says: the owner, and behind it what the owner says of itself. What a store says is
//! untrusted.

use leasehold_core::{FencingToken, Mode, Owner, Ttl};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// What one that holds or waits has written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryValue {
    pub owner: Owner,
    pub mode: Mode,
    /// What it asks for, so that others know how soon something can change.
    pub ttl: Ttl,
    /// How long the store keeps it when its process dies, where that is not its TTL.
    pub session: Option<Ttl>,
    /// When it was granted, by its own wall clock in microseconds since 1970: for people.
    pub since: Option<u64>,
    /// The fencing token of the phase it joined; none when its own revision is the phase's.
    pub phase: Option<FencingToken>,
    /// Released, and the minimum hold runs.
    pub kept: bool,
    /// When the minimum hold ends by the same clock as `since`, and the store's term at the release.
    pub until: Option<(u64, u64)>,
    pub note: Option<String>,
}

impl EntryValue {
    pub const fn new(owner: Owner, mode: Mode, ttl: Ttl) -> Self {
        Self {
            owner,
            mode,
            ttl,
            session: None,
            since: None,
            phase: None,
            kept: false,
            until: None,
            note: None,
        }
    }

    pub fn write(&self) -> Vec<u8> {
        let mut text = format!("{}", self.owner);
        match self.mode {
            Mode::Read => text.push('r'),
            Mode::Permit { limit, weight } => text.push_str(&format!("p{weight}/{limit}")),
            _ => text.push('x'),
        }
        // A minimum hold can be longer than any TTL that a reader accepts.
        text.push_str(&format!(";ttl={}", self.ttl.min(Ttl::MAX).as_millis()));
        if let Some(session) = self.session {
            text.push_str(&format!(";session={}", session.as_millis()));
        }
        if let Some(since) = self.since {
            text.push_str(&format!(";since={since}"));
        }
        if let Some(phase) = self.phase {
            text.push_str(&format!(";phase={phase}"));
        }
        if self.kept {
            text.push_str(";kept");
        }
        if let Some((until, term)) = self.until {
            text.push_str(&format!(";until={until}@{term}"));
        }
        if let Some(note) = &self.note {
            let note = utf8_percent_encode(note, NON_ALPHANUMERIC);
            text.push_str(&format!(";note={note}"));
        }
        text.into_bytes()
    }

    /// `None` for what others wrote.
    pub fn read(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?;
        let (end, _) = text.match_indices(';').nth(3)?;
        let owner = Owner::parse(&text[..=end]).ok()?;
        let mut fields = text[end + 1..].split(';');
        let mode = read_mode(fields.next()?)?;
        let mut entry_value = Self::new(owner, mode, Ttl::DEFAULT);
        for field in fields {
            let (key, value) = field.split_once('=').unwrap_or((field, ""));
            match key {
                "ttl" => entry_value.ttl = Ttl::from_millis(value.parse().ok()?).ok()?,
                "session" => {
                    entry_value.session = Some(Ttl::from_millis(value.parse().ok()?).ok()?)
                }
                "since" => entry_value.since = Some(value.parse().ok()?),
                "phase" => entry_value.phase = Some(FencingToken::new(value.parse().ok()?).ok()?),
                "kept" => entry_value.kept = true,
                "until" => {
                    let (until, term) = value.split_once('@')?;
                    entry_value.until = Some((until.parse().ok()?, term.parse().ok()?));
                }
                "note" => {
                    let note = percent_decode_str(value).decode_utf8().ok()?;
                    entry_value.note = Some(note.into_owned());
                }
                // Of a later version.
                _ => {}
            }
        }
        Some(entry_value)
    }
}

fn read_mode(text: &str) -> Option<Mode> {
    match text {
        "x" => Some(Mode::Exclusive),
        "r" => Some(Mode::Read),
        permits => {
            let (weight, limit) = permits.strip_prefix('p')?.split_once('/')?;
            Mode::permits(limit.parse().ok()?, weight.parse().ok()?).ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_core::{ClientId, Label};
    use proptest::prelude::*;

    use super::*;

    fn entry_value(mode: Mode) -> EntryValue {
        let label = Label::new("a;b").unwrap();
        let owner = Owner::new(7, &ClientId::new(9), "host", 3, &label);
        EntryValue::new(owner, mode, Ttl::DEFAULT)
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(
            weight in 1_u32..5, since: Option<u64>, kept: bool, note: Option<String>,
            until: Option<(u64, u64)>,
            phase in proptest::option::of(1_u64..1000),
        ) {
            for mode in [Mode::Exclusive, Mode::Read, Mode::permits(4, weight.min(4)).unwrap()] {
                let entry_value = EntryValue {
                    since,
                    kept,
                    until,
                    note: note.clone(),
                    phase: phase.map(|it| FencingToken::new(it).unwrap()),
                    ..entry_value(mode)
                };
                prop_assert_eq!(EntryValue::read(&entry_value.write()), Some(entry_value));
            }
        }
    }

    #[test]
    fn any_value_is_ours_or_foreign() {
        leasehold_fuzz::check!().for_each(|value: &[u8]| {
            if let Some(entry_value) = EntryValue::read(value) {
                assert_eq!(EntryValue::read(&entry_value.write()), Some(entry_value));
            }
        });
    }

    #[test]
    fn b18_values_of_others_are_foreign() {
        let owner = entry_value(Mode::Read).owner;
        let cut = format!("{owner}");
        let odd = format!("{owner}p5/4;ttl=1000");
        for value in ["", "x", ";;;;x", &cut, &odd, "proposal;of;etcdctl;elect;x"] {
            assert_eq!(EntryValue::read(value.as_bytes()), None, "{value}");
        }
        let later = format!("{owner}r;ttl=1000;colour=blue");
        assert!(EntryValue::read(later.as_bytes()).is_some());
    }
}
