//! What happens to an entry without being asked for: its turn comes, another removes it, its time
//! is up.

use std::{future::pending, sync::Arc, time::Duration};

use leasehold_core::{FencingToken, Mode, Name, acquisition::handed_over};
use tokio::join;

use super::{
    Bond as _, Line, Steps,
    claims::{Slot, Stage},
    queue::{Blocker, Queue},
    release,
    turn::{Look, first, hold, look},
};
use crate::backend::Event;

/// How soon what failed is tried again.
const AGAIN: Duration = Duration::from_millis(200);

/// How long one holds, or waits for another of the same client, before an entry is watched: most
/// have released by then.
const SETTLED: Duration = Duration::from_millis(250);

/// Gives the owner's entry an attendant, in place of the one it had.
pub(super) fn attend<S: Steps>(line: &Arc<Line<S>>, slot: &Arc<Slot<S::Bond>>) {
    let attendant = Attendant {
        line: Arc::clone(line),
        slot: Arc::clone(slot),
    };
    let stop = line.stop.clone();
    let task = tokio::spawn(async move {
        tokio::select! { biased;
            () = stop.cancelled() => {}
            () = attendant.run() => {}
        }
    });
    let old = slot.state().attendant.replace(task.abort_handle());
    if let Some(old) = old {
        old.abort();
    }
}

/// Looks for this client's waiter that is first in a queue, which came with the answer to a
/// release: it need not hear of that from the store, and read it again. Those that share need to
/// see more.
pub(super) fn pass_on<S: Steps>(line: &Arc<Line<S>>, name: &Name, queue: Queue) {
    let first = queue.entries.first();
    let alone = first.filter(|entry| entry.mode == Mode::Exclusive);
    let owner = alone.and_then(|entry| Some(&entry.form()?.owner));
    let slot = owner.and_then(|owner| line.claims.find(name, owner));
    if let Some(slot) = slot.filter(|slot| slot.state().stage == Stage::Waiting) {
        let line = Arc::clone(line);
        tokio::spawn(async move { Attendant { line, slot }.look_again(Some(queue)).await });
    }
}

struct Attendant<S: Steps> {
    line: Arc<Line<S>>,
    slot: Arc<Slot<S::Bond>>,
}

/// Whether there is anything left to attend to.
#[derive(PartialEq, Eq)]
enum Next {
    GoOn,
    Done,
}

impl<S: Steps> Attendant<S> {
    async fn run(self) {
        let mut next = Next::GoOn;
        while next == Next::GoOn {
            let (stage, blocker) = {
                let state = self.slot.state();
                if state.is_ending {
                    // Somebody else sees to it.
                    return;
                }
                let blocker = match (state.stage, &state.told, &state.entry) {
                    (Stage::Waiting, Some((_, behind)), _) => Some(behind.blocker.clone()),
                    (Stage::Held { .. }, _, Some(entry)) => Some(Blocker::one(entry)),
                    _ => None,
                };
                (state.stage, blocker)
            };
            if let Stage::Asking | Stage::Gone = stage {
                return;
            }
            next = if !self.in_time(self.change(stage, blocker)).await {
                self.end().await
            } else if stage == Stage::Waiting {
                self.look_again(None).await
            } else {
                self.look_at_own().await
            };
        }
    }

    /// Returns when what is waited for may have happened.
    async fn change(&self, stage: Stage, blocker: Option<Blocker>) {
        if let Stage::Held { since, .. } = stage {
            self.line.clock.sleep_until(since.after(SETTLED)).await;
        }
        let Some(blocker) = blocker else {
            return pending().await;
        };
        if let Some(ours) = self.of_this_client(stage, &blocker) {
            let settled = self.line.clock.now().after(SETTLED);
            tokio::select! { biased;
                () = ours.gone.cancelled() => return,
                () = self.line.clock.sleep_until(settled) => {}
            }
        }
        self.line.steps.watch(&self.slot.name, &blocker).await;
    }

    /// Whom it waits for, if that is of the same client: then its leaving is heard of here, and the
    /// store is asked only if that takes a while.
    fn of_this_client(&self, stage: Stage, blocker: &Blocker) -> Option<Arc<Slot<S::Bond>>> {
        let [entry] = &blocker.entries[..] else {
            return None;
        };
        let owner = &entry.form().filter(|_| stage == Stage::Waiting)?.owner;
        self.line.claims.find(&self.slot.name, owner)
    }

