//! What is read from a register and written there, as text and messages.

use std::time::Duration;

use leasehold_core::{
    ClientId,
    entry::{Entry, Notice, NoticeKind},
    register::{Answer, Command, Draft, Grace, Known, LocalClocks, Moment, Value},
    round::Conditions,
};

use super::{
    interface::{Change, Found, Register},
    rollback::{keep_passed_over, stale_token},
    store::Shared,
    wire,
};
use crate::backend::{
    Attempt, CallContext, Failure, Grant, Name, Request,
    common::{clients::wire::Notification, warnings::is_reserved},
    hedge,
};

/// A draft as the register takes it.
#[derive(Debug)]
pub(super) struct Encoded<V> {
    pub(super) name: Name,
    pub(super) next: Draft<V>,
    key: String,
    text: String,
    notifications: Vec<(ClientId, String)>,
}

/// How long a message may be under way before it counts as lost. That only starts polling.
const LATE: Duration = Duration::from_secs(1);

impl<V> Encoded<V> {
    pub(super) fn change(&self) -> Change<'_, V> {
        Change {
            key: &self.key,
            seen: self.next.seen.as_ref(),
            text: &self.text,
            is_free: self.next.entry.is_empty(),
            last_token: self.next.value.last_token,
            notifications: &self.notifications,
        }
    }

    /// Whether the name has more than one holder or waiter, before or after.
    pub(super) fn is_contended(&self) -> bool {
        let is_shared = |it: &Entry| it.members.len() + it.queue.len() > 1;
        is_shared(&self.next.before) || is_shared(&self.next.entry)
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
    pub(super) fn key(&self, name: &Name) -> String {
        format!("{}{name}", self.prefix)
    }

    /// The value of `name`, and its age by the store's clock. With `opens`, it is for a grant.
    pub(super) async fn read(
        &self,
        cx: &CallContext,
        name: &Name,
        opens: bool,
    ) -> Result<(Known<R::Version>, Option<Duration>), Failure> {
        let expected = self.history.position(name, self.now());
        let found = self.fetch(cx, &self.key(name), opens).await?;
        let age = found.as_ref().and_then(|it| it.age);
        let mut known = self.parse(found)?;
        // Only an acquisition creates a value.
        if self.properties.keeps_free_values && (opens || known.version.is_some()) {
            self.history
                .check(name, expected, &mut known, &self.clocks());
        }
        Ok((known, age))
    }

    /// The greatest token that no new holder may get when `commands` run on `known`.
    pub(super) fn base(&self, known: &Known<R::Version>, commands: &[Command]) -> u64 {
        let may_be_restored = self.properties.keeps_free_values;
        let stale = may_be_restored.then(|| stale_token(known, commands));
        self.register.base().max(stale.flatten().unwrap_or(0))
    }

    /// In a grace period, the rules for `commands` on a value that has been read.
    pub(super) fn grace(&self, commands: &[Command]) -> Option<Grace> {
        let lease_of = |owner: &_, is_release| {
            let (_, lease) = self.clients.reclaim(owner, is_release)?;
            Some(lease)
        };
        (self.register.grace_period()?).at(self.clock.now(), commands, lease_of)
    }

    /// Reads `key`, and repeats the read while it is overdue.
    pub(super) async fn fetch(
        &self,
        cx: &CallContext,
        key: &str,
        opens: bool,
    ) -> Result<Option<Found<R::Version>>, Failure> {
        let repeat = &cx.repeated();
        let read = |cx| async move {
            let sent = self.clock.now();
            let found = match opens {
                true => self.register.open(cx, key).await?,
                false => self.register.read(cx, key).await?,
            };
            self.latency.record(sent, self.clock.now());
            self.read_latency.record(sent, self.clock.now());
            Ok(found)
        };
        let first = Box::pin(read(cx));
        if hedge::is_rare_repeat(cx) {
            let probed = hedge::probed(&self.clock, &self.probe_turn, first, || read(cx));
            return Box::pin(probed).await;
        }
        // The driver repeats these calls as a whole.
        if cx.is_repeat() || cx.lifetime().is_some() {
            return first.await;
        }
        // A server that delays writes may still answer reads at once.
        let latency = match self.read_latency.latest() {
            Duration::ZERO => self.latency.smoothed(),
            last => last.min(self.latency.smoothed()),
        };
        hedge::backed_up(&self.clock, latency, first, || read(repeat)).await
    }

    /// What the register has answered, as a value.
    pub(super) fn parse(
        &self,
        found: Option<Found<R::Version>>,
    ) -> Result<Known<R::Version>, Failure> {
        let Some(found) = found else {
            return Ok(Known::absent());
        };
        let value = match &*found.text {
            "" => Value::default(),
            text => wire::parse(text).ok_or_else(|| {
                let store = self.properties.name;
                let message = format!("the value under this name in {store} is not a lock");
                Failure::invalid(message)
            })?,
        };
        Ok(Known {
            age: Some(value.moment.age(&self.moment(), found.age)),
            version: Some(found.version),
            value,
            floor: found.floor,
        })
    }

    /// Completes a draft that was made above [`base`](Self::base), for its write.
    pub(super) fn encode(&self, name: &Name, mut next: Draft<R::Version>) -> Encoded<R::Version> {
        // In a job's record, `kept` says that the run has ended. No fence sees the tokens of such names.
        if self.properties.keeps_free_values && !is_reserved(name.as_str()) {
            keep_passed_over(&mut next);
        }
        Encoded {
            key: self.key(name),
            text: wire::to_text(&next.value),
            notifications: self.notifications(name, &next),
            name: name.clone(),
            next,
        }
    }

    pub(super) fn conditions(&self) -> Conditions {
        Conditions {
            now: self.clock.now(),
            latency: self.latency.smoothed(),
            last_latency: self.latency.latest(),
            write_latency: self.write_latency.smoothed().max(self.latency.smoothed()),
            waiters_poll: self.waiters_poll(),
            can_claim: self.properties.can_claim,
            can_edit: self.properties.can_edit,
            reads_grants: self.waiters_poll() && !self.register.shows_unconfirmed_writes(),
            max_value_bytes: self.properties.max_value_bytes,
        }
    }

    /// The place and moment of a new write.
    pub(super) fn clocks(&self) -> LocalClocks {
        LocalClocks {
            now: self.now(),
            moment: self.moment(),
            write: self.random.bits(),
            is_polled: self.waiters_poll(),
            grace: None,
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
    fn notifications(&self, name: &Name, draft: &Draft<R::Version>) -> Vec<(ClientId, String)> {
        let is_remote =
            |it: &&Notice| !self.listeners.knows(&it.owner) || it.kind == NoticeKind::Revoked;
        let message = |notice: &Notice| {
            let key = self.key(name);
            let notice = notice.clone();
            (
                notice.owner.client(),
                Notification { key, notice }.to_text(),
            )
        };
        draft
            .notices
            .iter()
            .filter(is_remote)
            .map(message)
            .collect()
    }

    /// Notes waiters that were made holders a while ago and have not heard of it. Polling starts,
    /// but without a warning: a slow server or a paused process looks the same.
    pub(super) fn note_silence(&self, draft: &Draft<R::Version>, commands: &[Command]) {
        let now = self.now();
        for command in commands {
            if let Command::Acquire(Request { owner, wait, .. }) = command
                && wait.is_some_and(|it| it.seq > 0)
                && self.properties.notifies
                && let Some(member) = draft.before.members.iter().find(|it| it.owner == *owner)
                && now - member.granted > LATE
            {
                self.silence.begin();
            }
        }
    }
}
