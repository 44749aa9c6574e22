//! A renewal in the entry's task: it may rewrite the entry, move it, or take it over.
//!
//! Whichever delayed write lands, the entry's session outlasts every promised deadline:
//!
//! - Every write compares the version, and a task promises only on a version that it wrote itself.
//!   If a later write of its own is unanswered, the promise covers that write's session too.
//! - A move names a session that was kept alive after the last promise on the compared version.
//!   For an entry on a foreign session, that takes a first write which only changes the version.

use std::{mem, slice, sync::Arc, time::Duration};

use leasehold_core::{Instant, Mode, Renewal, Renewed, Ttl};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{
    Entry, EntryValue, Queue, QueueStore, ROUNDS, Session as _,
    task::{Cause, Stage, Task},
};
use crate::backend::{CallContext, Failure};

/// A request to renew.
pub(super) struct Update {
    pub(super) renewal: Renewal,
    pub(super) edit: Edit,
    pub(super) sent: Instant,
    /// It repeats an overdue renewal.
    pub(super) is_repeat: bool,
    /// Cancelled if the entry was given up after the call. It must not be taken back then.
    pub(super) gone: Option<CancellationToken>,
    /// Limits the concurrency of a batch.
    pub(super) permits: Option<Arc<Semaphore>>,
}

/// What a renewal changes besides.
#[derive(PartialEq, Eq)]
pub(super) enum Edit {
    None,
    Detach,
    Downgrade,
    Note(Option<String>),
}

impl<S: QueueStore> Task<S> {
    pub(super) async fn update(&mut self, update: &Update) -> Result<Renewed, Failure> {
        let is_late = update.gone.as_ref().is_some_and(|it| it.is_cancelled());
        let is_released = matches!(&self.stage, Stage::Removing(it) if it.cause != Cause::Expired);
        if is_released || (is_late && update.edit != Edit::Detach) {
            return Ok(lost(
                &self.ordered.queue(CallContext::NORMAL, &self.name).await?,
            ));
        }
        let cx = &CallContext::NORMAL.renewing([update.renewal.ttl.get()].into_iter());
        self.renew(cx, &update.renewal, &update.edit, update.sent)
            .await
    }

    /// Renews from `sent` on. After a version mismatch it rereads the entry and attaches it again.
    pub(super) async fn renew(
        &mut self,
        cx: &CallContext,
        renewal: &Renewal,
        edit: &Edit,
        sent: Instant,
    ) -> Result<Renewed, Failure> {
        let mut cached = match &self.stage {
            Stage::Held(it) if it.token == renewal.token && !it.in_doubt => Some(it.entry.clone()),
            _ => None,
        };
        for _ in 0..ROUNDS {
            // Where entries cannot move, one on another session, or on an ended one, is not ours.
            let is_ours = S::MOVES || self.stage.session().is_some_and(|it| !it.is_over());
            let entry = match cached.take().filter(|_| is_ours) {
                Some(entry) => entry,
                None => {
                    let queue = self.ordered.queue_of(cx, &self.name, &self.owner).await?;
                    match find(&queue, renewal).filter(|_| is_ours) {
                        Some(entry) => entry.clone(),
                        None => return Ok(self.lose(&queue)),
                    }
                }
            };
            // A writer's lease would give an exclusive guard beside readers.
            if *edit == Edit::Detach && entry.value().is_some_and(|it| it.mode != renewal.mode) {
                return Ok(Renewed::NotOurs);
            }
            if let Some(ttl) = self.try_renew(cx, entry, renewal, edit, sent).await? {
                return Ok(Renewed::Renewed(ttl));
            }
        }
        Err(super::changes_too_fast())
    }

    /// Renews an entry whose writes have failed and not landed, without another. A full store
    /// refuses writes, and still accepts keepalives.
    async fn renew_in_doubt(
        &mut self,
        cx: &CallContext,
        renewal: &Renewal,
        sent: Instant,
    ) -> Result<Option<Ttl>, Failure> {
        let (Stage::Held(holder), store) = (&self.stage, &self.ordered.store) else {
            return Ok(None);
        };
        let sessions = &holder.possible_sessions;
        let ttl = holder.session.in_effect(renewal.ttl);
        if sessions.is_empty() || holder.token != renewal.token || holder.session.is_over() {
            return Ok(None);
        }
        let lasts = match holder.hold_until {
            // A move would keep the minimum hold.
            Some(until) => until - sent >= ttl.get(),
            // A move to a session that has ended is refused from now on, so the check settles it.
            None if sessions.iter().all(|it| it.serves(ttl)) => {
                store.keep(cx, sessions, sent).await?[0]
            }
            None => false,
        };
        let is_renewed = lasts && store.check(cx, slice::from_ref(&holder.entry)).await? == [true];
        Ok(is_renewed
            .then_some(ttl)
            .inspect(|ttl| self.prolong(ttl.get())))
    }

