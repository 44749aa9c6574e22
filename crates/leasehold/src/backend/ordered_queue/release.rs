//! Removes an entry, on request or at its deadline, or keeps it for a minimum hold.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Mode, Name, Owner, Released, Ttl};

use super::{
    Entry, OrderedQueue, Queue, QueueStore, ROUNDS, Session as _,
    task::{Cause, Message, Removal, Stage, Task},
};
use crate::{
    backend::{CallContext, Failure, hedge},
    error::ErrorKind,
};

/// Gives up whatever `owner` has of `name`.
pub async fn release<S: QueueStore>(
    ordered: &Arc<OrderedQueue<S>>,
    name: &Name,
    owner: &Owner,
    min_hold: Option<Duration>,
) -> Result<Released, Failure> {
    let min_hold = min_hold.filter(|_| S::MOVES);
    ordered
        .call(name, owner, |reply| Message::Release(min_hold, reply))
        .await
}

impl<S: QueueStore> Task<S> {
    pub(super) async fn release(
        &mut self,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        let cause = match &self.stage {
            Stage::Absent => return self.release_unknown(min_hold).await,
            Stage::Kept(entry, _) => {
                if self
                    .ordered
                    .reread(CallContext::NORMAL, &self.name, entry)
                    .await?
                    .is_none()
                {
                    self.forget();
                }
                return Ok(Released::NotOurs);
            }
            Stage::Held(holder) => {
                let held = holder.held_for(self.ordered.clock.now());
                match left(&holder.entry, min_hold, held) {
                    // A failure leaves it held: a removal would cut the minimum hold short.
                    Some(left) => return Box::pin(self.keep(holder.entry.clone(), left)).await,
                    None => Cause::Released,
                }
            }
            Stage::Removing(removal) if removal.cause == Cause::Released => Cause::Released,
            Stage::Creating(_) | Stage::Waiting(_) | Stage::Removing(_) => Cause::Withdrawn,
        };
        self.remove(cause).await
    }

    /// Removes an entry whose owner fell silent, or repeats a failed removal.
    pub(super) async fn on_deadline(&mut self) {
        {
            // Atomically, so that a batched renewal either comes first or is refused.
            let mut shared = self.handle.shared();
            if shared.deadline > self.ordered.clock.now() {
                return;
            }
            shared.renewable = None;
        }
        let cause = match &self.stage {
            Stage::Removing(_) if !self.ordered.cleanups.try_take(self.ordered.clock.now()) => {
                return self.prolong(hedge::CLEANUP);
            }
            Stage::Removing(removal) => removal.cause,
            // Its own claim may have moved the entry, which must not pass for a takeover.
            Stage::Waiting(waiter) if waiter.in_doubt => Cause::Withdrawn,
            _ => Cause::Expired,
        };
        let _ = self.remove(cause).await;
    }

    /// Schedules the clean-up of a session on which a delayed request may still create an entry.
    pub(super) fn retire_later(&mut self, session: S::Session) {
        let removal = Removal {
            entry: None,
            session,
            cause: Cause::Withdrawn,
            may_have_moved: false,
        };
        let due = self.ordered.clock.now().after(hedge::CLEANUP);
        self.set(Stage::Removing(removal), due);
    }

    /// Tries to remove the entry, and schedules the next try if that fails.
    pub(super) async fn remove(&mut self, cause: Cause) -> Result<Released, Failure> {
        let Some(session) = self.stage.session().cloned() else {
            return Ok(Released::NotOurs);
        };
        let entry = self.stage.entry().cloned();
        let may_have_moved = match &self.stage {
            Stage::Held(holder) => S::MOVES && holder.in_doubt,
            Stage::Waiting(waiter) => waiter.in_doubt,
            Stage::Removing(removal) => removal.may_have_moved,
            _ => false,
        };
        let removal = Removal {
            entry,
            session,
            cause,
            may_have_moved,
        };
        self.set(Stage::Removing(removal.clone()), self.ordered.clock.now());
        let result = self.try_remove(&removal).await;
        let is_unanswered = result.as_ref().is_err_and(Failure::is_transient);
        self.ordered.cleanups.record(!is_unanswered);
        let may_remain = !removal.session.is_over() || (may_have_moved && cause != Cause::Expired);
        match result {
            Err(it) if may_remain && (it.is_transient() || it.kind() == ErrorKind::Denied) => {
                self.prolong(hedge::cleanup_pause(&it));
                // That try may come before the caller's, which must not take it for a loss.
                Err(it.maybe_sent())
            }
            result => {
                self.forget();
                result
            }
        }
    }

    async fn try_remove(&mut self, removal: &Removal<S::Session>) -> Result<Released, Failure> {
        let released = match removal.entry.clone() {
            None => Box::pin(self.release_unknown(None)).await?,
            Some(entry) if removal.cause == Cause::Expired => {
                Box::pin(self.expire(entry, removal.session.id())).await?;
                Released::NotOurs
            }
            Some(entry) => match (self.delete(&entry, false).await?, removal.cause) {
                (true, Cause::Released) => Released::Released,
                _ => Released::NotOurs,
            },
        };
        self.ordered
            .store
            .retire(CallContext::NORMAL, removal.session.clone())
            .await?;
        Ok(released)
    }

