//! What is read from a register and written there, as text and messages.

use std::{borrow::Cow, time::Duration};

use leasehold_core::{
    ClientId, Wait,
    entry::News,
    register::{self, Age, Answer, Command, Here, Known, Moment},
};

use super::{
    capacity::draft_within,
    hand_off::{Extended, NEXT_UP},
    interface::{Change, Found, Register},
    pacer::has_waiter,
    rollback::stale_token,
    store::Shared,
    wire,
};
use crate::{
    backend::{
        Attempt, Failure, Grant, Name, Request, Sent,
        common::wire::Letter,
        hedge::{self, Context},
    },
    error::ErrorKind,
};

/// What is to be written for a name.
#[derive(Debug)]
pub(super) struct Draft<V> {
    pub(super) name: Name,
    pub(super) next: register::Draft<V>,
    pub(super) extended: Vec<Extended>,
    key: String,
    text: String,
    news: Vec<(ClientId, String)>,
}

/// From this latency on, a read and a write take half the time between two heartbeats.
const SLOW: Duration = Duration::from_millis(750);

/// How long a message may be under way before it counts as lost. That only starts polling.
const LATE: Duration = Duration::from_secs(1);

impl<V> Draft<V> {
    pub(super) fn change(&self) -> Change<'_, V> {
        Change {
            key: &self.key,
            seen: self.next.seen.as_ref(),
            text: &self.text,
            is_free: self.next.entry.is_empty(),
            last_token: self.next.value.last_token,
            news: &self.news,
        }
    }

    /// Whether the name has more than one holder or waiter, before or after.
    pub(super) fn is_contended(&self) -> bool {
        let entries = [&self.next.before, &self.next.entry];
        entries
            .iter()
            .any(|it| it.members.len() + it.queue.len() > 1)
    }

    /// The grant, if the only command was an attempt that had the lock.
    pub(super) fn grant(&self) -> Option<Grant> {
        match self.next.answers[..] {
            [Answer::Attempt(Attempt::Granted(grant))] => Some(grant),
            _ => None,
        }
    }
}

impl<R: Register> Shared<R> {
    /// Reads what the register has for `name`; with `opens`, for a grant.
    pub(super) async fn look(
        &self,
        name: &Name,
        opens: bool,
    ) -> Result<Known<R::Version>, Failure> {
        Ok(self.look_with_age(name, opens).await?.0)
    }

    /// [`look`](Self::look), and the value's age by the store's clock alone.
    pub(super) async fn look_with_age(
        &self,
        name: &Name,
        opens: bool,
    ) -> Result<(Known<R::Version>, Option<Duration>), Failure> {
        let key = format!("{}{name}", self.prefix);
        let expected = self.history.position(name, self.now());
        let found = self.fetch(&key, opens).await?;
        let age = found.as_ref().and_then(|it| it.age);
        let mut known = self.parse(found)?;
        // Only an acquisition creates a value.
        if self.register.keeps_free_values() && (opens || known.version.is_some()) {
            self.history.check(name, expected, &mut known, &self.here());
        }
        Ok((known, age))
    }

    /// The greatest token that no new holder of `known` may get.
    pub(super) fn base(&self, known: &Known<R::Version>) -> u64 {
        let stale = self
            .register
            .keeps_free_values()
            .then(|| stale_token(known));
        self.register.base().max(stale.flatten().unwrap_or(0))
    }

    /// Reads `key`, and repeats the read while it is overdue.
    pub(super) async fn fetch(
        &self,
        key: &str,
        opens: bool,
    ) -> Result<Option<Found<R::Version>>, Failure> {
        let read = || async move {
            let sent = self.clock.now();
            let found = match opens {
                true => self.register.open(key).await?,
                false => self.register.read(key).await?,
            };
            self.latency.record(self.clock.now() - sent);
            self.read_latency.record(self.clock.now() - sent);
            Ok(found)
        };
        let (context, first) = (Context::current(), Box::pin(read()));
        if context.is_rare_repeat() {
            let probed = hedge::probed(&self.clock, &self.probe_turn, first, read);
            return Box::pin(probed).await;
        }
        // The driver repeats these calls as a whole.
        if context.is_repeat || context.lifetime.is_some() {
            return first.await;
        }
        // A server that delays writes may still answer reads at once.
        let latency = match self.read_latency.last() {
            Duration::ZERO => self.latency.get(),
            last => last.min(self.latency.get()),
        };
        hedge::backed_up(&self.clock, latency, first, read).await
    }

    /// The patience of waiters on a store so slow that their heartbeats, if all were written, would
    /// keep the holder's compare-and-swap from succeeding.
    pub(super) fn slow_patience(&self) -> Option<Duration> {
        let latency = self.latency.get();
        (latency > SLOW).then(|| latency * 48)
    }

