//! The pending calls of each name that this process uses, and what it knows of the name.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::{Arc, MutexGuard},
};

use leasehold_core::{
    Instant, Wait,
    register::{Answer, Command},
    round::{Conditions, NameState, Round, Step},
};
use tokio::sync::oneshot;

use super::{execute::contended, interface::TOKENS_A_WRITE};
use crate::{
    backend::{Failure, Name, Owner},
    sync::Mutex,
};

/// How many commands share one write.
const ROUND: usize = TOKENS_A_WRITE as usize - 1;

/// How many rounds of repeats one name has in flight.
const REPEATERS: u8 = 3;

type Reply = oneshot::Sender<Result<Answer, Failure>>;

#[derive(Debug)]
pub(super) struct Names<V>(Mutex<HashMap<Name, Slot<NameState<V>>>>);

#[derive(Debug, Default)]
struct Slot<S> {
    calls: VecDeque<(Command, Caller)>,
    /// The earliest time until which one of the calls may back off.
    backoff_deadline: Instant,
    /// A task serves the calls.
    is_served: bool,
    /// Dropping it ends that task's wait for a permit.
    on_other_call: Option<oneshot::Sender<()>>,
    /// The commands that it has in flight.
    running: Option<Arc<[Command]>>,
    /// From then on they may be passed. Earlier, a repeat would only compete with them.
    overdue_at: Instant,
    /// The same for the repeat of a release, if they have lost a write. That of a renewal cannot wait.
    retry_overdue_at: Instant,
    /// A repeat has succeeded since they began.
    is_passed: bool,
    repeats: VecDeque<(Command, Caller)>,
    /// How many tasks serve the repeats.
    repeaters: u8,
    state: S,
}

/// Who waits for a command.
#[derive(Debug)]
pub(super) enum Caller {
    Single(Reply),
    /// A multi-lock, which runs the command itself.
    Multi(Pause),
}

/// Says that everything before it is done. What comes later waits until `over`.
#[derive(Debug)]
pub(super) struct Pause {
    pub(super) begun: oneshot::Sender<()>,
    pub(super) over: oneshot::Receiver<()>,
}

#[derive(Default)]
pub(super) struct Callers(Vec<Reply>);

pub(super) enum Job<V> {
    Round(Box<Round<V>>, Callers),
    Pause(Pause),
}

/// A task that a name needs.
pub(super) enum Worker {
    Calls,
    Repeats,
}

impl<V> Default for Names<V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<V: Clone + PartialEq> Names<V> {
    /// Does something with what is known of `name`.
    pub(super) fn at<T>(&self, name: &Name, act: impl FnOnce(&mut NameState<V>) -> T) -> T {
        act(&mut self.lock().entry(name.clone()).or_default().state)
    }

    /// The same for a name of which something is known.
    pub(super) fn known<T>(
        &self,
        name: &Name,
        act: impl FnOnce(&mut NameState<V>) -> T,
    ) -> Option<T> {
        self.lock().get_mut(name).map(|slot| act(&mut slot.state))
    }

    /// The names that have no call in flight, and whose holders and waiters have all expired.
    pub(super) fn expired(&self, now: Instant) -> Vec<Name> {
        let names = self.lock();
        let idle = names.iter().filter(|(_, it)| !it.is_served);
        let over = idle.filter(|(_, it)| it.state.cache.is_over(now));
        over.map(|(name, _)| name.clone()).collect()
    }

    /// Removes the attempt with which `waiter` began, if it was abandoned before it was sent. The
    /// store then has nothing to withdraw.
    pub(super) fn cancel_unsent(&self, name: &Name, waiter: &Owner) -> bool {
        let is_it = |(command, caller): &(Command, Caller)| {
            let is_abandoned = matches!(caller, Caller::Single(it) if it.is_closed());
            is_abandoned && begins_wait(command) && command.owner() == Some(waiter)
        };
        let mut names = self.lock();
        let calls = names.get_mut(name).map(|it| &mut it.calls);
        let removed = calls.and_then(|it| it.remove(it.iter().position(is_it)?));
        removed.is_some()
    }

    /// Queues `calls` atomically, and has `spawn` start the tasks that they need.
    pub(super) fn push(
        &self,
        calls: impl IntoIterator<Item = (Name, Command, Caller)>,
        now: Instant,
        spawn: impl Fn(Name, Worker),
    ) {
        let mut names = self.lock();
        for (name, command, caller) in calls {
            let slot = names.entry(name.clone()).or_default();
            if let Some(worker) = slot.push(command, caller, now) {
                spawn(name, worker);
            }
        }
    }

