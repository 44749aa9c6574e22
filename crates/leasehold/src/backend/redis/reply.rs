//! What the scripts answer, as values of this crate.

use std::time::Duration;

use leasehold_core::{
    Attempt, Busy, FencingToken, Grant, Holder, HolderKind, Mode, Owner, Queued, Released, Renewed,
    Request, Status, Ttl, Waiting,
};
use redis::Value;

use super::{
    failure,
    wire::{self, LockValue, SharedMember},
};
use crate::backend::{
    Failure,
    node::{Mark, QueueState, Vote},
};

/// What acquire.lua answered, and the server's time in ms where it told.
pub(super) fn attempt(reply: &Value, request: &Request) -> Result<(Attempt, Option<u64>), Failure> {
    if let Value::BulkString(token) = reply {
        let token = text(token).and_then(wire::read_token);
        let token = token.ok_or_else(|| odd("acquire", reply))?;
        let grant = grant(token, request);
        return Ok((Attempt::Granted(grant), None));
    }
    let parts = array(reply).ok_or_else(|| odd("acquire", reply))?;
    match parts.first().and_then(string) {
        Some("held") => held(parts).ok_or_else(|| odd("acquire", reply)),
        Some("conflict") => {
            let limit = parts.get(1).and_then(number);
            let limit = limit.and_then(|limit| u32::try_from(limit).ok());
            let limit = limit.ok_or_else(|| odd("acquire", reply))?;
            Ok((Attempt::Conflict { limit }, None))
        }
        Some("ended") => Ok((Attempt::Ended, None)),
        _ => Err(odd("acquire", reply)),
    }
}

/// What a request gets under `token`.
pub(super) fn grant(token: FencingToken, request: &Request) -> Grant {
    Grant::new(token, request.ttl).with_first(request.ttl.covering(request.min_hold))
}

/// What vote.lua answered.
pub(super) fn vote(reply: &Value) -> Result<Vote, Failure> {
    let read = || {
        if let Some(token) = string(reply) {
            return wire::read_token(token).map(Vote::Granted);
        }
        let [value, remaining, now, ..] = array(reply)? else {
            return None;
        };
        if number(remaining)? == -2 {
            // It is only reserved, and the queue's state says for how long.
            return Some(Vote::Busy(Busy::new(Duration::MAX, None)));
        }
        /// When one is asked about again that ends when another program pleases.
        const RECHECK: Duration = Duration::from_millis(100);
        let value = data(value)?;
        let now = u64::try_from(number(now)?).ok()?;
        let remaining = millis(number(remaining)?);
        let holder = match LockValue::read(value) {
            LockValue::Foreign if value.is_empty() => Some(wrong_type(String::new(), remaining)),
            _ => wire::holder(value, remaining, now),
        };
        let is_foreign = LockValue::read(value) == LockValue::Foreign;
        let change_in = remaining.filter(|_| !is_foreign).unwrap_or(RECHECK);
        Some(Vote::Busy(Busy::new(change_in, holder)))
    };
    read().ok_or_else(|| odd("vote", reply))
}

/// What vote.lua said about the queue. A damaged queue counts as empty.
pub(super) fn queue_state(reply: &Value) -> QueueState {
    let Some([_, _, _, last, turn]) = array(reply) else {
        return QueueState::default();
    };
    QueueState {
        last_number: string(last).and_then(|it| it.parse().ok()).unwrap_or(0),
        turn_left: number(turn).and_then(millis).unwrap_or_default(),
    }
}

/// What mark.lua answered.
pub(super) fn mark(reply: &Value) -> Result<(Mark, String), Failure> {
    let read = || {
        let [now, since, used, config] = array(reply)? else {
            return None;
        };
        let now = u64::try_from(number(now)?).ok()?;
        let since = string(since)?;
        let config = string(config)?;
        let complete = |since: u64| Duration::from_millis((now / 1000).saturating_sub(since));
        let mark = Mark {
            now,
            complete_for: since.parse().ok().map(complete),
            is_used: number(used)? > 0,
            other_config: (!config.is_empty()).then(|| config.into()),
        };
        Some((mark, since.to_owned()))
    };
    read().ok_or_else(|| odd("mark", reply))
}

