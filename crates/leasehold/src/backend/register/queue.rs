//! The pending calls of each name that this process uses, and what it knows of the name.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use leasehold_core::{
    Instant,
    register::{Answer, Command, Desk},
};
use tokio::sync::oneshot;

use super::{
    interface::TOKENS_A_WRITE, pacer::Pacer, patience::backoff_deadline, repeat::is_repeat,
};
use crate::backend::{Failure, Name, Owner};

/// How many commands share one write.
const ROUND: usize = TOKENS_A_WRITE as usize - 1;

/// How many rounds of repeats one name has in flight.
const REPEATERS: u8 = 3;

type Reply = oneshot::Sender<Result<Answer, Failure>>;

#[derive(Debug)]
pub(super) struct Names<V>(Mutex<HashMap<Name, Slot<V>>>);

#[derive(Debug)]
struct Slot<V> {
    calls: VecDeque<(Command, Caller)>,
    /// The earliest time until which one of the calls may back off.
    backoff_deadline: Instant,
    /// A task serves the calls.
    is_served: bool,
    /// The commands that it has in flight.
    running: Option<Arc<[Command]>>,
    /// From then on they may be passed. Earlier, a repeat would only compete with them.
    overdue_at: Instant,
    /// A repeat has succeeded since they began.
    is_passed: bool,
    repeats: VecDeque<(Command, Caller)>,
    /// How many tasks serve the repeats.
    repeaters: u8,
    desk: Desk<V>,
    pacer: Pacer,
    /// The deadline of a claim that got no answer, and may still be granted.
    unsettled: Option<Instant>,
    /// When a write last lost to another, unless one has succeeded since.
    overtaken_at: Option<Instant>,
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

/// Commands that share one write.
pub(super) struct Round {
    pub(super) commands: Arc<[Command]>,
    pub(super) callers: Callers,
}

pub(super) struct Callers(Vec<Reply>);

pub(super) enum Step {
    /// With the time until which it may back off.
    Round(Round, Instant),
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

impl<V> Default for Slot<V> {
    fn default() -> Self {
        Self {
            calls: VecDeque::new(),
            backoff_deadline: Instant::ORIGIN,
            is_served: false,
            running: None,
            overdue_at: Instant::ORIGIN,
            is_passed: false,
            repeats: VecDeque::new(),
            repeaters: 0,
            desk: Desk::default(),
            pacer: Pacer::default(),
            unsettled: None,
            overtaken_at: None,
        }
    }
}

impl<V: Clone + PartialEq> Names<V> {
    /// Does something with what is known of `name`.
    pub(super) fn at<T>(&self, name: &Name, act: impl FnOnce(&mut Desk<V>) -> T) -> T {
        act(&mut self.lock().entry(name.clone()).or_default().desk)
    }

    /// The same, with the deadline of its unsettled claim.
    pub(super) fn with_claim<T>(
        &self,
        name: &Name,
        act: impl FnOnce(&mut Desk<V>, &mut Option<Instant>) -> T,
    ) -> T {
        let mut names = self.lock();
        let slot = names.entry(name.clone()).or_default();
        act(&mut slot.desk, &mut slot.unsettled)
    }

    /// The same, with its pacer.
    pub(super) fn with_pacer<T>(
        &self,
        name: &Name,
        act: impl FnOnce(&mut Desk<V>, &mut Pacer) -> T,
    ) -> T {
        let mut names = self.lock();
        let slot = names.entry(name.clone()).or_default();
        act(&mut slot.desk, &mut slot.pacer)
    }

    /// The same for a name of which something is known.
    pub(super) fn known<T>(&self, name: &Name, act: impl FnOnce(&mut Desk<V>) -> T) -> Option<T> {
        self.lock().get_mut(name).map(|slot| act(&mut slot.desk))
    }

    /// The names whose holders and waiters have all expired.
    pub(super) fn expired(&self, now: Instant) -> Vec<Name> {
        let names = self.lock();
        let over = names.iter().filter(|(_, slot)| slot.desk.is_over(now));
        over.map(|(name, _)| name.clone()).collect()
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
            if let Some(worker) = names
                .entry(name.clone())
                .or_default()
                .push(command, caller, now)
            {
                spawn(name, worker);
            }
        }
    }

