//! One attempt: at one name, or at several in one step.

use std::{future::pending, slice, sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, Busy, FencingToken, Grant, Instant, Queued, Renewal, Renewed, Request, Ttl,
    acquisition::handed_over,
};
use tokio::join;

use super::{
    Entered, New, On, OrderedQueue, QueueStore, ROUNDS, Session,
    claim::NEAR_HEAD,
    queue::{Behind, Queue},
    task::{Cause, Holder, Message, Stage, Task, Waiter},
    turn::{Position, first},
    update::Edit,
    wire::EntryValue,
};
use crate::{
    backend::{CallContext, Failure, MultiAttempt, Sent, register::catch_panic},
    task::spawn_on,
};

/// For how long a waiter's heartbeat only checks that its blocker is still there. Otherwise the
/// heartbeats of N waiters would read N² entries.
const FRESH: Duration = Duration::from_secs(20);

/// Takes the lock for `request.owner`, or says who has it.
pub async fn acquire<S: QueueStore>(
    ordered: &Arc<OrderedQueue<S>>,
    request: &Request,
) -> Result<Attempt, Failure> {
    ordered.check_name(&request.name);
    check::<S>(request)?;
    let message = |reply| Message::Acquire(request.clone(), ordered.clock.now(), reply);
    ordered.call(&request.name, &request.owner, message).await
}

/// Takes all of these locks or none.
pub async fn acquire_all<S: QueueStore>(
    ordered: &Arc<OrderedQueue<S>>,
    requests: &[Request],
) -> Result<MultiAttempt, Failure> {
    requests.iter().for_each(|it| ordered.check_name(&it.name));
    requests.iter().try_for_each(check::<S>)?;
    let sent = ordered.clock.now();
    let requests = requests.to_vec();
    let borrow = |it: &Request| ordered.call(&it.name, &it.owner, Message::Lend);
    let loans: Vec<_> = requests.iter().map(borrow).collect();
    let transaction = spawn_on(&ordered.runtime, async move {
        let mut tasks = Vec::with_capacity(loans.len());
        for loan in loans {
            tasks.push(loan.await?);
        }
        let taken = catch_panic(take(&mut tasks, &requests, sent)).await;
        tasks.into_iter().for_each(Task::spawn);
        Ok(taken??.map_or_else(|(at, _)| MultiAttempt::Busy(at), MultiAttempt::Granted))
    });
    transaction.await.map_err(|_| super::runtime_ended())?
}

fn check<S: QueueStore>(request: &Request) -> Result<(), Failure> {
    request
        .min_hold
        .map_or(Ok(()), |_| super::outliving::<S>("minimum hold"))
}

impl<S: QueueStore> Task<S> {
    /// Makes one attempt, whose grant counts from `sent`.
    pub(super) async fn acquire(
        &mut self,
        request: &Request,
        sent: Instant,
    ) -> Result<Attempt, Failure> {
        let repeated = match &self.stage {
            Stage::Absent | Stage::Creating(_) => None,
            // A waiter starts over under a new owner, but a job's record is retried under this one.
            Stage::Removing(it) if it.cause != Cause::Released && request.wait.is_none() => {
                let cause = it.cause;
                Box::pin(self.remove(cause)).await?;
                None
            }
            Stage::Kept(..) | Stage::Removing(_) => return Ok(Attempt::Ended),
            Stage::Waiting(Waiter { entry, .. }) | Stage::Held(Holder { entry, .. })
                if entry.mode != request.mode =>
            {
                let limit = entry.mode.limit();
                return Ok(Attempt::Conflict { limit });
            }
            Stage::Waiting(_) => {
                let attempt = Box::pin(self.heartbeat(request, sent)).await?;
                if matches!(&attempt, Some(Attempt::Queued(it)) if it.place < NEAR_HEAD) {
                    self.keep_spare_alive();
                }
                attempt
            }
            &Stage::Held(Holder { token, .. }) => self
                .grant(request, token, sent)
                .await?
                .map(Attempt::Granted),
        };
        if let Some(attempt) = repeated {
            return Ok(attempt);
        }
        if request.wait.is_some() {
            return self.enqueue(request, sent).await;
        }
        Ok(
            match take(slice::from_mut(self), slice::from_ref(request), sent).await? {
                Ok(grants) => Attempt::Granted(grants[0]),
                Err((_, refusal)) => refusal,
            },
        )
    }

