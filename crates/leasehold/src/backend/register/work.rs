//! Reading, running, writing back: one task for each name in use, so that what this process asks
//! for happens in its order and in as few writes as possible.

use std::{future::pending, mem, slice, sync::Arc};

use leasehold_core::{
    Instant,
    entry::{Entry, Member, News},
    register::{Age, Answer, Command, Desk, Known},
};
use tokio::sync::oneshot;

use super::{
    claim::Start,
    draft::Draft,
    interface::{Register, Swap, Swapped, Written},
    patience::Patience,
    queue::{Caller, Pause, Round, Step, Worker},
    repeat::lifetime,
    store::{Shared, closed},
    unwind::catch_panic,
};
use crate::{
    backend::{
        Event, Failure, Grant, Name, Request, Sent, common::listeners::event, hedge::Context,
    },
    task::spawn_on,
};

impl<R: Register> Shared<R> {
    /// Puts a command in line.
    pub(super) fn submit(
        self: &Arc<Self>,
        name: &Name,
        command: Command,
    ) -> oneshot::Receiver<Result<Answer, Failure>> {
        let (reply, answer) = oneshot::channel();
        self.line_up([(name.clone(), command, Caller::Single(reply))]);
        answer
    }

    /// Puts an attempt in line that takes all or none.
    pub(super) fn submit_all(
        self: &Arc<Self>,
        requests: Vec<Request>,
    ) -> oneshot::Receiver<Result<Option<Vec<Grant>>, Failure>> {
        let mut calls = Vec::new();
        let mut pauses = Vec::new();
        for request in &requests {
            let ((begun, ready), (done, over)) = (oneshot::channel(), oneshot::channel());
            let caller = Caller::Multi(Pause { begun, over });
            calls.push((
                request.name.clone(),
                Command::Acquire(request.clone()),
                caller,
            ));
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
        let overdue_at = || self.clock.now().after(3 * self.latency.get());
        while let Some(step) = self.names.next_step(&name, overdue_at()) {
            match step {
                Step::Round(round, deadline) => self.run(&name, round, deadline).await,
                Step::Pause(Pause { begun, over }) => {
                    if begun.send(()).is_ok() {
                        let _ = over.await;
                    }
                }
            }
        }
    }

    /// A round that renews may outlast the register's timeout, so it ends with its callers, as does
    /// one that a repeat has passed. Any other goes on without them.
    async fn run(&self, name: &Name, round: Round, backoff_deadline: Instant) {
        let Round {
            commands,
            mut callers,
        } = round;
        let context = Context {
            lifetime: lifetime(&commands),
            ..Context::default()
        };
        let renews_since = context.lifetime.map(|_| self.clock.now());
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
        let changed = context.scope(catch_panic(self.change(name, &commands, backoff_deadline)));
        tokio::select! { biased;
            changed = changed => callers.answer(changed.unwrap_or_else(Err)),
            () = abandoned => {}
        }
    }

    /// Runs `commands` on what the register has, and replaces it.
    async fn change(
        &self,
        name: &Name,
        commands: &[Command],
        backoff_deadline: Instant,
    ) -> Result<Vec<Answer>, Failure> {
        let acquires = commands.iter().any(|it| matches!(it, Command::Acquire(_)));
        let mut first = match self.start(name, commands).await? {
            Start::Granted(answers) => return Ok(answers),
            Start::Opened(known) => Some(known),
            Start::Nothing => None,
        };
        // Whoever acquires reads first: else it would be faster than all others, again and again.
        let mut last = self
            .recall(name, commands)
            .filter(|_| !acquires && first.is_none());
        let mut hinted = None;
        if first.is_none()
            && let Some((known, text)) = self.hint(name, commands)
        {
            (last, hinted) = (Some(known), Some(text));
        }
        let mut patience = Patience::new(self, commands);
        // What is on the way to the store may make a write twice, and tell how the second ended.
        let mut maybe_made = false;
        let mut has_retried = false;
        let mut refused = None;
        loop {
            let (is_fresh, hinted) = (last.is_none(), hinted.take());
            let known = match last.take().or_else(|| first.take()) {
                Some(known) => known,
                None => match self.look(name, acquires).await {
                    Err(failure) if maybe_made => return Err(failure.maybe_sent()),
                    known => known?,
                },
            };
            if refused.take().is_some_and(|it| it != known.version) {
                self.names.set_overtaken_at(name, Some(self.clock.now()));
            }
            let last_token = known.value.last_token;
            let draft = self.draft(name, known, commands);
            // A new fencing token needs a fresh floor: the store may have lost commits since.
            if !is_fresh && draft.next.value.last_token != last_token {
                continue;
            }
            if !draft.next.matters {
                // What is remembered proves nothing by itself.
                if is_fresh {
                    return Ok(draft.next.answers);
                }
                continue;
            }
            let written = self
                .write(slice::from_ref(&draft), hinted.as_deref(), acquires)
                .await;
            let (written, winner) =
                written.map_err(|it| if maybe_made { it.maybe_sent() } else { it })?;
            if written != Written::Changed {
                return Ok(draft.next.answers);
            }
            maybe_made = true;
            refused = is_fresh.then(|| draft.next.seen.clone());
            // A value that cannot be parsed fails the next read.
            let winner = winner.and_then(|it| self.parse(Some(it)).ok());
            match winner {
                // A remembered value that is outdated is no sign of a race.
                winner if !is_fresh => {
                    first = winner;
                    continue;
                }
                // One retry needs no read. After a pause, the value would be outdated.
                Some(winner) if !mem::replace(&mut has_retried, true) => {
                    first = Some(winner);
                    continue;
                }
                // With the same version the row was only locked, perhaps by a copy of this write.
                Some(Known { version, value, .. }) if version != draft.next.seen => {
                    if let Some(it) = patience.backoff(commands, &value.entry, backoff_deadline) {
                        return Ok(vec![it; commands.len()]);
                    }
                }
                _ => {}
            }
            patience.pause().await.map_err(Failure::maybe_sent)?;
            has_retried = false;
        }
    }

    /// The value that this process wrote last, unless it has probably been replaced.
    fn recall(&self, name: &Name, commands: &[Command]) -> Option<Known<R::Version>> {
        let last = self.names.at(name, Desk::recall)?;
        // Waiters write heartbeats.
        let is_alone = !self.silence.is_there() || last.value.entry.queue.is_empty();
        (is_alone && !predates_hand_off(&last, commands)).then_some(last)
    }

    /// Takes all of these locks or none; the calls for their names wait meanwhile.
    async fn take_all(
        self: &Arc<Self>,
        requests: &[Request],
    ) -> Result<Option<Vec<Grant>>, Failure> {
        let mut patience = Patience::new(self, &[]);
        // At first only a look, so that nothing is made for names that are not to be had.
        let mut opens = false;
        loop {
            let names = requests.iter().map(|it| it.name.clone());
            let known = self.look_at(names, opens).await?;
            let draft = |(request, known): (&Request, _)| {
                self.draft(&request.name, known, &[Command::Acquire(request.clone())])
            };
            let drafts: Vec<_> = requests.iter().zip(known).map(draft).collect();
            let Some(grants) = drafts.iter().map(Draft::grant).collect() else {
                for request in requests.iter().filter(|_| opens) {
                    let release = Command::Release(request.owner.clone(), None);
                    drop(self.submit(&request.name, release));
                }
                return Ok(None);
            };
            if !mem::replace(&mut opens, true) && drafts.iter().any(|it| it.next.seen.is_none()) {
                continue;
            }
            if self.write(&drafts, None, true).await?.0 != Written::Changed {
                return Ok(Some(grants));
            }
            patience.pause().await?;
        }
    }

    /// What the register has for all of `names`, asked for at once.
    async fn look_at(
        self: &Arc<Self>,
        names: impl Iterator<Item = Name> + Send,
        opens: bool,
    ) -> Result<Vec<Known<R::Version>>, Failure> {
        let look = |name| {
            let shared = Arc::clone(self);
            spawn_on(&self.runtime, async move {
                catch_panic(shared.look(&name, opens)).await?
            })
        };
        let looks: Vec<_> = names.map(look).collect();
        let mut known = Vec::with_capacity(looks.len());
        for look in looks {
            known.push(look.await.unwrap_or_else(|_| Err(closed()))?);
        }
        Ok(known)
    }

    /// Replaces all values or none. `hinted` and `opens` are those of a [`Swap`].
    async fn write(
        &self,
        drafts: &[Draft<R::Version>],
        hinted: Option<&str>,
        opens: bool,
    ) -> Result<Swapped<R::Version>, Failure> {
        let (mut unanswered, sent) = (Unanswered(self, drafts), self.clock.now());
        let written = catch_panic(async {
            match drafts {
                [only] if hinted.is_some() || only.is_contended() => {
                    let change = only.change();
                    Box::pin(self.register.swap(Swap {
                        change,
                        hinted,
                        opens,
                    }))
                    .await
                }
                _ => {
                    let changes: Vec<_> = drafts.iter().map(Draft::change).collect();
                    Ok((self.register.write(&changes).await?, None))
                }
            }
        });
        let written = written.await.unwrap_or_else(Err);
        if !written.as_ref().is_err_and(|it| it.sent() == Sent::Maybe) {
            unanswered.1 = &[];
        }
        let written = written?;
        let (Written::Done(versions), _) = &written else {
            return Ok(written);
        };
        self.latency.record(self.clock.now() - sent);
        for (draft, version) in drafts.iter().zip(versions) {
            self.names.set_overtaken_at(&draft.name, None);
            let is_finished =
                self.register.can_forget_holds() && self.has_only_own_holds(&draft.next.entry);
            self.names.at(&draft.name, |desk| match is_finished {
                // The value's age tells the end again, and no earlier than what is remembered.
                true => *desk = Desk::default(),
                false => desk.wrote(&draft.next, version.clone()),
            });
        }
        for draft in drafts {
            self.announce(draft);
        }
        Ok(written)
    }

    /// Whether nothing but minimum holds of this process's clients is left.
    fn has_only_own_holds(&self, entry: &Entry) -> bool {
        let is_own_hold = |it: &Member| it.kept && self.listeners.knows(&it.owner);
        !entry.members.is_empty() && entry.queue.is_empty() && entry.members.iter().all(is_own_hold)
    }

    /// Records a draft that was written, and notifies this process's clients.
    pub(super) fn announce(&self, draft: &Draft<R::Version>) {
        if self.register.keeps_free_values() {
            self.history
                .record(&draft.name, &draft.next.value, Age::default(), self.now());
        }
        draft
            .extended
            .iter()
            .for_each(|it| self.waiters.confirm(it));
        for notice in &draft.next.notices {
            self.overflow
                .tell(event(draft.name.clone(), notice.clone()));
        }
    }
}

/// Whether an owner releases that still waits in `last`. Usually another process has handed it the
/// lock since, so that a compare-and-swap on `last` would fail.
fn predates_hand_off<V>(last: &Known<V>, commands: &[Command]) -> bool {
    let waits = |owner| last.value.entry.queue.iter().any(|it| &it.owner == owner);
    commands
        .iter()
        .any(|it| matches!(it, Command::Release(owner, _) if waits(owner)))
}

/// When dropped, notes that the outcome of writing these drafts is unknown.
struct Unanswered<'a, R: Register>(&'a Shared<R>, &'a [Draft<R::Version>]);

impl<R: Register> Drop for Unanswered<'_, R> {
    fn drop(&mut self) {
        let Self(shared, drafts) = *self;
        for draft in drafts {
            shared
                .names
                .at(&draft.name, |it| it.unanswered(&draft.next));
            // The store notifies only other processes of a hand-off.
            for notice in &draft.next.notices {
                if let News::Granted { .. } = notice.news {
                    let owner = notice.owner.clone();
                    shared.overflow.tell(Event::Again { owner });
                }
            }
        }
    }
}
