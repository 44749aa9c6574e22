//! Lengthening leases, and what else is done to one that is held.

use std::sync::Arc;

use leasehold_core::{FencingToken, Instant, Mode, Renewal, Renewed, Request};
use tokio::{join, task::JoinSet};

use super::{
    Bond as _, Line, ROUNDS, Steps, attend,
    claims::{Slot, Stage},
    queue::{Entry, Queue},
    to_the_end,
    turn::hold,
    wire::Form,
};
use crate::backend::Failure;

/// How many are looked into at a time whose entries are not as this client left them.
const AT_ONCE: usize = 32;

/// One whose entry is expected to be as this client left it.
struct Known<B> {
    at: usize,
    slot: Arc<Slot<B>>,
    entry: Entry,
    bond: B,
}

/// Lengthens leases: one sign of life for what they hang on, and one question whether their entries
/// are there, unchanged.
pub async fn renew<S: Steps>(
    line: &Arc<Line<S>>,
    renewals: &[Renewal],
) -> Vec<Result<Renewed, Failure>> {
    let sent = line.clock.now();
    // Looked up once: whatever is done to an owner meanwhile takes its slot out of use.
    let slots = renewals.iter();
    let slots: Vec<_> = slots
        .map(|renewal| line.claims.find(&renewal.name, &renewal.owner))
        .collect();
    let known = slots.iter().zip(renewals).enumerate();
    let known: Vec<Known<S::Bond>> = known
        .filter_map(|(at, (slot, renewal))| known_here(at, slot.as_ref()?, renewal))
        .collect();
    let mut answers: Vec<Option<Result<Renewed, Failure>>> = vec![None; renewals.len()];
    let entries: Vec<Entry> = known.iter().map(|one| one.entry.clone()).collect();
    let bonds: Vec<S::Bond> = known.iter().map(|one| one.bond.clone()).collect();
    let (kept, there) = join!(line.steps.renew(&bonds, sent), line.steps.check(&entries));
    match (kept, there) {
        (Ok(kept), Ok(there)) => {
            for (one, is_there) in known.iter().zip(kept.iter().zip(there)) {
                let ttl = one.bond.in_effect(renewals[one.at].ttl);
                let until = line.clock.now().after(ttl.get());
                if is_there == (&true, true) && prolong(&one.slot, until) {
                    answers[one.at] = Some(Ok(Renewed::Renewed(ttl)));
                }
            }
        }
        (Err(failure), _) | (_, Err(failure)) => {
            for one in &known {
                answers[one.at] = Some(Err(failure.clone()));
            }
        }
    }
    look_into(line, renewals, slots, sent, answers).await
}

fn known_here<B: super::Bond>(
    at: usize,
    slot: &Arc<Slot<B>>,
    renewal: &Renewal,
) -> Option<Known<B>> {
    let state = slot.state();
    let stays = state.hold_until.is_none() && !state.is_moving;
    let bond = state.bond.clone().filter(|_| stays)?;
    let is_ours = matches!(state.stage, Stage::Held { token, .. } if token == renewal.token);
    (is_ours && !state.is_ending && !bond.is_over() && bond.serves(renewal.ttl)).then_some(())?;
    Some(Known {
        at,
        slot: Arc::clone(slot),
        entry: state.entry.clone()?,
        bond,
    })
}

/// Moves on when this client would end the entry itself; `false` when it is about to.
fn prolong<B>(slot: &Slot<B>, until: Instant) -> bool {
    let mut state = slot.state();
    if !state.is_ending {
        state.until = state.until.max(until);
    }
    !state.is_ending
}