    /// A waiter's repeated attempt; `None` if its entry is gone.
    async fn heartbeat(
        &mut self,
        request: &Request,
        sent: Instant,
    ) -> Result<Option<Attempt>, Failure> {
        if let (Stage::Waiting(waiter), Some(wait)) = (&mut self.stage, request.wait) {
            (waiter.seq, waiter.ttl) = (wait.seq, request.ttl);
            self.prolong(wait.patience);
        }
        if self.knows_position(sent)
            && let Stage::Waiting(waiter) = &self.stage
            && let Some((at, behind, _)) = &waiter.blocked
            && let [blocker] = &behind.blocker.entries[..]
        {
            let ordered = &self.ordered;
            let entries = [waiter.entry.clone(), blocker.clone()];
            let (kept, same) = join!(
                ordered.keeps(CallContext::NORMAL, &waiter.session, sent),
                ordered.store.check(CallContext::NORMAL, &entries)
            );
            if kept? & (same? == [true, true]) {
                let behind = behind.clone().aged(sent - *at, ordered.store.can_watch());
                return Ok(Some(self.queued(request, behind)));
            }
        }
        let position = match self.claim(sent).await? {
            Some(position) => position,
            None => self.refresh(None, sent).await?,
        };
        self.attempt(request, position, sent).await
    }

    /// Whether the waiter's last read is recent, or was just replaced with that of another waiter.
    fn knows_position(&mut self, now: Instant) -> bool {
        let Stage::Waiting(Waiter {
            entry,
            blocked: Some((at, behind, _)),
            ..
        }) = &mut self.stage
        else {
            return false;
        };
        let is_fresh = now - *at < FRESH;
        if is_fresh && behind.holder.is_some() {
            return true;
        }
        let waiters = &self.ordered.waiters;
        if (is_fresh || waiters.may_skip_read(&self.name, entry.mode, Some(entry.created), now))
            && let Some((read_at, latest)) = waiters.behind(&self.name, entry, now)
        {
            let blocker = behind.blocker.clone();
            *at = read_at;
            *behind = Behind { blocker, ..latest };
            return true;
        }
        false
    }

    /// Appends an entry to the queue.
    async fn enqueue(&mut self, request: &Request, sent: Instant) -> Result<Attempt, Failure> {
        for _ in 0..ROUNDS {
            let (on, _joining) = self
                .ordered
                .waiters
                .begin_join(&self.name, request.mode, sent);
            let entered = enter(slice::from_mut(self), slice::from_ref(request), on, sent);
            let queue = match entered.await? {
                Some(Entered::In(mut entered)) => entered.swap_remove(0).1,
                Some(Entered::Orphaned) => return Ok(Attempt::Ended),
                Some(Entered::Out(_)) | None => continue,
            };
            let position = match on {
                On::Tail => Box::pin(self.locate_at_tail(sent)).await,
                _ => self.locate(queue).await,
            };
            let position = position.map_err(Failure::maybe_sent)?;
            let attempt = self.attempt(request, position, sent).await;
            return attempt.map_err(Failure::maybe_sent)?.ok_or_else(deleted);
        }
        Err(Failure::unavailable("the lease or session keeps expiring"))
    }

    /// The answer to a waiter at `position`; `None` if its entry is gone.
    async fn attempt(
        &mut self,
        request: &Request,
        position: Position,
        sent: Instant,
    ) -> Result<Option<Attempt>, Failure> {
        Ok(match position {
            Position::Holds(token) => self
                .grant(request, token, sent)
                .await?
                .map(Attempt::Granted),
            Position::Waits(behind) => {
                self.block(sent, behind.clone(), Duration::ZERO);
                Some(self.queued(request, behind))
            }
            Position::Gone => {
                self.forget();
                None
            }
        })
    }

