//! Performs the steps of the core's [`Round`], and records the outcome of each write.

use std::{slice::from_ref, time::Duration};

use leasehold_core::{
    FencingToken, Instant,
    entry::{Entry, Member, NoticeKind},
    register::{Age, Answer, Known},
    round::{Round, Source, Step},
};

use super::{
    draft::Encoded,
    editing,
    interface::{Claim, Claimed, Register, Swap, Swapped, Written},
    store::Shared,
    unwind::catch_panic,
    wire,
};
use crate::backend::{
    CallContext, Cause, Event, Failure, Name, Sent, common::clients::listeners::event,
};

/// Where a round has stopped without a failure.
pub(super) enum Outcome {
    Answered(Vec<Answer>),
    /// Until then. A repeat never stops to pause.
    Paused(Instant),
}

impl<R: Register> Shared<R> {
    /// Runs `round` from its start, or from the step at which it has `resumed`.
    pub(super) async fn execute(
        &self,
        cx: &CallContext,
        name: &Name,
        round: &mut Round<R::Version>,
        resumed: Option<Step<R::Version>>,
    ) -> Result<Outcome, Failure> {
        self.perform(cx, name, round, resumed)
            .await
            .map_err(|failure| {
                let maybe_sent = failure.sent() == Sent::Maybe;
                match self.names.at(name, |it| round.failed(it, maybe_sent)) {
                    true => failure.maybe_sent(),
                    false => failure,
                }
            })
    }

    async fn perform(
        &self,
        cx: &CallContext,
        name: &Name,
        round: &mut Round<R::Version>,
        resumed: Option<Step<R::Version>>,
    ) -> Result<Outcome, Failure> {
        let conditions = self.conditions();
        let opens = round.opens();
        let wants_hint =
            resumed.is_none() && self.names.at(name, |it| round.wants_hint(it, &conditions));
        let (hint, hint_text) = wants_hint.then(|| self.hint(name)).flatten().unzip();
        let begin = || self.names.at(name, |it| round.begin(it, &conditions, hint));
        let mut step = resumed.unwrap_or_else(begin);
        loop {
            step = match step {
                Step::Claim(deadline) => self.claim(cx, name, round, deadline).await?,
                Step::Read { at, opens } => {
                    if let Some(at) = at {
                        self.clock.sleep_until(at).await;
                    }
                    let (mut known, _) = self.read(cx, name, opens).await?;
                    // Only the read has shown whether there is a grace period.
                    if known.version.is_none()
                        && self.grace(&round.commands).is_some_and(|it| it.reclaims())
                    {
                        (known, _) = Box::pin(self.read(cx, name, true)).await?;
                    }
                    self.names.at(name, |it| round.read(it, known))
                }
                Step::Apply(known) => {
                    self.observe_holds(name, &known);
                    let conditions = self.conditions();
                    let mut clocks = self.clocks();
                    let base = self.base(&known, &round.commands);
                    clocks.grace = self.grace(&round.commands);
                    (self.names).at(name, |it| round.apply(it, known, base, &conditions, clocks))
                }
                Step::Write(draft) => {
                    self.note_silence(&draft, &round.commands);
                    let encoded = self.encode(name, draft);
                    let is_hinted = round.source() == Source::Hinted;
                    let hinted = hint_text.as_deref().filter(|_| is_hinted);
                    let (written, winner) = match round.is_repeat() {
                        true => (self.register.write(cx, &[encoded.change()]).await?, None),
                        false => self.write(cx, from_ref(&encoded), hinted, opens).await?,
                    };
                    if written != Written::Changed {
                        self.announce(&encoded);
                        return Ok(Outcome::Answered(encoded.next.answers));
                    }
                    self.lost(name, round, encoded.next.seen, self.returned(winner))
                }
                Step::Append(append, seen) => {
                    Box::pin(self.edit(cx, name, round, (editing::append(&append), seen))).await?
                }
                Step::Cut(owners, seen) => {
                    Box::pin(self.edit(cx, name, round, (editing::cut(&owners), seen))).await?
                }
                Step::Swap(draft, prefix) => {
                    Box::pin(self.swap_prefix(cx, name, round, (draft, prefix))).await?
                }
                Step::Pause(until) => return Ok(Outcome::Paused(until)),
                Step::Done(answers) => return Ok(Outcome::Answered(answers)),
                Step::Contended(spent) => return Err(contended(spent)),
                Step::Locked => {
                    return Err(Failure::no_answer("an earlier write is still committing"));
                }
            };
        }
    }

