//! What a server did again, by the specification of all stores.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use leasehold_core::{
    Counter, FencingToken, Instant, Mode, Name, Owner, Renewal, Renewed, Request, Ttl, Wait,
    entry::{Crowd, Entry, News, Turn, Waiter},
};

use super::{Check, Violation};
use crate::history::{Message, Record, Served, What};

/// By how much a server's reading of its clock differs from what is written down of it.
const BLUR: Duration = Duration::from_millis(3);

pub(super) fn replay(records: &[Record], found: &mut Vec<Violation>) {
    let mut locks: BTreeMap<&str, Option<Lock>> = BTreeMap::new();
    let mut stalls = BTreeMap::new();
    for record in records {
        if let What::Slept { by } = record.what
            && record.process == Served::SERVER
        {
            stalls.insert(record.at, Duration::from_nanos(by));
        }
        let What::Served(served) = &record.what else {
            continue;
        };
        let stall = stalls.get(&record.at).copied().unwrap_or_default();
        let known = locks
            .entry(&served.name)
            .or_insert_with(|| Some(Lock::default()));
        let Some(lock) = known else { continue };
        if let Err(wrong) = lock.serve(served, stall) {
            found.push(Violation {
                check: Check::Store,
                seen: format!("{wrong}\nat {record:?}\nwhere there was {lock:?}"),
            });
            // What comes later is wrong because this is.
            *known = None;
        }
    }
}

/// One lock as it should be.
#[derive(Clone, Debug, Default)]
struct Lock {
    entry: Entry,
    last_token: u64,
    /// Waiters that cannot be told anything.
    mute: BTreeSet<Owner>,
    /// When the queue's keys expire. That drops all waiters, more than one call would.
    queue_expires: Option<Instant>,
    /// By how much stalls may have postponed deadlines, and when the last of those passes.
    delays: Vec<(Duration, Instant)>,
}

/// What can be seen of a step.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    seated: Vec<String>,
    told: Vec<(String, u32)>,
    lengthened: bool,
}

impl Lock {
    /// Checks one step, which read the clock at any time up to `stall` after its start.
    fn serve(&mut self, served: &Served, stall: Duration) -> Result<(), String> {
        if let Some(token) = served.token {
            if token <= self.last_token {
                return Err(format!("{token} is not above the last fencing token"));
            }
            self.last_token = token;
        }
        let seen = Outcome {
            seated: served.seated.clone(),
            told: served.told.clone(),
            lengthened: served.lengthened,
        };
        let at = Instant::from_nanos(served.micros * 1000);
        let mut expected = None;
        self.delays.retain(|(_, until)| *until >= at);
        let delay = self.delays.iter().map(|(delay, _)| *delay).max();
        // Something may end just then. A postponed deadline looks like an earlier step.
        for now in around(at, BLUR + delay.unwrap_or_default(), BLUR + stall) {
            let mut next = self.clone();
            next.expire_queue(now);
            let outcome = next.step(served, now)?;
            if outcome == seen {
                *self = next;
                // A step that is replayed early also sets its own deadlines early.
                self.note_delay(stall + (at.before(BLUR) - now));
                return Ok(());
            }
            expected.get_or_insert(outcome);
        }
        Err(format!("expected {expected:?}"))
    }

    fn note_delay(&mut self, delay: Duration) {
        let leases = self.entry.members.iter().map(|it| it.expires);
        let waits = self.entry.queue.iter().map(|it| it.alive_until);
        if let Some(last) = leases.chain(waits).chain(self.queue_expires).max()
            && !delay.is_zero()
        {
            self.delays.push((delay, last.after(delay + BLUR)));
        }
    }

    fn expire_queue(&mut self, now: Instant) {
        let last = self.entry.queue.iter().map(|it| it.alive_until).max();
        // A waiter that leaves does not shorten the keys' TTL, unless it was the only one.
        self.queue_expires = last.and(self.queue_expires.max(last));
        if self.queue_expires.is_some_and(|end| end < now) {
            self.entry.queue.clear();
        }
    }