    /// Between two jobs, if `name` has only first attempts pending. The result completes when
    /// another call arrives, which must not wait for them.
    pub(super) fn hold_first_attempts(&self, name: &Name) -> Option<oneshot::Receiver<()>> {
        let mut names = self.lock();
        let slot = names.get_mut(name).filter(|it| !it.calls.is_empty())?;
        slot.calls.iter().all(is_first_attempt).then(|| {
            let (sender, other_call) = oneshot::channel();
            (slot.running, slot.on_other_call) = (None, Some(sender));
            other_call
        })
    }

    /// What the task of `name` does next. After `None` it must end.
    pub(super) fn next_job(&self, name: &Name, overdue_at: Instant) -> Option<Job<V>> {
        let mut names = self.lock();
        let slot = names.get_mut(name)?;
        (slot.running, slot.overdue_at, slot.is_passed) = (None, overdue_at, false);
        if let Some((commands, callers)) =
            next_batch(&mut slot.calls, ROUND, Command::is_idle_alone)
        {
            slot.running = Some(Arc::clone(&commands));
            let round = Round::new(commands, slot.backoff_deadline, None);
            return Some(Job::Round(Box::new(round), callers));
        }
        if let Some((command, Caller::Multi(pause))) = slot.calls.pop_front() {
            slot.running = Some([command].into());
            return Some(Job::Pause(pause));
        }
        slot.is_served = false;
        if !slot.matters() {
            names.remove(name);
        }
        None
    }

    /// Adds the pending calls of `name` to its paused `round`, and returns the round's next step.
    pub(super) fn resume(
        &self,
        name: &Name,
        round: &mut Round<V>,
        callers: &mut Callers,
        now: Instant,
    ) -> Step<V> {
        let mut names = self.lock();
        let slot = names.entry(name.clone()).or_default();
        let room = ROUND - round.commands.len();
        let batch = next_batch(&mut slot.calls, room, Command::is_idle_alone);
        let (arrived, Callers(replies)) = batch.unwrap_or_default();
        callers.0.extend(replies);
        // No repeat has passed the new calls.
        slot.is_passed &= arrived.is_empty();
        let step = round.resume(&arrived, slot.backoff_deadline, now);
        slot.running = Some(Arc::clone(&round.commands));
        step
    }

    /// What a task that serves the repeats of `name` does next. After `None` it must end.
    pub(super) fn next_repeat(&self, name: &Name) -> Option<(Round<V>, Callers)> {
        let mut names = self.lock();
        let slot = names.get_mut(name)?;
        if let Some((commands, callers)) = next_batch(&mut slot.repeats, ROUND, |_| true) {
            let copy = Some(slot.state.clone());
            return Some((Round::new(commands, Instant::ORIGIN, copy), callers));
        }
        slot.repeaters -= 1;
        if !slot.matters() {
            names.remove(name);
        }
        None
    }

    /// Until `overdue_at`, the repeat of a release joins the running round instead of passing it.
    pub(super) fn postpone_repeats(&self, name: &Name, overdue_at: Instant) {
        if let Some(slot) = self.lock().get_mut(name) {
            slot.retry_overdue_at = overdue_at;
        }
    }

    /// A repeat has succeeded, so the remembered value is outdated too.
    pub(super) fn mark_passed(&self, name: &Name) {
        if let Some(slot) = self.lock().get_mut(name) {
            slot.is_passed = true;
            slot.state.cache.recall();
        }
    }

    pub(super) fn is_passed(&self, name: &Name) -> bool {
        self.lock().get(name).is_some_and(|slot| slot.is_passed)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }

    // Each change is made by one call that cannot panic half-way.
    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Slot<NameState<V>>>> {
        self.0.lock()
    }
}

impl<V: Clone + PartialEq> Slot<NameState<V>> {
    fn push(&mut self, command: Command, caller: Caller, now: Instant) -> Option<Worker> {
        let running = self.running.as_deref().unwrap_or_default();
        let pending = running.iter().chain(self.calls.iter().map(|it| &it.0));
        // An unanswered claim is a pending acquire, which no version orders.
        let has_claim = self.state.claim_deadline.is_some();
        let overdue_at = match command {
            Command::Release(..) => self.overdue_at.max(self.retry_overdue_at),
            _ => self.overdue_at,
        };
        if has_claim || now < overdue_at || !is_repeat(&command, pending) {
            let deadline = backoff_deadline(&command);
            self.backoff_deadline = match self.calls.is_empty() {
                true => deadline,
                false => deadline.min(self.backoff_deadline),
            };
            let call = (command, caller);
            self.on_other_call.take_if(|_| !is_first_attempt(&call));
            self.calls.push_back(call);
            return (!mem::replace(&mut self.is_served, true)).then_some(Worker::Calls);
        }
        self.repeats.push_back((command, caller));
        (self.repeats.len() == 1 && self.repeaters < REPEATERS).then(|| {
            self.repeaters += 1;
            Worker::Repeats
        })
    }

