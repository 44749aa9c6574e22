//! Holders and waiters, for people and for programs.

use std::time::Duration;

use leasehold::{Holder, HolderKind, JobRecord, Mode, Owner, Status, Waiting};
use serde_json::{Map, Value, json};

use super::{nodes, table::table};
use crate::{
    duration,
    output::{escape, word},
    records::{self, State},
    store::Store,
    time,
};

/// Who holds a name, in one line; `None` if nobody does.
pub(crate) fn held(holders: &[Holder]) -> Option<String> {
    Some(match holders {
        [] => return None,
        [one] => match one.kind {
            HolderKind::Kept => format!("kept after its release by {}", describe(one)),
            HolderKind::WrongType => format!("taken by {}", describe(one)),
            _ => format!("held by {}", describe(one)),
        },
        [one, _] => format!("held by {} and one other", one),
        [one, others @ ..] => format!("held by {} and {} others", one, others.len()),
    })
}

/// Who `holder` is and how long the entry lasts, in one line.
fn describe(holder: &Holder) -> String {
    match holder.remaining {
        Some(left) => format!("{}, {} left", holder, duration::show(left)),
        None => format!("{}, without expiry", holder),
    }
}

/// For how long `holder` has held its lock. A store without server-side expiry gives other hosts
/// the age at the last renewal, and zero before the first. A job's record can know better.
pub(super) fn age(holder: &Holder, job: Option<&JobRecord>) -> String {
    let run = records::run_of(holder, job).filter(|_| holder.kind == HolderKind::Held);
    let recorded = || job?.observed_at.duration_since(run?.started_at).ok();
    match holder.held_for.max(recorded()) {
        Some(Duration::ZERO) => "unknown".into(),
        age => age.map(duration::show).unwrap_or_default(),
    }
}

/// `status` for people; with the owners, by which stores tell holders apart, if `owners`.
pub(crate) fn text(
    status: &Status,
    job: Option<&JobRecord>,
    store: &Store,
    owners: bool,
) -> String {
    let name = word(&status.name);
    let owner = |value: &str| if owners { escape(value) } else { String::new() };
    let mut text = match how(&status.holders, job) {
        Some(how) => format!("{name}: {how}\n"),
        None => format!("{name}: free in {store}\n"),
    };
    let holder = |holder: &Holder| {
        [
            holder.to_string(),
            holder
                .remaining
                .map_or_else(|| "for ever".into(), duration::show),
            age(holder, job),
            holder
                .token
                .map(|token| token.to_string())
                .unwrap_or_default(),
            holder.note.as_deref().map(escape).unwrap_or_default(),
            owner(&holder.value),
        ]
    };
    let holders: Vec<_> = status.holders.iter().map(holder).collect();
    if !holders.is_empty() {
        let head = [
            "HOLDER",
            "LEFT",
            "HELD FOR",
            "FENCING TOKEN",
            "SAYS",
            "OWNER",
        ];
        text.push_str(&table("  ", head, &holders));
    }
    let waiter = |(place, waiter): (usize, &Waiting)| {
        let who = format!("{place}. {waiter}");
        [who, wanted_mode(waiter.mode), owner(&waiter.value)]
    };
    let waiters: Vec<_> = (1..).zip(&status.waiters).map(waiter).collect();
    if !waiters.is_empty() {
        text.push_str(&table("  ", ["WAITING", "FOR", "OWNER"], &waiters));
    }
    if status.unlisted > 0 {
        text.push_str(&format!("  and {} more\n", status.unlisted));
    }
    nodes::text(status, &mut text);
    text.extend(job.map(records::text));
    text
}

/// How a name is held, for people; `None` if it is not.
pub(super) fn how(holders: &[Holder], job: Option<&JobRecord>) -> Option<String> {
    let first = holders.first()?;
    let state = State::of(first, job);
    Some(match (first.kind, first.mode) {
        (HolderKind::Kept, _) if state == State::Crashed => "kept after a crashed run".into(),
        (HolderKind::Held, _) if state != State::Held => format!("held by a {} job", state.word()),
        (HolderKind::Kept, _) => "kept after its release".into(),
        (HolderKind::WrongType, _) => "taken by what is no lock".into(),
        (_, Mode::Read) => "read".into(),
        (_, Mode::Permit { limit, .. }) => {
            let weight = |holder: &Holder| match holder.mode {
                Mode::Permit { weight, .. } => weight,
                _ => 0,
            };
            let taken: u32 = holders.iter().map(weight).sum();
            format!("{taken} of {limit} permits held")
        }
        _ => "held".into(),
    })
}