    /// An entry that another process has released under a minimum hold is no longer this task's to
    /// remove.
    fn lose(&mut self, queue: &Queue) -> Renewed {
        if matches!(self.stage, Stage::Held(_)) && queue.is_kept_by(&self.owner) {
            self.forget();
        }
        lost(queue)
    }

    /// Returns the effective TTL, or `None` if `entry` is out of date or a session has ended.
    async fn try_renew(
        &mut self,
        cx: &CallContext,
        entry: Entry,
        renewal: &Renewal,
        edit: &Edit,
        sent: Instant,
    ) -> Result<Option<Ttl>, Failure> {
        let (ordered, Some(stored)) = (Arc::clone(&self.ordered), entry.value()) else {
            return Ok(None);
        };
        let mut value = self.edited(stored, edit);
        let own = self.stage.session().filter(|it| it.id() == entry.session);
        let own = own.cloned();
        let (is_current, hold_until) = match &self.stage {
            Stage::Held(it) if own.is_some() => (
                !it.in_doubt && it.entry.version == entry.version,
                it.hold_until,
            ),
            _ => (false, None),
        };
        let asked = renewal.ttl;
        let needed = own.as_ref().map_or(asked, |it| it.in_effect(asked));
        let is_covered = hold_until.is_some_and(|until| until - sent >= needed.get());
        // The session must outlast all that was promised before.
        let deadline = self.handle.shared().deadline;
        let promised = hold_until.map_or(stored.ttl.get(), |until| until.max(deadline) - sent);
        let ttl = renewal.ttl.covering(Some(promised));
        let fits = |it: &S::Session| is_covered || (hold_until.is_none() && it.serves(ttl));
        let stays = |it: &S::Session| *edit != Edit::Detach && !it.is_over() && fits(it);
        let is_foreign = own.is_none();
        let written = if let Some(session) = own.filter(stays) {
            if !is_covered && !ordered.keeps(cx, &session, sent).await? {
                return Ok(None);
            }
            if is_current && value == *stored {
                let is_same = ordered.store.check(cx, slice::from_ref(&entry)).await? == [true];
                let renewed = is_same.then(|| session.in_effect(asked));
                return Ok(renewed.inspect(|ttl| self.prolong(ttl.get())));
            }
            self.begin_update(&entry, None);
            value.ttl = ttl;
            let write = ordered
                .store
                .write(cx, &entry, &value, Some(&session), None);
            match write.await {
                Err(failure) if *edit == Edit::None => {
                    let renewed = self.renew_in_doubt(cx, renewal, sent).await?;
                    return renewed.map(Some).ok_or(failure);
                }
                written => written?.map(|entry| (entry, session)),
            }
        } else {
            value.ttl = ttl;
            self.move_entry(cx, &entry, &value, is_foreign).await?
        };
        let Some((entry, session)) = written else {
            return Ok(None);
        };
        let effective = session.in_effect(renewal.ttl);
        let old = self.stage.session().filter(|it| it.id() != session.id());
        let old = old.cloned();
        match &mut self.stage {
            _ if *edit == Edit::Detach => self.forget(),
            Stage::Held(it) if it.token == renewal.token => {
                it.session = session;
                it.hold_until = hold_until.filter(|_| is_covered && old.is_none());
                self.finish_update(entry);
            }
            _ => self.hold(entry, session, renewal.token, self.age(&value)),
        }
        // Another process may have been promised the whole stored TTL.
        self.prolong(effective.covering(is_foreign.then_some(promised)).get());
        if let Some(old) = old {
            // If this fails, the old session expires.
            let _ = ordered.store.retire(cx, old).await;
        }
        Ok(Some(effective))
    }