    /// What the register has answered, as a value.
    pub(super) fn parse(
        &self,
        found: Option<Found<R::Version>>,
    ) -> Result<Known<R::Version>, Failure> {
        let Some(found) = found else {
            return Ok(Known {
                version: None,
                value: register::Value::default(),
                age: Some(Age::default()),
                floor: 0,
            });
        };
        let Found {
            version,
            text,
            age,
            floor,
        } = found;
        let value = match &*text {
            "" => register::Value::default(),
            text => wire::parse(text).ok_or_else(|| {
                let message = format!(
                    "the value under this name in {} is not a lock",
                    self.register.name()
                );
                Failure::new(ErrorKind::Invalid, Sent::No, message)
            })?,
        };
        Ok(Known {
            age: Some(value.moment.age(&self.moment(), age)),
            version: Some(version),
            value,
            floor,
        })
    }

    /// What `known` becomes by `commands`. `known` had arrived before this is called.
    pub(super) fn draft(
        &self,
        name: &Name,
        known: Known<R::Version>,
        commands: &[Command],
    ) -> Draft<R::Version> {
        let patient = self.with_transit_time(commands);
        let mut commands = patient.map_or(Cow::Borrowed(commands), Cow::Owned);
        let began = self.clock.now();
        let mut here = self.here();
        let (base, limit) = (self.base(&known), self.register.max_value_bytes());
        let mut next = self.names.with_pacer(name, |desk, pacer| {
            let mut deferred = Vec::new();
            if has_waiter(&known.value.entry, &commands) {
                deferred = pacer.plan((desk, &known), commands.to_mut(), &mut here);
            }
            draft_within(limit, desk, base, known, (&commands, deferred), here)
        });
        if self.register.tells() {
            self.note_silence(&next, &commands);
        }
        let extended = self.waiters.extend(&mut next, began);
        Draft {
            extended,
            ..self.encode(name, next)
        }
    }

    /// After a slow read, `commands` with enough patience that a waiter has not expired by the time
    /// its entry is written and read back.
    fn with_transit_time(&self, commands: &[Command]) -> Option<Vec<Command>> {
        let last = Some(self.latency.last()).filter(|it| *it > SLOW)?;
        let mut commands = commands.to_vec();
        for command in &mut commands {
            if let Command::Acquire(Request {
                wait: Some(wait), ..
            }) = command
            {
                // The bound is for a process that was paused during the read.
                wait.patience = (last * 8).clamp(wait.patience, wait.patience.saturating_mul(4));
            }
        }
        Some(commands)
    }

    pub(super) fn encode(
        &self,
        name: &Name,
        next: register::Draft<R::Version>,
    ) -> Draft<R::Version> {
        Draft {
            key: format!("{}{name}", self.prefix),
            text: wire::to_text(&next.value),
            news: self.news(name, &next),
            name: name.clone(),
            extended: Vec::new(),
            next,
        }
    }

    /// The place and moment of a new write.
    pub(super) fn here(&self) -> Here {
        Here {
            now: self.now(),
            moment: self.moment(),
            write: self.random.bits(),
            is_polled: self.silence.is_there() || self.slow_patience().is_some(),
        }
    }

    /// What the clocks here show.
    fn moment(&self) -> Moment {
        Moment {
            machine: self.machine.clone(),
            boot_micros: self.clock.now().as_nanos() / 1000,
            wall_micros: self.clock.wall_micros(),
        }
    }

    /// Messages to clients of other processes. One of them may have adopted a lease that was made
    /// here.
    fn news(&self, name: &Name, draft: &register::Draft<R::Version>) -> Vec<(ClientId, String)> {
        let others = draft
            .notices
            .iter()
            .filter(|notice| !self.listeners.knows(&notice.owner) || notice.news == News::Revoked);
        let message = |notice: &leasehold_core::entry::Notice| {
            let letter = Letter {
                key: format!("{}{name}", self.prefix),
                notice: notice.clone(),
            };
            (notice.owner.client(), letter.to_text())
        };
        let next_up = self
            .next_up(draft)
            .into_iter()
            .map(|it| (it, NEXT_UP.into()));
        others.map(message).chain(next_up).collect()
    }

    /// Notes waiters that were made holders a while ago and have not heard of it. Polling starts,
    /// but without a warning: a slow server or a paused process looks the same.
    fn note_silence(&self, draft: &register::Draft<R::Version>, commands: &[Command]) {
        let now = self.now();
        for command in commands {
            if let Command::Acquire(Request {
                owner,
                wait: Some(Wait { seq: 1.., .. }),
                ..
            }) = command
                && let Some(member) = draft.before.members.iter().find(|it| it.owner == *owner)
                && now - member.granted > LATE
            {
                self.silence.begin();
            }
        }
    }
}