/// What a waiter wants that does not want the name for itself.
fn wanted_mode(mode: Mode) -> String {
    match mode {
        Mode::Read => "reading".into(),
        Mode::Permit { weight: 1, .. } => "a permit".into(),
        Mode::Permit { weight, .. } => format!("{weight} permits"),
        _ => String::new(),
    }
}

/// `status` for programs.
pub(crate) fn object(status: &Status, job: Option<&JobRecord>) -> Map<String, Value> {
    let with_state = |it: &Holder| {
        let mut object = holder(it);
        object["state"] = State::of(it, job).word().into();
        object
    };
    let holders: Vec<Value> = status.holders.iter().map(with_state).collect();
    let waiters = status.waiters.iter().map(|waiter| {
        let mut object = owner(&waiter.value);
        object.insert("who".into(), json!(waiter.to_string()));
        object.insert("mode".into(), mode(waiter.mode));
        object.insert("ticket".into(), waiter.ticket.into());
        object.insert("alive_for_ms".into(), millis(waiter.alive_for));
        Value::Object(object)
    });
    let mut object = Map::new();
    object.insert("name".into(), json!(status.name));
    object.insert("held".into(), (!status.is_free()).into());
    object.insert("holders".into(), holders.into());
    object.insert("waiters".into(), waiters.collect());
    if status.unlisted > 0 {
        object.insert("more_waiters".into(), status.unlisted.into());
    }
    object.extend(job.map(|job| ("job".into(), records::object(job))));
    nodes::object(status, &mut object);
    object
}

/// One holder for programs.
pub(super) fn holder(holder: &Holder) -> Value {
    let kind = match holder.kind {
        HolderKind::Held => "held",
        HolderKind::Kept => "kept",
        HolderKind::WrongType => "wrong-type",
        _ => "foreign",
    };
    let expires = holder.remaining.map(|left| moment(left, 1));
    let acquired = holder.held_for.map(|held| moment(held, -1));
    let mut object = owner(&holder.value);
    object.insert("who".into(), json!(holder.to_string()));
    object.insert("kind".into(), json!(kind));
    object.insert("mode".into(), mode(holder.mode));
    object.insert(
        "fencing_token".into(),
        json!(holder.token.map(|token| token.get())),
    );
    object.insert("note".into(), json!(holder.note));
    object.insert("remaining_ms".into(), json!(holder.remaining.map(millis)));
    object.insert("expires_at".into(), json!(expires));
    object.insert("held_for_ms".into(), json!(holder.held_for.map(millis)));
    object.insert("acquired_at".into(), json!(acquired));
    Value::Object(object)
}

/// Who an owner is: host, process and label only where it is one of this product.
pub(super) fn owner(value: &str) -> Map<String, Value> {
    let owner = Owner::parse(value).ok();
    let mut object = Map::new();
    object.insert("owner".into(), json!(value));
    object.insert("host".into(), json!(owner.as_ref().map(Owner::host)));
    object.insert("pid".into(), json!(owner.as_ref().map(Owner::pid)));
    object.insert("label".into(), json!(owner.as_ref().map(Owner::label)));
    object
}

fn mode(mode: Mode) -> Value {
    match mode {
        Mode::Exclusive => json!("exclusive"),
        Mode::Read => json!("read"),
        Mode::Permit { limit, weight } => json!({ "permits": weight, "of": limit }),
        _ => Value::Null,
    }
}

/// A duration in whole milliseconds.
pub(crate) fn millis(span: Duration) -> Value {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX).into()
}

/// The moment `span` from now, forward or back, as RFC 3339 in UTC, to the millisecond.
pub(crate) fn moment(span: Duration, direction: i64) -> Option<String> {
    let now = time::wall();
    let moment = if direction < 0 {
        now.before(span)
    } else {
        now.after(span)
    };
    moment.map(|it| it.to_string())
}
