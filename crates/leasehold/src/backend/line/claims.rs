//! What this client has in the store, or may have: one slot for each owner.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use leasehold_core::{FencingToken, Instant, Name, Owner, Ttl};
use tokio::{sync::OwnedMutexGuard, task::AbortHandle};
use tokio_util::sync::CancellationToken;

use super::queue::{Behind, Entry};

#[derive(Debug)]
pub(super) struct Claims<B>(Mutex<Slots<B>>);

type Slots<B> = HashMap<(Name, Owner), Arc<Slot<B>>>;

impl<B> Default for Claims<B> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

/// One owner's.
#[derive(Debug)]
pub(super) struct Slot<B> {
    pub(super) name: Name,
    pub(super) owner: Owner,
    /// Held by whatever changes the owner's entry, so that nothing overtakes what came before it.
    turn: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<State<B>>,
    /// Given when the slot is out of use.
    pub(super) gone: CancellationToken,
}

/// What is known of an owner's entry.
#[derive(Clone, Debug)]
pub(super) struct State<B> {
    pub(super) stage: Stage,
    /// As it was last seen or written.
    pub(super) entry: Option<Entry>,
    /// What it hangs on, or would if it came to be.
    pub(super) bond: Option<B>,
    /// A request that creates it had no answer.
    pub(super) is_uncertain: bool,
    /// When it ends if nothing is heard: a lease with its TTL, a wait with its patience. Others may
    /// hang on the same, so this client sees to it; if it dies, the store does.
    pub(super) until: Instant,
    /// Set while the bond is sized for a minimum hold: it lasts until then without a keepalive. A
    /// keepalive would start the whole hold again, and a crashed holder would block the next period.
    pub(super) hold_until: Option<Instant>,
    /// A write that moves it to another bond may be in flight. Until a write has succeeded, a
    /// keepalive of this bond renews nothing: the move could still arrive and undo it.
    pub(super) is_moving: bool,
    /// It is being removed: it is used up.
    pub(super) is_ending: bool,
    /// The TTL that was asked for last.
    pub(super) asked: Ttl,
    /// The number of the waiter's last attempt.
    pub(super) seq: u32,
    /// What a waiter was told, and when.
    pub(super) told: Option<(Instant, Behind)>,
    /// What happens without being asked for.
    pub(super) attendant: Option<AbortHandle>,
}

/// How far an owner has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing is known to be in the store.
    #[default]
    Asking,
    Waiting,
    Held {
        since: Instant,
        token: FencingToken,
    },
    /// Released, and the minimum hold runs.
    Kept,
    /// The slot is out of use: the owner has another or none.
    Gone,
}

impl<B> Default for State<B> {
    fn default() -> Self {
        Self {
            stage: Stage::Asking,
            entry: None,
            bond: None,
            is_uncertain: false,
            until: Instant::ORIGIN,
            hold_until: None,
            is_moving: false,
            is_ending: false,
            asked: Ttl::DEFAULT,
            seq: 0,
            told: None,
            attendant: None,
        }
    }
}

impl<B> Slot<B> {
    pub(super) fn state(&self) -> MutexGuard<'_, State<B>> {
        lock(&self.state)
    }

    /// Nothing of it is in the store any more.
    pub(super) fn reset(&self) {
        let mut state = self.state();
        let attendant = state.attendant.take();
        *state = State::default();
        drop(state);
        if let Some(attendant) = attendant {
            attendant.abort();
        }
    }
}

/// The right to change an owner's entry.
#[derive(Debug)]
pub(super) struct Access<B> {
    pub(super) slot: Arc<Slot<B>>,
    _turn: OwnedMutexGuard<()>,
}

/// Makes `async move` capture the guard too, and not only the field that it names.
impl<B> Drop for Access<B> {
    fn drop(&mut self) {}
}

impl<B> Claims<B> {
    /// Waits until nothing else of this owner is under way.
    pub(super) async fn access(&self, name: &Name, owner: &Owner) -> Access<B> {
        loop {
            let slot = self.slot(name, owner);
            if let Some(access) = self.access_of(slot).await {
                return access;
            }
        }
    }

    /// The same for a slot that is known; `None` when it is out of use.
    pub(super) async fn access_of(&self, slot: Arc<Slot<B>>) -> Option<Access<B>> {
        let turn = Arc::clone(&slot.turn);
        // In the order of the calls, also before they are waited for.
        let turn = match Arc::clone(&turn).try_lock_owned() {
            Ok(turn) => turn,
            Err(_) => turn.lock_owned().await,
        };
        let lives = slot.state().stage != Stage::Gone;
        lives.then_some(Access { slot, _turn: turn })
    }

    fn slot(&self, name: &Name, owner: &Owner) -> Arc<Slot<B>> {
        let new = || {
            Arc::new(Slot {
                name: name.clone(),
                owner: owner.clone(),
                turn: Arc::default(),
                state: Mutex::default(),
                gone: CancellationToken::new(),
            })
        };
        let mut slots = lock(&self.0);
        let key = (name.clone(), owner.clone());
        Arc::clone(slots.entry(key).or_insert_with(new))
    }

    pub(super) fn find(&self, name: &Name, owner: &Owner) -> Option<Arc<Slot<B>>> {
        lock(&self.0).get(&(name.clone(), owner.clone())).cloned()
    }

    /// Takes the slot out of use.
    pub(super) fn close(&self, slot: &Arc<Slot<B>>) {
        let key = (slot.name.clone(), slot.owner.clone());
        let mut slots = lock(&self.0);
        if slots.get(&key).is_some_and(|it| Arc::ptr_eq(it, slot)) {
            slots.remove(&key);
        }
        drop(slots);
        slot.reset();
        slot.state().stage = Stage::Gone;
        slot.gone.cancel();
    }

    /// Takes the slot out of use if there is nothing to remember.
    pub(super) fn close_empty(&self, slot: &Arc<Slot<B>>) {
        let state = slot.state();
        let is_empty = state.stage == Stage::Asking && !state.is_uncertain;
        drop(state);
        if is_empty {
            self.close(slot);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
