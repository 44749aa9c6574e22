//! Decides whether a waiter's turn has come, and makes it a holder.

use std::time::Duration;

use leasehold_core::{
    FencingToken, Instant, Mode, Ttl,
    acquisition::{handed_over, patience},
    store::ordered_queue::Turn,
};
use tokio::join;

use super::{
    Entry, OrderedQueue, QueueStore, ROUNDS, Session,
    queue::{Behind, Queue, Who},
    task::{Holder, Stage, Task, Waiter},
    watch::RETRY,
};
use crate::backend::{CallContext, Event, Failure};

/// How long a caller in a burst waits for another's read, which tells it who holds the lock.
const FIRST_READ: Duration = Duration::from_millis(500);

/// Where an entry stands.
pub(super) enum Position {
    Holds(FencingToken),
    Waits(Behind),
    Gone,
}

impl<S: QueueStore> Task<S> {
    /// Finds the waiter in `queue`. If it joins other holders, it writes down their fencing token.
    pub(super) async fn locate(&mut self, mut queue: Queue) -> Result<Position, Failure> {
        let (ordered, Stage::Waiting(waiter)) = (&self.ordered, &mut self.stage) else {
            return Ok(Position::Gone);
        };
        for round in 0..ROUNDS {
            let Some(at) = queue.place(&waiter.entry) else {
                return Ok(Position::Gone);
            };
            let mode = queue.entries[at].mode;
            if queue.turn(at) != Turn::Now {
                let behind = queue.behind(at, mode);
                let join = || ordered.waiters.join(&self.name, &waiter.entry);
                waiter.membership.get_or_insert_with(join);
                ordered
                    .waiters
                    .observe(&self.name, &queue, &behind, ordered.clock.now());
                return Ok(Position::Waits(behind));
            }
            if queue.entries[at].who != Who::Unread {
                waiter.entry = queue.entries[at].clone();
            }
            let Some(mut value) = waiter.entry.value().cloned() else {
                return Ok(Position::Gone);
            };
            let phase = queue.phase(at);
            // Those behind a permit learn from its write that it came in.
            let may_have_successor = waiter.membership.is_some() || at + 1 < queue.entries.len();
            let is_watched = may_have_successor && matches!(mode, Mode::Permit { .. });
            if phase.source.is_none() && (!is_watched || value.phase.is_some()) {
                return Ok(Position::Holds(phase.token));
            }
            value.phase = Some(phase.token);
            value.since = value.since.or(Some(ordered.clock.wall_micros()));
            let source = phase.source.map(|at| &queue.entries[at]);
            let written = ordered.store.write(
                CallContext::NORMAL,
                &waiter.entry,
                &value,
                Some(&waiter.session),
                source,
            );
            if let Some(entry) = written.await? {
                waiter.entry = entry;
                return Ok(Position::Holds(phase.token));
            }
            // The source of the token has left or changed. The second time, it may rather be that an
            // unanswered write has changed this entry.
            queue = match round {
                1 => {
                    ordered
                        .queue_of(CallContext::NORMAL, &self.name, &self.owner)
                        .await?
                }
                _ => ordered.queue(CallContext::NORMAL, &self.name).await?,
            };
        }
        Err(super::changes_too_fast())
    }

    /// Keeps the waiter's session alive from `sent` on, and finds its position.
    pub(super) async fn refresh(
        &mut self,
        seen: Option<Queue>,
        sent: Instant,
    ) -> Result<Position, Failure> {
        let (ordered, Stage::Waiting(waiter)) = (&self.ordered, &self.stage) else {
            return Ok(Position::Gone);
        };
        let queue = async {
            match seen.filter(|queue| queue.place(&waiter.entry).is_some()) {
                Some(queue) => Ok(queue),
                None => {
                    ordered
                        .store
                        .find(CallContext::NORMAL, &self.name, &waiter.entry)
                        .await
                }
            }
        };
        let (kept, queue) = join!(
            ordered.keeps(CallContext::NORMAL, &waiter.session, sent),
            queue
        );
        if !kept? {
            return Ok(Position::Gone);
        }
        self.locate(queue?).await
    }