/// Renews those that have no answer yet, one by one.
async fn look_into<S: Steps>(
    line: &Arc<Line<S>>,
    renewals: &[Renewal],
    slots: Vec<Option<Arc<Slot<S::Bond>>>>,
    sent: Instant,
    mut answers: Vec<Option<Result<Renewed, Failure>>>,
) -> Vec<Result<Renewed, Failure>> {
    let mut tasks = JoinSet::new();
    for (at, (renewal, slot)) in renewals.iter().zip(slots).enumerate() {
        if answers[at].is_some() {
            continue;
        }
        if tasks.len() >= AT_ONCE
            && let Some(Ok((at, answer))) = tasks.join_next().await
        {
            answers[at] = Some(answer);
        }
        let change = Change {
            line: Arc::clone(line),
            renewal: renewal.clone(),
            sent,
            is_alone: false,
        };
        tasks.spawn(async move { (at, change.make(slot, |_| ()).await) });
    }
    while let Some(done) = tasks.join_next().await {
        if let Ok((at, answer)) = done {
            answers[at] = Some(answer);
        }
    }
    let none = || Err(Failure::no_answer("the client's runtime has ended"));
    answers
        .into_iter()
        .map(|it| it.unwrap_or_else(none))
        .collect()
}

/// Binds a lease to nothing but its TTL.
pub async fn detach<S: Steps>(line: &Arc<Line<S>>, renewal: &Renewal) -> Result<Renewed, Failure> {
    super::outliving::<S>("detached leases")?;
    Change::new(line, renewal, true).await_with(|_| ()).await
}

/// A writer goes on as a reader: its entry stays where it is, and says so.
pub async fn downgrade<S: Steps>(
    line: &Arc<Line<S>>,
    renewal: &Renewal,
) -> Result<Renewed, Failure> {
    let edit = |form: &mut Form| {
        if form.mode == Mode::Exclusive {
            form.mode = Mode::Read;
        }
    };
    Change::new(line, renewal, false).await_with(edit).await
}

/// Publishes a note about a holder, or takes it back.
pub async fn annotate<S: Steps>(
    line: &Arc<Line<S>>,
    renewal: &Renewal,
    note: Option<&str>,
) -> Result<Renewed, Failure> {
    let note = note.map(str::to_owned);
    let edit = move |form: &mut Form| form.note.clone_from(&note);
    Change::new(line, renewal, false).await_with(edit).await
}

/// Moves a holder's entry to a bond that covers the TTL and minimum hold of `request`; `None` if
/// the entry is gone. The caller has the owner's turn.
pub(super) async fn cover<S: Steps>(
    line: &Arc<Line<S>>,
    slot: &Arc<Slot<S::Bond>>,
    request: &Request,
    token: FencingToken,
    sent: Instant,
) -> Result<Option<S::Bond>, Failure> {
    let (name, owner) = (request.name.clone(), request.owner.clone());
    let ttl = request.ttl.covering(request.min_hold);
    let renewal = Renewal::new(name, owner, request.mode, token, ttl);
    let change = Change {
        sent,
        ..Change::new(line, &renewal, false)
    };
    let answer = Box::pin(change.rewrite(slot, |_| ())).await?;
    let bond = slot.state().bond.clone();
    Ok(bond.filter(|_| matches!(answer, Renewed::Renewed(_))))
}

/// A renewal that rewrites the entry.
struct Change<S: Steps> {
    line: Arc<Line<S>>,
    renewal: Renewal,
    sent: Instant,
    /// The entry is to live by its TTL alone.
    is_alone: bool,
}

impl<S: Steps> Change<S> {
    fn new(line: &Arc<Line<S>>, renewal: &Renewal, is_alone: bool) -> Self {
        Self {
            line: Arc::clone(line),
            renewal: renewal.clone(),
            sent: line.clock.now(),
            is_alone,
        }
    }

    async fn await_with(
        self,
        edit: impl Fn(&mut Form) + Send + Sync + 'static,
    ) -> Result<Renewed, Failure> {
        let slot = self
            .line
            .claims
            .find(&self.renewal.name, &self.renewal.owner);
        self.make(slot, edit).await
    }