    fn matters(&self) -> bool {
        let has_task = self.is_served || self.repeaters > 0;
        has_task || self.state.cache.matters() || self.state.claim_deadline.is_some()
    }
}

impl Callers {
    /// Waits until none of them waits any more.
    pub(super) async fn gone(&mut self) {
        for reply in &mut self.0 {
            reply.closed().await;
        }
    }

    /// Removes from a paused `round` the calls that nobody needs any more, and fails those that
    /// have been retried for too long.
    pub(super) fn prune<V: Clone + PartialEq>(
        &mut self,
        round: &mut Round<V>,
        conditions: &Conditions,
    ) {
        let mut replies = mem::take(&mut self.0).into_iter();
        round.retain(conditions, |command, overrun| {
            let is_needed = |it: &Reply| !(it.is_closed() && command.is_idle_alone());
            let Some(reply) = replies.next().filter(is_needed) else {
                return false;
            };
            match overrun {
                Some(spent) => drop(reply.send(Err(contended(spent).maybe_sent()))),
                None => self.0.push(reply),
            }
            overrun.is_none()
        });
    }

    pub(super) fn answer(self, answers: Vec<Answer>) {
        for (reply, answer) in self.0.into_iter().zip(answers) {
            let _ = reply.send(Ok(answer));
        }
    }

    pub(super) fn fail(self, failure: &Failure) {
        for reply in self.0 {
            let _ = reply.send(Err(failure.clone()));
        }
    }
}

/// Takes up to `room` calls before the next multi-lock, and skips those that need a caller and have
/// none.
fn next_batch(
    calls: &mut VecDeque<(Command, Caller)>,
    room: usize,
    needs_caller: fn(&Command) -> bool,
) -> Option<(Arc<[Command]>, Callers)> {
    let (mut commands, mut replies) = (Vec::new(), Vec::new());
    while commands.len() < room && matches!(calls.front(), Some((_, Caller::Single(_)))) {
        if let Some((command, Caller::Single(reply))) = calls.pop_front()
            && !(reply.is_closed() && needs_caller(&command))
        {
            commands.push(command);
            replies.push(reply);
        }
    }
    (!commands.is_empty()).then(|| (commands.into(), Callers(replies)))
}

/// Whether `command` repeats the last `pending` one of its owner, and may pass all of those.
fn is_repeat<'a>(command: &Command, pending: impl Iterator<Item = &'a Command>) -> bool {
    use Command::{Annotate, Release, Renew};
    if !matches!(command, Renew(_) | Release(..)) {
        return false;
    }
    let mut repeats = false;
    for earlier in pending.filter(|it| it.owner() == command.owner()) {
        match (earlier, command) {
            (Renew(_), Renew(_)) => repeats = true,
            (Release(_, old), Release(_, new)) if old == new => repeats = true,
            (Renew(_) | Annotate(..), _) => {}
            _ => return false,
        }
    }
    repeats
}

/// Whether a call is a try, or begins a wait.
fn is_first_attempt((command, caller): &(Command, Caller)) -> bool {
    matches!(caller, Caller::Single(_)) && (is_try(command) || begins_wait(command))
}

/// One with a minimum hold does not count, because a waiter that has been granted the lock sends the
/// same request.
const fn is_try(command: &Command) -> bool {
    matches!(command, Command::Acquire(it) if it.wait.is_none() && it.min_hold.is_none())
}

/// Whether the caller of `command` has neither the lock nor a place to lose.
pub(super) fn is_new_acquire(command: &Command) -> bool {
    let is_outside = |it: Wait| it.ticket.is_none();
    is_try(command) || matches!(command, Command::Acquire(it) if it.wait.is_some_and(is_outside))
}

/// Whether `command` is a waiter's first attempt. A later one can have left something in the store.
fn begins_wait(command: &Command) -> bool {
    let is_first = |it: Wait| it.seq == 0 && it.ticket.is_none();
    matches!(command, Command::Acquire(it) if it.wait.is_some_and(is_first))
}

/// Until when the caller of `command` would back off.
fn backoff_deadline(command: &Command) -> Instant {
    let wait = match command {
        Command::Acquire(it) if begins_wait(command) => it.wait,
        _ => None,
    };
    wait.map_or(Instant::ORIGIN, |it| it.backoff_deadline)
}