    /// Grants the lock on a session that covers the request; `None` if the entry is gone.
    async fn grant(
        &mut self,
        request: &Request,
        token: FencingToken,
        sent: Instant,
    ) -> Result<Option<Grant>, Failure> {
        let Request {
            mode,
            ttl,
            min_hold,
            ..
        } = *request;
        let whole = ttl.covering(min_hold);
        let needed = min_hold.map_or(handed_over(ttl), |_| whole);
        // A waiter's session has been kept alive from `sent` on, a holder's not yet.
        let is_covered = matches!(&self.stage, Stage::Waiting(it) if it.serves(needed));
        self.promote(token, handed_over(ttl));
        if !is_covered {
            let renewal = Renewal::new(self.name.clone(), self.owner.clone(), mode, token, whole);
            let cx = CallContext::NORMAL.urgent(ttl.get());
            let renewed = Box::pin(self.renew(&cx, &renewal, &Edit::None, sent)).await?;
            if !matches!(renewed, Renewed::Renewed(_)) {
                self.forget();
            }
        }
        let Stage::Held(holder) = &mut self.stage else {
            return Ok(None);
        };
        let first = first(&holder.session, ttl, min_hold);
        let ttl = holder.session.in_effect(ttl);
        if first > ttl {
            holder.hold_until = holder.hold_until.max(Some(sent.after(first.get())));
            self.publish();
        }
        self.prolong(first.get());
        Ok(Some(Grant::new(token, ttl).with_first(first)))
    }

    fn queued(&self, request: &Request, behind: Behind) -> Attempt {
        if request.wait.is_none() {
            return Attempt::Busy(Busy::new(behind.change_in, behind.holder));
        }
        let ticket = self.stage.entry().map_or(0, |it| it.created.unsigned_abs());
        Attempt::Queued(Queued::new(
            behind.place,
            ticket,
            behind.change_in,
            behind.holder,
        ))
    }

    /// The entry to create. After an unanswered attempt it names the same session. A multi-lock
    /// queues only for its first session.
    async fn new_entry(
        &mut self,
        request: &Request,
        is_first: bool,
    ) -> Result<New<S::Session>, Failure> {
        let Request { ttl, min_hold, .. } = *request;
        let whole = ttl.covering(min_hold);
        let waiting = request.wait.map(|_| handed_over(ttl).covering(min_hold));
        let (session, again) = match &self.stage {
            Stage::Creating(session) if !session.is_over() => (session.clone(), true),
            Stage::Absent | Stage::Creating(_) if is_first => {
                (self.queue_for_session(whole, waiting).await?, false)
            }
            Stage::Absent | Stage::Creating(_) => (
                self.ordered
                    .store
                    .session(CallContext::NORMAL, whole, waiting)
                    .await?,
                false,
            ),
            _ => return Err(orphaned()),
        };
        Ok(New {
            name: self.name.clone(),
            value: EntryValue::new(self.owner.clone(), request.mode, session.in_effect(whole)),
            session,
            again,
        })
    }

    /// Forgets a caller that has left meanwhile, if the store has nothing of it.
    async fn queue_for_session(
        &mut self,
        ttl: Ttl,
        waiting: Option<Ttl>,
    ) -> Result<S::Session, Failure> {
        let abandoned = async {
            match &mut self.caller {
                Some(caller) => caller.closed().await,
                None => pending().await,
            }
        };
        let store = &self.ordered.store;
        let session = store
            .session_for_acquire(CallContext::NORMAL, ttl, waiting, abandoned)
            .await;
        if session.is_err() && matches!(self.stage, Stage::Absent) {
            self.caller.take_if(|it| it.is_closed());
        }
        session
    }
}

/// Takes all or none, without waiting. The inner error is the first that is taken, with its answer.
async fn take<S: QueueStore>(
    tasks: &mut [Task<S>],
    requests: &[Request],
    sent: Instant,
) -> Result<Result<Vec<Grant>, (usize, Attempt)>, Failure> {
    let mut seen: Option<Vec<Queue>> = None;
    for _ in 0..ROUNDS {
        let on = seen.as_deref().map_or(On::Free, On::Since);
        let entered = match enter(tasks, requests, on, sent).await? {
            None => continue,
            Some(Entered::Orphaned) => return Err(orphaned()),
            Some(Entered::Out(queues)) => {
                for (at, (queue, it)) in queues.iter().zip(requests).enumerate() {
                    if queue.is_kept_by(&it.owner) {
                        return Ok(Err((at, Attempt::Ended)));
                    }
                    if !queue.is_free(it.mode) {
                        let behind = queue.behind(queue.entries.len(), it.mode);
                        return Ok(Err((at, refusal(behind))));
                    }
                }
                seen = Some(queues);
                continue;
            }
            Some(Entered::In(entered)) => entered,
        };
        let mut tokens = Vec::with_capacity(tasks.len());
        for (at, (_, queue)) in entered.into_iter().enumerate() {
            match tasks[at].locate(queue).await.map_err(Failure::maybe_sent)? {
                Position::Holds(token) => tokens.push(token),
                // Somebody came in between.
                Position::Waits(behind) => {
                    withdraw(tasks).await?;
                    return Ok(Err((at, refusal(behind))));
                }
                Position::Gone => return Err(deleted()),
            }
        }
        let mut grants = Vec::with_capacity(tasks.len());
        for ((task, request), token) in tasks.iter_mut().zip(requests).zip(tokens) {
            let grant = task.grant(request, token, sent).await;
            grants.push(grant.map_err(Failure::maybe_sent)?.ok_or_else(deleted)?);
        }
        return Ok(Ok(grants));
    }
    Err(Failure::unavailable(
        "the queue changes faster than it is read",
    ))
}