fn held(parts: &[Value]) -> Option<(Attempt, Option<u64>)> {
    let [_, ms, place, ticket, now, value, remaining, member, kind] = parts else {
        return None;
    };
    let change_in = millis(number(ms)?)?;
    let now = u64::try_from(number(now)?).ok()?;
    let remaining = millis(number(remaining)?);
    let value = data(value)?;
    let holder = match (string(kind)?, LockValue::read(value)) {
        ("free", _) => None,
        ("wrong", _) => Some(wrong_type(String::new(), remaining)),
        (_, LockValue::Shared(limit, token)) => SharedMember::read(data(member)?)
            .map(|member| member.holder(limit, token, remaining.unwrap_or_default())),
        _ => wire::holder(value, remaining, now.saturating_mul(1000)),
    };
    let attempt = match u32::try_from(number(place)?) {
        Ok(place) => {
            let ticket = u64::try_from(number(ticket)?).ok()?;
            Attempt::Queued(Queued::new(place, ticket, change_in, holder))
        }
        Err(_) => Attempt::Busy(Busy::new(change_in, holder)),
    };
    Some((attempt, Some(now)))
}

/// What acquire_all.lua answered to `count` requests: their tokens, or the index of a busy one.
pub(super) fn tokens(
    reply: &Value,
    count: usize,
) -> Result<Result<Vec<FencingToken>, usize>, Failure> {
    let busy = number(reply).and_then(|it| usize::try_from(it).ok()?.checked_sub(1));
    if let Some(busy) = busy.filter(|&it| it < count) {
        return Ok(Err(busy));
    }
    let tokens = array(reply).filter(|tokens| tokens.len() == count);
    let read = |token| string(token).and_then(wire::read_token);
    let tokens = tokens.and_then(|tokens| tokens.iter().map(read).collect());
    tokens.map(Ok).ok_or_else(|| odd("acquire_all", reply))
}

/// What release.lua answered, and why waiters that fit were left.
pub(super) fn released(reply: &Value) -> Result<(Released, Option<String>), Failure> {
    let (result, reason) = match array(reply) {
        Some([result, reason]) => (number(result), string(reason).map(Into::into)),
        _ => (number(reply), None),
    };
    match result {
        Some(0) => Ok((Released::NotOurs, reason)),
        Some(1) => Ok((Released::Released, reason)),
        Some(2) => Ok((Released::Kept, reason)),
        _ => Err(odd("release", reply)),
    }
}

/// What renew.lua or renew_shared.lua answered, one for each TTL asked for.
pub(super) fn renewed(reply: &Value, ttls: &[Ttl]) -> Result<Vec<Renewed>, Failure> {
    let letters = data(reply).filter(|letters| letters.len() == ttls.len());
    let letters = letters.ok_or_else(|| odd("renew", reply))?;
    let read = |(letter, ttl): (&u8, &Ttl)| match letter {
        b'r' => Ok(Renewed::Renewed(*ttl)),
        b'n' => Ok(Renewed::NotOurs),
        b'm' => Ok(Renewed::Missing),
        _ => Err(odd("renew", reply)),
    };
    letters.iter().zip(ttls).map(read).collect()
}

/// What inspect.lua answered, and whether the lock's key looks like a lock: it has a known form,
/// or is a string that expires.
pub(super) fn status(reply: &Value, name: &str) -> Result<(Status, bool), Failure> {
    read_status(reply, name).ok_or_else(|| odd("inspect", reply))
}

fn read_status(reply: &Value, name: &str) -> Option<(Status, bool)> {
    let [
        kind,
        value,
        remaining,
        now,
        members,
        queue,
        wants,
        notes,
        length,
    ] = array(reply)?
    else {
        return None;
    };
    let kind = string(kind)?;
    let value = data(value)?;
    let remaining = millis(number(remaining)?);
    let now = u64::try_from(number(now)?).ok()?;
    let parsed = LockValue::read(value);
    let known = parsed != LockValue::Foreign;
    let mut notes = array(notes)?
        .iter()
        .map(|note| string(note).map(Into::into));
    let holders = match (kind, parsed) {
        ("none", _) => Vec::new(),
        ("string", LockValue::Shared(limit, token)) => pairs(members)?
            .zip(notes)
            .filter_map(|((member, expiry), note)| {
                let left = left(expiry, now)?;
                let mut holder = SharedMember::read(member)?.holder(limit, token, left);
                holder.note = note;
                Some(holder)
            })
            .collect(),
        ("string", _) => wire::holder(value, remaining, now)
            .into_iter()
            .map(|mut holder| {
                holder.note = notes.next().flatten();
                holder
            })
            .collect(),
        _ => vec![wrong_type(kind.into(), remaining)],
    };
    let unlisted = usize::try_from(number(length)?).ok()?;
    let unlisted = unlisted.saturating_sub(pairs(queue)?.count());
    let waiters = pairs(queue)?
        .zip(array(wants)?)
        .filter_map(|((owner, ticket), want)| waiting(owner, ticket, want, now))
        .collect();
    let status = Status::new(name.into(), holders, waiters).with_unlisted(unlisted);
    Some((status, known || (kind == "string" && remaining.is_some())))
}