    /// Makes the change in the owner's turn, if the `slot` it had is still in use. An entry that
    /// was handed over or given up meanwhile belongs to whoever has it now: it is not to be
    /// touched.
    async fn make(
        self,
        slot: Option<Arc<Slot<S::Bond>>>,
        edit: impl Fn(&mut Form) + Send + Sync + 'static,
    ) -> Result<Renewed, Failure> {
        let Renewal { name, owner, .. } = &self.renewal;
        let claims = &self.line.claims;
        let access = match slot {
            Some(slot) => claims.access_of(slot).await,
            None => Some(claims.access(name, owner).await),
        };
        let Some(access) = access.filter(|access| !access.slot.state().is_ending) else {
            return Ok(lost(&self.line.queue(name).await?));
        };
        to_the_end(async move {
            let answer = self.rewrite(&access.slot, edit).await;
            if matches!(answer, Ok(Renewed::Renewed(_))) && self.is_alone {
                self.line.claims.close(&access.slot);
            }
            self.line.claims.close_empty(&access.slot);
            answer
        })
        .await
    }

    /// Reads the entry, and writes it anew with `edit` if it is the one to renew.
    async fn rewrite(
        &self,
        slot: &Arc<Slot<S::Bond>>,
        edit: impl Fn(&mut Form),
    ) -> Result<Renewed, Failure> {
        let (line, renewal) = (&self.line, &self.renewal);
        for _ in 0..ROUNDS {
            let queue = line.queue(&renewal.name).await?;
            let own = slot.state().clone();
            // Where entries cannot be moved, that of another session, or of one that is over, is
            // not ours.
            let lives = own.bond.as_ref().is_some_and(|bond| !bond.is_over());
            let found = find(&queue, renewal).filter(|_| S::MOVES || lives);
            let Some((entry, form)) = found else {
                // The attendant reports a deleted entry: this call's caller may have timed out.
                let is_deleted = own.entry.is_some_and(|it| queue.place(&it).is_none());
                let is_held =
                    matches!(own.stage, Stage::Held { token, .. } if token == renewal.token);
                if is_held && !is_deleted {
                    slot.reset();
                }
                return Ok(lost(&queue));
            };
            let mut edited = form.clone();
            edit(&mut edited);
            let hold_left = own.hold_until.map(|until| until - self.sent);
            let is_covered = lives && hold_left.is_some_and(|left| left >= renewal.ttl.get());
            if is_covered && !self.is_alone && edited == *form {
                return Ok(Renewed::Renewed(renewal.ttl));
            }
            let moves = self.is_alone || hold_left.is_some();
            // The new bond must outlast all that the old one has promised.
            let promised = hold_left.map_or(form.ttl.get(), |it| it.max(own.until - self.sent));
            let ttl = renewal.ttl.covering(Some(promised));
            let fits = |bond: &S::Bond| !moves && !bond.is_over() && bond.serves(ttl);
            let current = own.bond.clone().filter(fits);
            let is_new = current.is_none();
            let (bond, since) = if let Some(bond) = current {
                (bond, self.sent)
            } else {
                // Renewals may have overtaken this one up to now.
                slot.state().is_moving = true;
                let now = line.clock.now();
                (line.steps.bond(ttl, None).await?, now)
            };
            if !line.keeps(&bond, since).await? {
                continue;
            }
            edited.ttl = ttl;
            let ttl = bond.in_effect(renewal.ttl);
            match line.steps.write(entry, &edited, &bond, None).await? {
                None if is_new => line.steps.let_go(bond).await?,
                None => {}
                Some(entry) => {
                    let old = own.bond.filter(|_| is_new);
                    {
                        let mut state = slot.state();
                        (state.entry, state.bond) = (Some(entry), Some(bond));
                        state.hold_until = own.hold_until.filter(|_| is_covered);
                        state.is_moving = false;
                    }
                    hold(line, slot, renewal.token, ttl);
                    attend::attend(line, slot);
                    if let Some(old) = old {
                        line.steps.let_go(old).await?;
                    }
                    return Ok(Renewed::Renewed(ttl));
                }
            }
        }
        Err(super::changes_too_fast())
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
fn find<'a>(queue: &'a Queue, renewal: &Renewal) -> Option<(&'a Entry, &'a Form)> {
    let holders = queue.entries.iter().take(queue.holders());
    let mut holders = holders.enumerate();
    let (at, entry) = holders.find(|(_, entry)| entry.is_of(&renewal.owner))?;
    let form = entry.form()?;
    let is_it = form.owner == renewal.owner && !form.kept;
    (is_it && queue.phase(at).token == renewal.token).then_some((entry, form))
}