    /// Writes `value` on a new session; `None` if `entry` is out of date or cannot move.
    async fn move_entry(
        &mut self,
        cx: &CallContext,
        entry: &Entry,
        value: &EntryValue,
        is_foreign: bool,
    ) -> Result<Option<(Entry, S::Session)>, Failure> {
        let (ordered, Some(stored), true) = (Arc::clone(&self.ordered), entry.value(), S::MOVES)
        else {
            return Ok(None);
        };
        let has_pending_move =
            matches!(&self.stage, Stage::Held(it) if it.possible_sessions.len() > 1);
        let mut entry = entry.clone();
        // A new version also ends an earlier move, so that failed ones do not pile up.
        if is_foreign || has_pending_move {
            self.begin_update(&entry, None);
            let Some(fenced) = ordered.store.write(cx, &entry, stored, None, None).await? else {
                return Ok(None);
            };
            entry = fenced;
            if !is_foreign {
                self.finish_update(entry.clone());
            }
        }
        // Batched renewals go on meanwhile, so the session is kept alive again after the last.
        let session = self.new_session(cx, value.ttl).await?;
        self.begin_update(&entry, Some(&session));
        if !ordered.keeps(cx, &session, ordered.clock.now()).await? {
            return Ok(None);
        }
        let write = ordered.store.write(cx, &entry, value, Some(&session), None);
        Ok(write.await?.map(|entry| (entry, session)))
    }

    /// Notes that a write is sent that compares `entry`, and may move it to `target`.
    fn begin_update(&mut self, entry: &Entry, target: Option<&S::Session>) {
        let mut sessions = match &mut self.stage {
            Stage::Held(it) if it.entry.version == entry.version => match it.in_doubt {
                true => mem::take(&mut it.possible_sessions),
                false => vec![it.session.clone()],
            },
            _ => Vec::new(),
        };
        self.begin_write();
        if let (Stage::Held(holder), false) = (&mut self.stage, sessions.is_empty()) {
            sessions.extend(target.cloned());
            holder.possible_sessions = sessions;
        }
    }

    /// Notes that `entry` was written, so that no earlier write can land.
    fn finish_update(&mut self, entry: Entry) {
        if let Stage::Held(holder) = &mut self.stage {
            (holder.entry, holder.in_doubt) = (entry, false);
            holder.possible_sessions.clear();
            self.publish();
        }
    }

    fn edited(&self, stored: &EntryValue, edit: &Edit) -> EntryValue {
        let mut value = stored.clone();
        let clock = &self.ordered.clock;
        match (edit, &self.stage) {
            (Edit::Downgrade, _) if value.mode == Mode::Exclusive => value.mode = Mode::Read,
            (Edit::Note(note), _) => value.note.clone_from(note),
            // The next process counts the minimum hold from this.
            (Edit::Detach, Stage::Held(holder)) => {
                let held = u64::try_from(holder.held_for(clock.now()).as_micros());
                value.since = held.ok().map(|it| clock.wall_micros().saturating_sub(it));
            }
            _ => {}
        }
        value
    }

    /// A session that lasts for `ttl` from now on.
    pub(super) async fn new_session(
        &self,
        cx: &CallContext,
        ttl: Ttl,
    ) -> Result<S::Session, Failure> {
        let now = self.ordered.clock.now();
        for _ in 0..ROUNDS {
            let session = self.ordered.store.session(cx, ttl, None).await?;
            if self.ordered.keeps(cx, &session, now).await? {
                return Ok(session);
            }
        }
        Err(Failure::unavailable("the lease or session keeps expiring"))
    }

    /// How long ago another process's entry was granted, by the wall clock.
    pub(super) fn age(&self, value: &EntryValue) -> Duration {
        let now = self.ordered.clock.wall_micros();
        Duration::from_micros(now.saturating_sub(value.since.unwrap_or(now)))
    }
}

/// What became of a lease that is not in this queue.
fn lost(queue: &Queue) -> Renewed {
    if queue.entries.is_empty() {
        Renewed::Missing
    } else {
        Renewed::NotOurs
    }
}

/// The entry to renew: it holds, under that fencing token, and was not released.
fn find<'a>(queue: &'a Queue, renewal: &Renewal) -> Option<&'a Entry> {
    let mut holders = queue.entries.iter().take(queue.holders()).enumerate();
    let (at, entry) = holders.find(|(_, entry)| entry.is_of(&renewal.owner))?;
    (!entry.value()?.kept && queue.phase(at).token == renewal.token).then_some(entry)
}
