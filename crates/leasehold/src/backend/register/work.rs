//! The tasks of each name in use, which run this process's calls in order and in few writes.

use std::{future::pending, mem, slice::from_ref, sync::Arc};

use leasehold_core::{
    register::{Answer, Command, Known},
    round::{Retries, Round, Step, longest_renewal},
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{
    draft::Encoded,
    execute::{Outcome, contended},
    interface::{Register, Written},
    permit::Permit,
    queue::{Caller, Callers, Job, Pause, Worker, is_new_acquire},
    store::{Shared, closed},
    unwind::catch_panic,
};
use crate::{
    backend::{CallContext, Failure, MultiAttempt, Name, Priority, Request},
    task::spawn_on,
};

impl<R: Register> Shared<R> {
    /// Queues a command.
    pub(super) fn submit(
        self: &Arc<Self>,
        name: &Name,
        command: Command,
    ) -> oneshot::Receiver<Result<Answer, Failure>> {
        let (reply, answer) = oneshot::channel();
        self.line_up([(name.clone(), command, Caller::Single(reply))]);
        answer
    }

    /// Queues an attempt for all of these locks or none.
    pub(super) fn submit_all(
        self: &Arc<Self>,
        requests: Vec<Request>,
    ) -> oneshot::Receiver<Result<MultiAttempt, Failure>> {
        let mut calls = Vec::new();
        let mut pauses = Vec::new();
        for request in &requests {
            let ((begun, ready), (done, over)) = (oneshot::channel(), oneshot::channel());
            let caller = Caller::Multi(Pause { begun, over });
            let command = Command::Acquire(request.clone());
            calls.push((request.name.clone(), command, caller));
            pauses.push((ready, done));
        }
        // At once: two that name the same in any order do not wait for each other.
        self.line_up(calls);
        let (reply, answer) = oneshot::channel();
        let shared = Arc::clone(self);
        spawn_on(&self.runtime, async move {
            let mut held = Vec::new();
            for (ready, done) in pauses {
                let _ = ready.await;
                held.push(done);
            }
            let taken = catch_panic(shared.take_all(&requests)).await;
            let _ = reply.send(taken.unwrap_or_else(Err));
        });
        answer
    }

    pub(super) fn line_up(
        self: &Arc<Self>,
        calls: impl IntoIterator<Item = (Name, Command, Caller)>,
    ) {
        self.names.push(calls, self.clock.now(), |name, worker| {
            match worker {
                Worker::Calls => spawn_on(&self.runtime, Arc::clone(self).serve(name)),
                Worker::Repeats => spawn_on(&self.runtime, Arc::clone(self).serve_repeats(name)),
            };
        });
    }

    async fn serve(self: Arc<Self>, name: Name) {
        // A round can take a write, a read and another write.
        let overdue_at = || self.clock.now().after(3 * self.latency.smoothed());
        loop {
            let permit = self.admit(&name).await;
            let Some(job) = self.names.next_job(&name, overdue_at()) else {
                return;
            };
            match job {
                Job::Round(round, callers) => {
                    let permit = Arc::new(Permit::new(permit));
                    let cx = &CallContext::NORMAL.with_permit(&permit);
                    self.run(cx, &name, *round, callers).await;
                }
                Job::Pause(Pause { begun, over }) => {
                    drop(permit);
                    if begun.send(()).is_ok() {
                        let _ = over.await;
                    }
                }
            }
        }
    }

    /// Waits for a permit while `name` has only first attempts. In the pool's queue they could not be
    /// cancelled, and would each cost a write and a release.
    async fn admit(&self, name: &Name) -> Option<OwnedSemaphorePermit> {
        let other_call = self.names.hold_first_attempts(name)?;
        tokio::select! { biased;
            permit = Arc::clone(&self.first_attempts).acquire_owned() => permit.ok(),
            _ = other_call => None,
        }
    }

    /// Runs `round` to its end. After each pause, it takes in the calls that have arrived since. It
    /// keeps its permit until the first.
    async fn run(
        &self,
        cx: &CallContext,
        name: &Name,
        mut round: Round<R::Version>,
        mut callers: Callers,
    ) {
        let mut resumed = None;
        while let Some(outcome) = self
            .advance(cx, name, &mut round, resumed, &mut callers)
            .await
        {
            cx.give_back_permit();
            let until = match outcome {
                Ok(Outcome::Paused(until)) => until,
                Ok(Outcome::Answered(answers)) => return callers.answer(answers),
                Err(failure) => return callers.fail(&failure),
            };
            // The store answers, so a repeat would only compete with the retry. On PostgreSQL they
            // would take turns on one connection, and both lose to every other process.
            let overdue_at = until.after(4 * self.latency.smoothed());
            self.names.postpone_repeats(name, overdue_at);
            let before_pause = self.conditions();
            self.clock.sleep_until(until).await;
            callers.prune(&mut round, &before_pause);
            resumed = Some((self.names).resume(name, &mut round, &mut callers, self.clock.now()));
        }
    }

    /// Runs `round` until it ends or pauses, and returns `None` if it is abandoned first.
    ///
    /// A round that renews may outlast the register's timeout, so it ends with its callers, as does
    /// one that a repeat has passed. Any other goes on without them.
    async fn advance(
        &self,
        cx: &CallContext,
        name: &Name,
        round: &mut Round<R::Version>,
        resumed: Option<Step<R::Version>>,
        callers: &mut Callers,
    ) -> Option<Result<Outcome, Failure>> {
        let cx = &merged(cx, &round.commands);
        let renews_since = cx.lifetime().map(|_| self.clock.now());
        let abandoned = async {
            callers.gone().await;
            match renews_since {
                _ if self.names.is_passed(name) => {}
                // Cancelling a request costs its connection.
                Some(begun) => {
                    let overdue = begun.after(self.latency.overdue());
                    Box::pin(self.clock.sleep_until(overdue)).await;
                }
                None => pending().await,
            }
        };
        let changed = catch_panic(self.execute(cx, name, round, resumed));
        tokio::select! { biased;
            changed = changed => Some(changed.flatten()),
            () = abandoned => None,
        }
    }

    /// Runs the repeats of `name`, each for as long as its callers wait.
    async fn serve_repeats(self: Arc<Self>, name: Name) {
        while let Some((mut round, mut callers)) = self.names.next_repeat(&name) {
            let cx = &merged(CallContext::NORMAL, &round.commands).repeated();
            let outcome = tokio::select! { biased;
                () = callers.gone() => continue,
                it = catch_panic(self.execute(cx, &name, &mut round, None)) => it.flatten(),
            };
            match outcome {
                Ok(Outcome::Answered(answers)) => {
                    self.names.mark_passed(&name);
                    callers.answer(answers);
                }
                Ok(Outcome::Paused(_)) => unreachable!("a repeat pauses within its read"),
                Err(failure) => callers.fail(&failure),
            }
        }
    }

    /// Takes all of these locks or none; the calls for their names wait meanwhile.
    async fn take_all(self: &Arc<Self>, requests: &[Request]) -> Result<MultiAttempt, Failure> {
        let commands = Vec::from_iter(requests.iter().cloned().map(Command::Acquire));
        let mut retries = Retries::new(&commands);
        retries.start(self.clock.now());
        // The first read creates no values, in case one of the names is busy.
        let mut opens = false;
        loop {
            let known = self.read_all(requests, opens).await?;
            if let Some(grace) = self.grace(&[]) {
                return Ok(MultiAttempt::InGrace { until: grace.end });
            }
            let draft = |((request, command), known): ((&Request, _), _)| {
                let conditions = self.conditions();
                let clocks = self.clocks();
                let base = self.base(&known, from_ref(command));
                let draft = self.names.at(&request.name, |it| {
                    it.draft(known, from_ref(command), base, &conditions, clocks)
                });
                self.encode(&request.name, draft)
            };
            let drafts = Vec::from_iter(requests.iter().zip(&commands).zip(known).map(draft));
            let grants = Vec::from_iter(drafts.iter().map_while(Encoded::grant));
            if grants.len() < drafts.len() {
                for request in requests.iter().filter(|_| opens) {
                    let release = Command::Release(request.owner.clone(), None);
                    drop(self.submit(&request.name, release));
                }
                return Ok(MultiAttempt::Busy(grants.len()));
            }
            if !mem::replace(&mut opens, true) && drafts.iter().any(|it| it.next.seen.is_none()) {
                continue;
            }
            if self
                .write(CallContext::NORMAL, &drafts, None, true)
                .await?
                .0
                != Written::Changed
            {
                drafts.iter().for_each(|it| self.announce(it));
                return Ok(MultiAttempt::Granted(grants));
            }
            let until = retries.pause(&self.conditions(), || self.random.bits());
            self.clock.sleep_until(until.map_err(contended)?).await;
        }
    }

    /// Reads the names of `requests` concurrently.
    async fn read_all(
        self: &Arc<Self>,
        requests: &[Request],
        opens: bool,
    ) -> Result<Vec<Known<R::Version>>, Failure> {
        let spawn = |request: &Request| {
            let shared = Arc::clone(self);
            let name = request.name.clone();
            let read =
                async move { catch_panic(shared.read(CallContext::NORMAL, &name, opens)).await? };
            spawn_on(&self.runtime, read)
        };
        let mut known = Vec::new();
        for read in Vec::from_iter(requests.iter().map(spawn)) {
            known.push(read.await.unwrap_or_else(|_| Err(closed()))?.0);
        }
        Ok(known)
    }
}

/// The context of a round that serves all of `commands`, which is that of the most urgent one.
fn merged(cx: &CallContext, commands: &[Command]) -> CallContext {
    match longest_renewal(commands) {
        Some(ttl) => cx.urgent(ttl),
        None if commands.iter().all(is_new_acquire) => cx.with_priority(Priority::NewAcquire),
        None => cx.clone(),
    }
}