fn waiting(owner: &[u8], ticket: u64, want: &Value, now: u64) -> Option<Waiting> {
    let owner = Owner::parse(text(owner)?).ok()?;
    let mut fields = string(want)?.splitn(9, '|');
    let mode = fields.next()?;
    let mut number = || fields.next()?.parse::<u64>().ok();
    let limit = u32::try_from(number()?).ok()?;
    let weight = u32::try_from(number()?).ok()?;
    let (_ttl, _hold, alive) = (number()?, number()?, number()?);
    let mode = match (mode, limit) {
        ("x", _) => Mode::Exclusive,
        (_, 0) => Mode::Read,
        _ => Mode::Permit { limit, weight },
    };
    Some(Waiting::new(&owner, mode, ticket, left(alive, now)?))
}

/// How long until `at_millis`, unless that is past.
fn left(at_millis: u64, now_micros: u64) -> Option<Duration> {
    let micros = at_millis
        .checked_mul(1000)?
        .checked_sub(now_micros / 1000 * 1000)?;
    Some(Duration::from_micros(micros))
}

const fn wrong_type(kind: String, remaining: Option<Duration>) -> Holder {
    Holder::foreign(HolderKind::WrongType, kind, remaining)
}

/// A list of texts each followed by a number.
fn pairs(list: &Value) -> Option<impl Iterator<Item = (&[u8], u64)>> {
    fn read(pair: &[Value]) -> Option<(&[u8], u64)> {
        let [member, score] = pair else { return None };
        Some((data(member)?, u64::try_from(number(score)?).ok()?))
    }
    Some(array(list)?.chunks(2).filter_map(read))
}

fn odd(script: &str, reply: &Value) -> Failure {
    failure::garbage(&format!("{script}: {reply:?}"))
}

/// A field of what INFO answers.
pub(super) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let line = info.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.strip_prefix(':'))
}

/// A string in a map, which RESP2 sends as a flat array.
pub(super) fn entry<'a>(map: &'a Value, key: &str) -> Option<&'a str> {
    let (_, value) = map.as_map_iter()?.find(|(it, _)| string(it) == Some(key))?;
    string(value)
}

pub(super) fn array(value: &Value) -> Option<&[Value]> {
    match value {
        Value::Array(items) => Some(items),
        _ => None,
    }
}

pub(super) fn data(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text.as_bytes()),
        _ => None,
    }
}

pub(super) fn string(value: &Value) -> Option<&str> {
    text(data(value)?)
}

pub(super) fn number(value: &Value) -> Option<i64> {
    match value {
        Value::Int(number) => Some(*number),
        _ => string(value)?.parse().ok(),
    }
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Redis counts milliseconds, and says -1 for "never" and -2 for "absent".
fn millis(count: i64) -> Option<Duration> {
    u64::try_from(count).ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use leasehold_core::{ClientId, Label, Name};

    use super::*;

    /// What a server answers is untrusted, whatever script it was asked to run.
    #[test]
    fn any_reply_is_an_answer_or_a_failure() {
        let owner = Owner::new(7, &ClientId::new(9), "host", 3, &Label::default());
        let name = Name::new("a").unwrap();
        let request = Request::new(name, owner, Mode::Read, Ttl::DEFAULT);
        leasehold_fuzz::check!().for_each(|reply: &[u8]| {
            let Ok(reply) = redis::parse_redis_value(reply) else {
                return;
            };
            let _ = (attempt(&reply, &request), vote(&reply), mark(&reply));
            let _ = (tokens(&reply, 2), released(&reply));
            let _ = (renewed(&reply, &[Ttl::DEFAULT; 2]), status(&reply, "a"));
        });
    }
}