    /// What the task of `name` does next. After `None` it must end.
    pub(super) fn next_step(&self, name: &Name, overdue_at: Instant) -> Option<Step> {
        let mut names = self.lock();
        let slot = names.get_mut(name)?;
        (slot.running, slot.overdue_at, slot.is_passed) = (None, overdue_at, false);
        if let Some(round) = next_round(&mut slot.calls, Command::is_idle_alone) {
            slot.running = Some(Arc::clone(&round.commands));
            return Some(Step::Round(round, slot.backoff_deadline));
        }
        if let Some((command, Caller::Multi(pause))) = slot.calls.pop_front() {
            slot.running = Some([command].into());
            return Some(Step::Pause(pause));
        }
        slot.is_served = false;
        if !slot.matters() {
            names.remove(name);
        }
        None
    }

    /// What a task that serves the repeats of `name` does next, with a copy of what is known.
    pub(super) fn next_repeats(&self, name: &Name) -> Option<(Round, Desk<V>)> {
        let mut names = self.lock();
        let slot = names.get_mut(name)?;
        if let Some(round) = next_round(&mut slot.repeats, |_| true) {
            return Some((round, slot.desk.clone()));
        }
        slot.repeaters -= 1;
        if !slot.matters() {
            names.remove(name);
        }
        None
    }

    /// A repeat has succeeded, so the remembered value is outdated too.
    pub(super) fn mark_passed(&self, name: &Name) {
        if let Some(slot) = self.lock().get_mut(name) {
            slot.is_passed = true;
            slot.desk.recall();
        }
    }

    pub(super) fn overtaken_at(&self, name: &Name) -> Option<Instant> {
        self.lock().get(name)?.overtaken_at
    }

    pub(super) fn set_overtaken_at(&self, name: &Name, at: Option<Instant>) {
        if let Some(slot) = self.lock().get_mut(name) {
            slot.overtaken_at = at;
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
    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Slot<V>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<V: Clone + PartialEq> Slot<V> {
    fn push(&mut self, command: Command, caller: Caller, now: Instant) -> Option<Worker> {
        let running = self.running.as_deref().unwrap_or_default();
        let pending = running.iter().chain(self.calls.iter().map(|it| &it.0));
        // An unsettled claim is a pending acquire, which no version orders.
        if self.unsettled.is_some() || now < self.overdue_at || !is_repeat(&command, pending) {
            let deadline = backoff_deadline(&command);
            self.backoff_deadline = match self.calls.is_empty() {
                true => deadline,
                false => deadline.min(self.backoff_deadline),
            };
            self.calls.push_back((command, caller));
            return (!mem::replace(&mut self.is_served, true)).then_some(Worker::Calls);
        }
        self.repeats.push_back((command, caller));
        (self.repeats.len() == 1 && self.repeaters < REPEATERS).then(|| {
            self.repeaters += 1;
            Worker::Repeats
        })
    }

    fn matters(&self) -> bool {
        self.is_served || self.repeaters > 0 || self.desk.matters() || self.unsettled.is_some()
    }
}

impl Callers {
    /// Waits until none of them waits any more.
    pub(super) async fn gone(&mut self) {
        for reply in &mut self.0 {
            reply.closed().await;
        }
    }

    pub(super) fn answer(self, outcome: Result<Vec<Answer>, Failure>) {
        match outcome {
            Ok(answers) => {
                for (reply, answer) in self.0.into_iter().zip(answers) {
                    let _ = reply.send(Ok(answer));
                }
            }
            Err(failure) => {
                for reply in self.0 {
                    let _ = reply.send(Err(failure.clone()));
                }
            }
        }
    }
}

/// Takes the calls before the next multi-lock, and skips those that need a caller and have none.
fn next_round(
    calls: &mut VecDeque<(Command, Caller)>,
    needs_caller: fn(&Command) -> bool,
) -> Option<Round> {
    let (mut commands, mut replies) = (Vec::new(), Vec::new());
    while commands.len() < ROUND && matches!(calls.front(), Some((_, Caller::Single(_)))) {
        if let Some((command, Caller::Single(reply))) = calls.pop_front()
            && !(reply.is_closed() && needs_caller(&command))
        {
            commands.push(command);
            replies.push(reply);
        }
    }
    (!commands.is_empty()).then(|| Round {
        commands: commands.into(),
        callers: Callers(replies),
    })
}

pub(super) const fn owner(command: &Command) -> Option<&Owner> {
    use Command::{Acquire, Annotate, Ask, Detach, Downgrade, Force, Release, Renew};
    match command {
        Acquire(it) => Some(&it.owner),
        Renew(it) | Detach(it) | Downgrade(it) | Annotate(it, _) => Some(&it.owner),
        Release(owner, _) => Some(owner),
        Ask(_) | Force(_) => None,
    }
}