/// Creates entries, and keeps their sessions alive from `sent` on; `None` if one had ended.
async fn enter<S: QueueStore>(
    tasks: &mut [Task<S>],
    requests: &[Request],
    on: On<'_>,
    sent: Instant,
) -> Result<Option<Entered>, Failure> {
    let ordered = Arc::clone(&tasks[0].ordered);
    let mut new = Vec::with_capacity(tasks.len());
    for (task, request) in tasks.iter_mut().zip(requests) {
        new.push(task.new_entry(request, new.is_empty()).await?);
    }
    let sessions: Vec<S::Session> = new.iter().map(|new| new.session.clone()).collect();
    for (task, session) in tasks.iter_mut().zip(&sessions) {
        task.stage = Stage::Creating(session.clone());
    }
    let (kept, entered) = join!(
        ordered.store.keep(CallContext::NORMAL, &sessions, sent),
        ordered.store.enter(CallContext::NORMAL, &new, on)
    );
    match entered {
        Err(_) if sessions.iter().any(Session::is_over) => {
            tasks.iter_mut().for_each(Task::forget);
            Ok(None)
        }
        Err(failure) => {
            for (task, new) in tasks.iter_mut().zip(&new) {
                if failure.sent() == Sent::No && !new.again {
                    task.forget();
                }
            }
            Err(failure)
        }
        Ok(out @ (Entered::Out(_) | Entered::Orphaned)) => {
            // First, so that no later attempt uses a session whose revocation is in flight.
            tasks.iter_mut().for_each(Task::forget);
            for (at, session) in sessions.iter().enumerate() {
                if let Err(failure) = ordered
                    .store
                    .retire(CallContext::NORMAL, session.clone())
                    .await
                {
                    for (task, session) in tasks.iter_mut().zip(&sessions).skip(at) {
                        task.retire_later(session.clone());
                    }
                    return Err(failure.maybe_sent());
                }
            }
            Ok(Some(out))
        }
        Ok(Entered::In(entered)) => {
            for (at, (session, request)) in sessions.into_iter().zip(requests).enumerate() {
                let waiter = Waiter {
                    entry: entered[at].0.clone(),
                    session,
                    ttl: request.ttl,
                    seq: request.wait.map_or(0, |wait| wait.seq),
                    blocked: None,
                    in_doubt: false,
                    membership: None,
                };
                let patience = request.wait.map_or(request.ttl.get(), |wait| wait.patience);
                tasks[at].set(Stage::Waiting(waiter), ordered.clock.now().after(patience));
            }
            if kept.map_err(Failure::maybe_sent)?.contains(&false) {
                // The new entries are gone already, or will be in a moment.
                return withdraw(tasks).await.map(|()| None);
            }
            Ok(Some(Entered::In(entered)))
        }
    }
}

async fn withdraw<S: QueueStore>(tasks: &mut [Task<S>]) -> Result<(), Failure> {
    for task in tasks {
        Box::pin(task.release(None))
            .await
            .map_err(Failure::maybe_sent)?;
    }
    Ok(())
}

fn refusal(behind: Behind) -> Attempt {
    match behind.conflict {
        Some(limit) => Attempt::Conflict { limit },
        None => Attempt::Busy(Busy::new(behind.change_in, behind.holder)),
    }
}

fn deleted() -> Failure {
    Failure::no_answer("the new entry was deleted")
}

fn orphaned() -> Failure {
    Failure::unavailable("this owner has an entry on another lease")
}