    /// Removes the entry while it is on `session`. Whoever takes an entry over moves it.
    async fn expire(&self, mut entry: Entry, session: i64) -> Result<(), Failure> {
        for _ in 0..ROUNDS {
            if self.delete(&entry, true).await? {
                return Ok(());
            }
            match self
                .ordered
                .reread(CallContext::NORMAL, &self.name, &entry)
                .await?
            {
                Some(current) if current.session == session => entry = current,
                _ => return Ok(()),
            }
        }
        Err(super::changes_too_fast())
    }

    /// Releases the owner's entries by a read: a detached lease, or one of an unanswered attempt.
    async fn release_unknown(&mut self, min_hold: Option<Duration>) -> Result<Released, Failure> {
        let queue = self.ordered.queue(CallContext::NORMAL, &self.name).await?;
        let mut released = Released::NotOurs;
        for (at, entry) in queue.entries.iter().enumerate() {
            if !entry.is_of(&self.owner) || is_kept(entry) {
                continue;
            }
            let holds = at < queue.holders();
            let age = entry.value().filter(|_| holds).map(|value| self.age(value));
            if let Some(left) = age.and_then(|age| left(entry, min_hold, age)) {
                return Box::pin(self.keep(entry.clone(), left)).await;
            }
            if self.delete(entry, false).await? && holds {
                released = Released::Released;
            }
        }
        Ok(released)
    }

    async fn delete(&self, entry: &Entry, if_unchanged: bool) -> Result<bool, Failure> {
        // The store finds the head by a scan, which seldom pays when a waiter leaves a long queue.
        let is_withdrawn =
            matches!(&self.stage, Stage::Removing(it) if it.cause != Cause::Released);
        let wants_head = !(is_withdrawn && self.ordered.waiters.is_long(&self.name));
        let removed = self
            .ordered
            .store
            .remove(CallContext::NORMAL, entry, if_unchanged, wants_head)
            .await?;
        removed.then.and_then(|head| self.pass_on(head));
        Ok(removed.was_there)
    }

    /// Gives the head of the queue to its waiter, if that is of this client, and saves it a read.
    /// A waiter that shares needs the whole queue.
    fn pass_on(&self, head: Queue) -> Option<()> {
        let next = head
            .entries
            .first()
            .filter(|it| it.mode == Mode::Exclusive)?;
        let handle = self
            .ordered
            .registry
            .find(&self.name, &next.value()?.owner)?;
        handle.send(Message::Changed(Some(head)));
        Some(())
    }

    /// A session that lasts for `left` more. The hold's end is fixed, so a retry needs no new one,
    /// and the last one cannot be revoked, because an unanswered write may have landed on it.
    async fn session_to_keep(&mut self, left: Duration) -> Result<S::Session, Failure> {
        if let Stage::Held(holder) = &self.stage
            && let Some(session) = holder.keeping.as_ref().filter(|it| !it.is_over())
        {
            return Ok(session.clone());
        }
        let session = self
            .new_session(CallContext::NORMAL, Ttl::MIN.covering(Some(left)))
            .await?;
        if let Stage::Held(holder) = &mut self.stage {
            holder.keeping = Some(session.clone());
        }
        Ok(session)
    }

    /// Leaves the name taken for `left` more, whatever becomes of this process.
    async fn keep(&mut self, mut entry: Entry, left: Duration) -> Result<Released, Failure> {
        let until = self.ordered.clock.now().after(left);
        let micros = u64::try_from(left.as_micros()).unwrap_or(u64::MAX);
        let ends = self.ordered.clock.wall_micros().saturating_add(micros);
        let was_in_doubt = matches!(&self.stage, Stage::Held(it) if it.in_doubt);
        let session = self.session_to_keep(left).await?;
        self.begin_write();
        for _ in 0..ROUNDS {
            let Some(mut value) = entry.value().cloned() else {
                return Ok(Released::NotOurs);
            };
            (value.kept, value.note, value.ttl) = (true, None, Ttl::clamped(left));
            value.until = Some((ends, self.ordered.store.term()));
            if let Some(entry) = self
                .ordered
                .store
                .write(CallContext::NORMAL, &entry, &value, Some(&session), None)
                .await?
            {
                let old = self.stage.session().cloned();
                self.set(Stage::Kept(entry, session), until);
                if let Some(old) = old {
                    let _ = self.ordered.store.retire(CallContext::NORMAL, old).await;
                }
                return Ok(Released::Kept);
            }
            // Unless this task wrote it, a kept entry was released by another process.
            let is_ours = |it: &Entry| !is_kept(it) || was_in_doubt || it.session == session.id();
            let Some(current) = self
                .ordered
                .reread(CallContext::NORMAL, &self.name, &entry)
                .await?
                .filter(is_ours)
            else {
                self.forget();
                return Ok(Released::NotOurs);
            };
            entry = current;
        }
        Err(super::changes_too_fast())
    }
}

pub(super) fn is_kept(entry: &Entry) -> bool {
    entry.value().is_some_and(|value| value.kept)
}

/// What is left of the minimum hold that the release of `entry` carries.
fn left(entry: &Entry, min_hold: Option<Duration>, held: Duration) -> Option<Duration> {
    let hold = min_hold?.min(Ttl::MAX_HOLD);
    let left = match entry.mode {
        Mode::Permit { .. } => hold,
        _ => hold.saturating_sub(held),
    };
    (!left.is_zero()).then_some(left)
}