    /// Handles a hint that the queue has changed, and notifies the waiter of the outcome.
    pub(super) async fn on_change(&mut self, seen: Option<Queue>) {
        if seen.is_none() && self.ordered.waiters.is_long(&self.name) && self.watch_earlier_waiter()
        {
            return;
        }
        let Stage::Waiting(waiter) = &mut self.stage else {
            return;
        };
        if waiter.checks_turn_itself(seen.is_some()) {
            if waiter.blocked.take().is_some() {
                self.handle.shared().deadline =
                    self.ordered.clock.now().after(patience(waiter.ttl));
                let owner = self.owner.clone();
                self.ordered.notify(Event::Again { owner });
            }
            return;
        }
        let session = waiter.session.clone();
        let ttl = waiter.ttl;
        let seq = waiter.seq;
        let blocked = waiter.blocked.as_ref().map(|it| (it.0, it.1.clone()));
        let name = self.name.clone();
        let owner = self.owner.clone();
        let sent = self.ordered.clock.now();
        match (self.refresh(seen, sent).await, blocked) {
            (Ok(Position::Holds(token)), _) => {
                self.promote(token, first(&session, ttl, None));
                // The event has no room for a TTL that is shorter than requested; an answer has.
                let is_short = session.in_effect(ttl) < ttl || !session.serves(handed_over(ttl));
                self.ordered.notify(if is_short {
                    Event::Again { owner }
                } else {
                    Event::Granted {
                        name,
                        owner,
                        token,
                        seq,
                    }
                });
            }
            (Ok(Position::Waits(behind)), _) => self.block(sent, behind, Duration::ZERO),
            (Ok(Position::Gone), _) => {
                self.forget();
                self.ordered.notify(Event::Again { owner });
            }
            (Err(_), Some((at, behind))) => self.block(at, behind, RETRY),
            (Err(_), None) => {}
        }
    }

    /// Replaces the blocker with an earlier waiter of this client; `false` if it takes a read.
    fn watch_earlier_waiter(&mut self) -> bool {
        let Stage::Waiting(Waiter {
            entry,
            blocked: Some((_, old, _)),
            ..
        }) = &self.stage
        else {
            return false;
        };
        let Some((at, behind)) =
            self.ordered
                .waiters
                .behind(&self.name, entry, self.ordered.clock.now())
        else {
            return false;
        };
        // That waiter's task may not know yet that its entry has changed.
        let is_same = |it: &Entry| it.key == behind.blocker.entries[0].key;
        if old.blocker.entries.iter().any(is_same) {
            return false;
        }
        self.block(at, behind, Duration::ZERO);
        true
    }

    /// The position of an entry that was appended without a read of its queue.
    pub(super) async fn locate_at_tail(&mut self, sent: Instant) -> Result<Position, Failure> {
        let OrderedQueue { waiters, clock, .. } = &*self.ordered;
        // Others may watch an exclusive entry even if it holds, but a permit only if it waits.
        if let Stage::Waiting(Waiter {
            entry, membership, ..
        }) = &mut self.stage
            && (entry.mode == Mode::Exclusive || waiters.has_one_ahead(&self.name, entry))
        {
            *membership = Some(waiters.join(&self.name, entry));
            clock
                .within(FIRST_READ, waiters.first_read(&self.name, entry))
                .await;
            if let Some((at, behind)) = waiters.behind(&self.name, entry, sent) {
                let behind = behind.aged(sent - at, self.ordered.store.can_watch());
                return Ok(Position::Waits(behind));
            }
        }
        self.refresh(None, sent).await
    }

    /// Records what blocked the waiter at `at`, and watches it after `pause`.
    pub(super) fn block(&mut self, at: Instant, behind: Behind, pause: Duration) {
        let watch = self.watch_blocker(behind.blocker.clone(), pause);
        if let Stage::Waiting(waiter) = &mut self.stage {
            waiter.blocked = Some((at, behind, watch));
        }
    }

    /// Makes the waiter a holder for `ttl`.
    pub(super) fn promote(&mut self, token: FencingToken, ttl: Ttl) {
        if let Stage::Waiting(waiter) = &self.stage {
            let in_doubt = waiter.in_doubt;
            self.hold(
                waiter.entry.clone(),
                waiter.session.clone(),
                token,
                Duration::ZERO,
            );
            self.prolong(ttl.get());
            if in_doubt {
                self.begin_write();
            }
        }
    }

    /// Begins to hold an entry that was granted `age` ago. The caller sets the deadline.
    pub(super) fn hold(
        &mut self,
        entry: Entry,
        session: S::Session,
        token: FencingToken,
        age: Duration,
    ) {
        let now = self.ordered.clock.now();
        let holder = Holder {
            _watch: self.watch_own(entry.clone()),
            entry,
            session,
            token,
            since: (now, age),
            hold_until: None,
            in_doubt: false,
            possible_sessions: Vec::new(),
            keeping: None,
        };
        self.set(Stage::Held(holder), now);
    }
}

/// How long a grant of `ttl` on `session` lasts until it is renewed.
pub(super) fn first(session: &impl Session, ttl: Ttl, min_hold: Option<Duration>) -> Ttl {
    let whole = Some(ttl).filter(|ttl| session.serves(*ttl));
    let first = whole.unwrap_or_else(|| handed_over(ttl));
    let covering = Some(first.covering(min_hold)).filter(|ttl| session.serves(*ttl));
    session.in_effect(covering.unwrap_or(first))
}