    /// Whether `change` comes before the entry's time is up.
    async fn in_time(&self, change: impl Future<Output = ()>) -> bool {
        tokio::pin!(change);
        loop {
            let until = self.slot.state().until;
            if until <= self.line.clock.now() {
                return false;
            }
            tokio::select! { biased;
                () = &mut change => return true,
                () = self.line.clock.sleep_until(until) => {}
            }
        }
    }

    /// Removes an entry whose owner fell silent.
    async fn end(&self) -> Next {
        {
            let mut state = self.slot.state();
            // In one step with the look at the clock: a renewal under way comes before or is
            // refused.
            if state.until > self.line.clock.now() {
                return Next::GoOn;
            }
            state.is_ending = true;
        }
        release::see_to_it(&self.line, &self.slot).await;
        Next::Done
    }

    /// Something changed in front of one that waits; `seen` if the queue was read since.
    async fn look_again(&self, seen: Option<Queue>) -> Next {
        let (line, slot) = (&self.line, &self.slot);
        let Some(access) = line.claims.access_of(Arc::clone(slot)).await else {
            return Next::Done;
        };
        // In this order: the waiter counts from when the attempt of that number was sent.
        let (seq, bond) = {
            let state = slot.state();
            match (state.stage, &state.entry, state.bond.clone()) {
                (Stage::Waiting, Some(_), Some(bond)) if !state.is_ending => (state.seq, bond),
                _ => return Next::GoOn,
            }
        };
        let sent = line.clock.now();
        let queue = async {
            match seen {
                Some(queue) => Ok(queue),
                None => line.steps.find(&slot.name).await,
            }
        };
        let (kept, queue) = join!(line.keeps(&bond, sent), queue);
        let looked = match (kept, queue) {
            (Ok(true), Ok(queue)) => look(line, slot, queue).await,
            (Ok(false), _) => Ok(Look::Gone),
            (Err(failure), _) | (_, Err(failure)) => Err(failure),
        };
        match looked {
            Ok(Look::Holds(token)) => {
                self.granted(&bond, token, seq);
                Next::GoOn
            }
            Ok(Look::Waits(behind)) => {
                slot.state().told = Some((sent, behind));
                Next::GoOn
            }
            Ok(Look::Gone) => {
                line.claims.close(slot);
                self.ask_again();
                Next::Done
            }
            Err(_) => {
                drop(access);
                self.pause().await;
                Next::GoOn
            }
        }
    }

    fn granted(&self, bond: &S::Bond, token: FencingToken, seq: u32) {
        let (line, slot) = (&self.line, &self.slot);
        let asked = slot.state().asked;
        hold(line, slot, token, first(bond, asked, None));
        if bond.in_effect(asked) < asked || !bond.serves(handed_over(asked)) {
            // The event has no room for a TTL that is shorter than was asked for; an answer has.
            return self.ask_again();
        }
        let event = Event::Granted {
            name: slot.name.clone(),
            owner: slot.owner.clone(),
            token,
            seq,
        };
        line.listeners.tell(event);
    }

    fn ask_again(&self) {
        let owner = self.slot.owner.clone();
        self.line.listeners.tell(Event::Again { owner });
    }

    /// Something happened to the entry of one that holds.
    async fn look_at_own(&self) -> Next {
        let (line, slot) = (&self.line, &self.slot);
        let Some(access) = line.claims.access_of(Arc::clone(slot)).await else {
            return Next::Done;
        };
        let entry = {
            let state = slot.state();
            match (state.stage, state.entry.clone()) {
                (Stage::Held { .. }, Some(entry)) if !state.is_ending => entry,
                _ => return Next::GoOn,
            }
        };
        match line.steps.check(std::slice::from_ref(&entry)).await {
            Ok(there) if there == [true] => Next::GoOn,
            Ok(_) => {
                // Whoever gives it up does so in its turn: this was another.
                line.claims.close(slot);
                let owner = slot.owner.clone();
                line.listeners.tell(Event::Revoked { owner });
                Next::Done
            }
            Err(_) => {
                drop(access);
                self.pause().await;
                Next::GoOn
            }
        }
    }

    async fn pause(&self) {
        let until = self.line.clock.now().after(AGAIN);
        self.line.clock.sleep_until(until).await;
    }
}
