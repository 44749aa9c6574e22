//! The value of a name: text that a person can read.
//!
//! ```text
//! leasehold1 <write> <last fencing token> <machine> <its boot clock> <its wall clock>
//! holds <owner> <mode> <stamp> <left> <fencing token> <held for> <note>
//! kept  the same, of one that was released and whose minimum hold runs
//! waits <owner> <mode> <stamp> <left> <ticket> <TTL in ms> <minimum hold> <seq>
//! ```
//!
//! `write` is a random number in hexadecimal, and a line's `stamp` that of the write which last set
//! how long it lasts, with a `?` behind it once clocks that can be set have said that it was over.
//! Times are in microseconds, `left` and `held for` as they were when the value was written. A mode
//! is `exclusive`, `read` or permits such as `2/5`; a note is percent-encoded behind a `=`, or `-`
//! for none; a minimum hold of zero is none.
//!
//! The `-` may be followed by the longest validity promised to the holder, in milliseconds. Without
//! that number, all of `left` counts as promised.

use std::{fmt::Write, time::Duration};

use leasehold_core::{
    FencingToken, Mode, Owner, Ttl,
    entry::{Member, Waiter},
    register::{Moment, Stamp, Value, WRITTEN},
};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const MAGIC: &str = "leasehold1";

pub(crate) fn to_text(value: &Value) -> String {
    let Moment {
        machine,
        boot_micros,
        wall_micros,
    } = &value.moment;
    let text = format!(
        "{MAGIC} {:x} {} {machine} {boot_micros} {wall_micros}\n",
        value.write, value.last_token
    );
    with_lines(text, value)
}

/// The text of `value` without its first line.
pub(super) fn lines(value: &Value) -> String {
    with_lines(String::new(), value)
}

fn with_lines(mut text: String, value: &Value) -> String {
    let stamp = |owner: &Owner| {
        let stamp = value.stamps.get(owner).copied().unwrap_or_default();
        format!(
            "{:x}{}",
            stamp.write,
            if stamp.seemed_over { "?" } else { "" }
        )
    };
    for it in &value.entry.members {
        let promise = it
            .longest_promise
            .map_or("-".into(), |ttl| format!("-{}", ttl.as_millis()));
        let note = it.note.as_deref().map_or(promise, |note| {
            format!("={}", utf8_percent_encode(note, NON_ALPHANUMERIC))
        });
        let _ = writeln!(
            text,
            "{} {} {} {} {} {} {} {note}",
            if it.kept { "kept" } else { "holds" },
            it.owner,
            mode_text(it.mode),
            stamp(&it.owner),
            micros(it.expires - WRITTEN),
            it.token,
            micros(WRITTEN - it.granted),
        );
    }
    for it in &value.entry.queue {
        let _ = writeln!(
            text,
            "waits {} {} {} {} {} {} {} {}",
            it.owner,
            mode_text(it.mode),
            stamp(&it.owner),
            micros(it.alive_until - WRITTEN),
            it.ticket,
            it.ttl.as_millis(),
            it.min_hold.map_or(0, micros),
            it.seq,
        );
    }
    text
}

/// Reads a value back; `None` when it is not one of ours.
pub(crate) fn parse(text: &str) -> Option<Value> {
    let mut lines = text.lines();
    let head: Vec<&str> = lines.next()?.split(' ').collect();
    let [MAGIC, write, last_token, machine, boot_micros, wall_micros] = head[..] else {
        return None;
    };
    let mut value = Value {
        write: u64::from_str_radix(write, 16).ok()?,
        last_token: last_token.parse().ok()?,
        moment: Moment {
            machine: machine.into(),
            boot_micros: boot_micros.parse().ok()?,
            wall_micros: wall_micros.parse().ok()?,
        },
        ..Value::default()
    };
    lines.try_for_each(|line| read_line(&mut value, line))?;
    Some(value)
}