    /// The write or edit that was drafted from the version `seen` has lost, perhaps to `winner`.
    pub(super) fn lost(
        &self,
        name: &Name,
        round: &mut Round<R::Version>,
        seen: Option<R::Version>,
        winner: Option<Known<R::Version>>,
    ) -> Step<R::Version> {
        let (conditions, random) = (self.conditions(), || self.random.bits());
        (self.names).at(name, |it| round.lost(it, seen, winner, &conditions, random))
    }

    async fn claim(
        &self,
        cx: &CallContext,
        name: &Name,
        round: &mut Round<R::Version>,
        deadline: Instant,
    ) -> Result<Step<R::Version>, Failure> {
        let clocks = self.clocks();
        let stand_in = FencingToken::MAX.get();
        let text = wire::to_text(&round.claim(stand_in, clocks.clone()).value);
        let claim = Claim {
            key: &self.key(name),
            text: &editing::with_stand_in(&text, 2),
            deadline,
        };
        let sent = self.clock.now();
        match self.register.claim(cx, claim).await? {
            Claimed::Granted { version, token } => {
                let draft = round.claim(token, clocks);
                self.names.at(name, |it| it.claimed(&draft, version));
                Ok(Step::Done(draft.answers))
            }
            Claimed::Found(found) => {
                self.latency.record(sent, self.clock.now());
                let known = self.parse(found)?;
                Ok(self.names.at(name, |it| round.read(it, known)))
            }
        }
    }

    /// Writes all drafts or none, and records that. `hinted` and `opens` are those of a [`Swap`].
    pub(super) async fn write(
        &self,
        cx: &CallContext,
        drafts: &[Encoded<R::Version>],
        hinted: Option<&str>,
        opens: bool,
    ) -> Result<Swapped<R::Version>, Failure> {
        let mut unanswered = Unanswered(self, drafts);
        let sent = self.clock.now();
        let written = catch_panic(async {
            match drafts {
                [only] if hinted.is_some() || only.is_contended() => {
                    let change = only.change();
                    Box::pin(self.register.swap(
                        cx,
                        Swap {
                            change,
                            hinted,
                            opens,
                        },
                    ))
                    .await
                }
                _ => {
                    let changes: Vec<_> = drafts.iter().map(Encoded::change).collect();
                    Ok((self.register.write(cx, &changes).await?, None))
                }
            }
        });
        let written = written.await.unwrap_or_else(Err);
        if !written.as_ref().is_err_and(|it| it.sent() == Sent::Maybe) {
            unanswered.1 = &[];
        }
        let written = written?;
        if let (Written::Done(versions), _) = &written {
            self.latency.record(sent, self.clock.now());
            self.write_latency.record(sent, self.clock.now());
            for (Encoded { name, next, .. }, version) in drafts.iter().zip(versions) {
                let forget = self.properties.can_forget_holds && self.only_own_holds(&next.entry);
                (self.names).at(name, |it| it.wrote(next, version.clone(), forget));
            }
        }
        Ok(written)
    }

    /// Whether nothing but minimum holds of this process's clients is left.
    fn only_own_holds(&self, entry: &Entry) -> bool {
        let is_own_hold = |it: &Member| it.kept && self.listeners.knows(&it.owner);
        !entry.members.is_empty() && entry.queue.is_empty() && entry.members.iter().all(is_own_hold)
    }

    /// Records a draft that was written, and notifies this process's clients.
    pub(super) fn announce(&self, draft: &Encoded<R::Version>) {
        let Encoded { name, next, .. } = draft;
        if self.properties.keeps_free_values {
            (self.history).record(name, &next.value, Age::default(), self.now());
        }
        for notice in &next.notices {
            self.overflow.tell(event(name.clone(), notice.clone()));
        }
    }
}

pub(super) fn contended(spent: Duration) -> Failure {
    let secs = spent.as_secs();
    Failure::unavailable(format!("every write lost to a concurrent one for {secs} s"))
        .with_cause(Cause::Contention)
}

/// When dropped, notes that the outcome of writing these drafts is unknown.
pub(super) struct Unanswered<'a, R: Register>(
    pub(super) &'a Shared<R>,
    pub(super) &'a [Encoded<R::Version>],
);

impl<R: Register> Drop for Unanswered<'_, R> {
    fn drop(&mut self) {
        let Self(shared, drafts) = *self;
        for Encoded { name, next, .. } in drafts {
            shared.names.at(name, |it| it.cache.unanswered(next));
            // The store notifies only other processes of a hand-off.
            for notice in &next.notices {
                if let NoticeKind::Granted { .. } = notice.kind {
                    let owner = notice.owner.clone();
                    shared.overflow.tell(Event::Again { owner });
                }
            }
        }
    }
}