    fn step(&mut self, served: &Served, now: Instant) -> Result<Outcome, String> {
        let owner = Owner::parse(&served.owner).map_err(|error| error.to_string())?;
        let mut had = self.entry.members.clone();
        let mut counter = Counter::new(served.token.map_or(0, |token| token - 1));
        let mut crowd = Listeners {
            deaf: &served.deaf,
            mute: &self.mute,
        };
        let mut turn = Turn {
            now,
            wall_micros: 0,
            counter: &mut counter,
            crowd: &mut crowd,
            notices: Vec::new(),
        };
        let mut lengthened = false;
        if !matches!(served.message, Message::Renew { .. }) {
            // What is over may be given again.
            had.retain(|member| member.expires > now);
        }
        match served.message {
            Message::Acquire { .. } => {
                let request = request(served, &owner)?;
                let session = owner.client().as_str().into();
                self.entry.acquire(&request, Some(session), &mut turn);
            }
            Message::Release => {
                self.entry.release(&owner, None, &mut turn);
            }
            Message::Renew { token, ttl } => {
                lengthened = renew(&mut self.entry, served, &owner, token, ttl, &mut turn)?;
                turn.notices.clear();
            }
        }
        let told = turn.notices.iter().filter_map(|notice| match notice.news {
            News::Granted { seq, .. } => Some((notice.owner.to_string(), seq)),
            News::Again | News::Revoked => None,
        });
        let told = told.collect();
        let mut seated = Vec::new();
        for member in &mut self.entry.members {
            // Only who waits must listen.
            member.session = None;
            let known = |it: &leasehold_core::entry::Member| {
                it.owner == member.owner && it.token == member.token
            };
            if !had.iter().any(known) {
                seated.push(member.owner.to_string());
            }
        }
        if let Some(ticket) = served.ticket
            && let Some(waiter) = self.entry.queue.iter_mut().find(|it| it.owner == owner)
        {
            waiter.ticket = ticket;
        }
        if matches!(served.message, Message::Acquire { wait: Some(_), .. }) {
            self.mute.remove(&owner);
            if !served.hears {
                self.mute.insert(owner);
            }
        }
        Ok(Outcome {
            seated,
            told,
            lengthened,
        })
    }
}

/// The times from `before` before `at` to `after` after it, a millisecond apart and nearest first.
fn around(at: Instant, before: Duration, after: Duration) -> impl Iterator<Item = Instant> {
    let offsets = (1..).map(Duration::from_millis);
    let offsets = offsets.take_while(move |offset| *offset <= before.max(after));
    let times = offsets.flat_map(move |offset| [at.before(offset), at.after(offset)]);
    let allowed = at.before(before)..=at.after(after);
    iter::once(at).chain(times.filter(move |time| allowed.contains(time)))
}

/// A renewal on the server serves nobody: those that wait for what has ended ask by themselves.
/// Says whether the lease became longer.
fn renew(
    entry: &mut Entry,
    served: &Served,
    owner: &Owner,
    token: u64,
    ttl: u64,
    turn: &mut Turn<'_>,
) -> Result<bool, String> {
    let token = FencingToken::new(token).map_err(|error| error.to_string())?;
    let ttl = Ttl::clamped(Duration::from_millis(ttl));
    let renewal = Renewal::new(name(served)?, owner.clone(), Mode::Exclusive, token, ttl);
    let answer = entry.clone().renew(&renewal, None, turn);
    let member = entry.members.iter_mut().find(|it| it.owner == *owner);
    let Some(member) = member.filter(|_| matches!(answer, Renewed::Renewed(_))) else {
        return Ok(false);
    };
    let until = turn.now.after(ttl.get());
    // What was had for as long already is left as it is.
    let is_longer = until > member.expires.after(BLUR) || served.lengthened;
    member.expires = member.expires.max(until);
    Ok(is_longer)
}

fn request(served: &Served, owner: &Owner) -> Result<Request, String> {
    let Message::Acquire { manner, ttl, wait } = served.message else {
        return Err("no request for a lock".into());
    };
    let ttl = Ttl::clamped(Duration::from_millis(ttl));
    let mut request = Request::new(name(served)?, owner.clone(), manner.mode(), ttl);
    request.wait = wait.map(|wait| {
        let patience = Duration::from_millis(wait.patience);
        Wait::new(wait.seq, served.ticket.or(wait.ticket), patience)
    });
    Ok(request)
}

fn name(served: &Served) -> Result<Name, String> {
    Name::new(&served.name).map_err(|error| error.to_string())
}

/// Who listens, as the server found it.
#[derive(Debug)]
struct Listeners<'a> {
    deaf: &'a [String],
    mute: &'a BTreeSet<Owner>,
}

impl Crowd for Listeners<'_> {
    fn is_gone(&mut self, session: &str) -> bool {
        self.deaf.iter().any(|client| client == session)
    }

    fn can_hear(&mut self, waiter: &Waiter) -> bool {
        !self.mute.contains(&waiter.owner)
    }
}