fn read_line(value: &mut Value, line: &str) -> Option<()> {
    let fields: Vec<&str> = line.split(' ').collect();
    let [kind, owner, mode, stamp, left, rest @ ..] = &fields[..] else {
        return None;
    };
    let (owner, mode) = (Owner::parse(owner).ok()?, read_mode(mode)?);
    let end = WRITTEN.after(read_micros(left)?);
    let write = stamp.trim_suffix('?');
    let stamp = Stamp {
        write: u64::from_str_radix(write, 16).ok()?,
        seemed_over: stamp.len() > write.len(),
    };
    value.stamps.insert(owner.clone(), stamp);
    match (*kind, rest) {
        ("holds" | "kept", [token, held, note]) => {
            let token = FencingToken::new(token.parse().ok()?).ok()?;
            let granted = WRITTEN.before(read_micros(held)?);
            let mut member = Member::new(owner, mode, token, granted, end);
            member.kept = *kind == "kept";
            member.note = match note.strip_prefix('=') {
                Some(note) => Some(percent_decode_str(note).decode_utf8().ok()?.into()),
                None => None,
            };
            let promise = note.strip_prefix('-').and_then(|it| it.parse().ok());
            member.longest_promise = promise.and_then(|it| Ttl::from_millis(it).ok());
            value.entry.members.push(member);
        }
        ("waits", [ticket, ttl, hold, seq]) => {
            let ttl = Ttl::from_millis(ttl.parse().ok()?).ok()?;
            let mut waiter = Waiter::new(owner, mode, ttl, ticket.parse().ok()?, end);
            waiter.min_hold = Some(read_micros(hold)?).filter(|hold| !hold.is_zero());
            waiter.seq = seq.parse().ok()?;
            value.entry.queue.push(waiter);
        }
        _ => return None,
    }
    Some(())
}

fn mode_text(mode: Mode) -> String {
    match mode {
        Mode::Read => "read".into(),
        Mode::Permit { limit, weight } => format!("{weight}/{limit}"),
        _ => "exclusive".into(),
    }
}

fn read_mode(text: &str) -> Option<Mode> {
    match text {
        "exclusive" => Some(Mode::Exclusive),
        "read" => Some(Mode::Read),
        _ => {
            let (weight, limit) = text.split_once('/')?;
            Mode::permits(limit.parse().ok()?, weight.parse().ok()?).ok()
        }
    }
}

/// Rounded up, so that nothing ends too early.
fn micros(span: Duration) -> u128 {
    span.as_nanos().div_ceil(1000)
}

fn read_micros(text: &str) -> Option<Duration> {
    Some(Duration::from_micros(text.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::ClientId;
    use proptest::prelude::*;

    fn owner(number: u64) -> Owner {
        let label = leasehold_core::Label::new("the label").unwrap();
        Owner::new(number.into(), &ClientId::new(number), "web 1", 42, &label)
    }

    fn value(ends: &[(u64, u32)], note: Option<String>) -> Value {
        let mut value = Value {
            write: 7,
            last_token: 99,
            moment: Moment {
                machine: "some-machine".into(),
                boot_micros: 5,
                wall_micros: 6,
            },
            ..Value::default()
        };
        for (at, &(end, share)) in (0..).zip(ends) {
            let owner = owner(at);
            let end = WRITTEN.after(Duration::from_micros(end));
            let stamp = Stamp {
                write: end.as_nanos(),
                seemed_over: share % 3 == 0,
            };
            value.stamps.insert(owner.clone(), stamp);
            if at % 2 == 0 {
                let mode = Mode::permits(9, 1 + share % 9).unwrap();
                let (token, granted) = (FencingToken::new(3 + at).unwrap(), WRITTEN);
                let mut member = Member::new(owner, mode, token, granted, end);
                member.kept = share % 2 == 0;
                member.note.clone_from(&note);
                member.longest_promise = (note.is_none() && share % 4 > 1).then_some(Ttl::DEFAULT);
                value.entry.members.push(member);
            } else {
                let mut waiter = Waiter::new(owner, Mode::Read, Ttl::DEFAULT, at, end);
                waiter.min_hold = (share > 0).then(|| Duration::from_micros(share.into()));
                waiter.seq = share;
                value.entry.queue.push(waiter);
            }
        }
        value
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(
            ends in prop::collection::vec((0..u64::from(u32::MAX), any::<u32>()), 0..6),
            note in prop::option::of(".{0,20}"),
        ) {
            let value = value(&ends, note);
            prop_assert_eq!(parse(&to_text(&value)), Some(value));
        }
    }

    #[test]
    fn any_text_is_a_value_or_refused() {
        leasehold_fuzz::check!().for_each(|text: &[u8]| {
            if let Some(value) = parse(&String::from_utf8_lossy(text)) {
                assert_eq!(parse(&to_text(&value)), Some(value));
            }
        });
    }

    #[test]
    fn what_others_write_is_refused() {
        let good = to_text(&value(&[(1, 1), (2, 2)], None));
        assert!(parse(&good).is_some());
        for text in [
            String::new(),
            good.replace("leasehold1", "leasehold2"),
            good.replace("holds", "has"),
            good.replace("read", "write"),
            good.replace(" 3 0 -", " 0 0 -"),
            format!("{good}\n"),
            format!("{good}something else\n"),
        ] {
            assert_eq!(parse(&text), None, "{text}");
        }
    }
}
