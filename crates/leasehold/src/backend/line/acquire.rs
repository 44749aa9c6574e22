//! One attempt: at one name, or at several in one step.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, Busy, FencingToken, Grant, Instant, Queued, Request, Wait, acquisition::handed_over,
};
use tokio::join;

use super::{
    Bond, Entered, Line, New, On, ROUNDS, Steps, attend,
    claims::{Access, Slot, Stage},
    queue::{Behind, Queue},
    renew, to_the_end,
    turn::{Look, first, hold, look},
    wire::Form,
};
use crate::backend::{Failure, Sent};

/// For how long a waiter that asks again is not told anew how the queue stands, as long as what it
/// waits for is still there. Otherwise the heartbeats of N waiters would read N² entries.
const FRESH: Duration = Duration::from_secs(20);

/// Takes the lock for `request.owner`, or says who has it.
pub async fn acquire<S: Steps>(line: &Arc<Line<S>>, request: &Request) -> Result<Attempt, Failure> {
    check::<S>(request)?;
    let sent = line.clock.now();
    let asking = Asking {
        access: line.claims.access(&request.name, &request.owner).await,
        line: Arc::clone(line),
        request: request.clone(),
        sent,
    };
    to_the_end(asking.run()).await
}

/// Takes all of these locks or none.
pub async fn acquire_all<S: Steps>(
    line: &Arc<Line<S>>,
    requests: &[Request],
) -> Result<Option<Vec<Grant>>, Failure> {
    requests.iter().try_for_each(check::<S>)?;
    let sent = line.clock.now();
    let mut all = Vec::with_capacity(requests.len());
    for request in requests {
        all.push(Asking {
            access: line.claims.access(&request.name, &request.owner).await,
            line: Arc::clone(line),
            request: request.clone(),
            sent,
        });
    }
    let line = Arc::clone(line);
    to_the_end(async move {
        let answer = take(&line, &all).await;
        for asking in &all {
            line.claims.close_empty(asking.slot());
        }
        Ok(answer?.ok())
    })
    .await
}

fn check<S: Steps>(request: &Request) -> Result<(), Failure> {
    request
        .min_hold
        .map_or(Ok(()), |_| super::outliving::<S>("minimum hold"))
}

/// One attempt, once nothing else of its owner is under way.
struct Asking<S: Steps> {
    line: Arc<Line<S>>,
    access: Access<S::Bond>,
    request: Request,
    /// What it hangs on has to be kept from here on.
    sent: Instant,
}

impl<S: Steps> Asking<S> {
    const fn slot(&self) -> &Arc<Slot<S::Bond>> {
        &self.access.slot
    }

    async fn run(self) -> Result<Attempt, Failure> {
        let answer = self.pursue().await;
        self.line.claims.close_empty(self.slot());
        answer
    }

    async fn pursue(&self) -> Result<Attempt, Failure> {
        let (stage, is_ending) = {
            let state = self.slot().state();
            (state.stage, state.is_ending)
        };
        if is_ending || stage == Stage::Kept {
            return Ok(Attempt::Ended);
        }
        if stage != Stage::Asking
            && let Some(answer) = self.again().await?
        {
            return Ok(answer);
        }
        if let Some(wait) = self.request.wait {
            return self.stand_in_line(wait).await;
        }
        Ok(match take(&self.line, std::slice::from_ref(self)).await? {
            Ok(grants) => Attempt::Granted(grants[0]),
            Err(Behind {
                conflict: Some(limit),
                ..
            }) => Attempt::Conflict { limit },
            Err(behind) => Attempt::Busy(Busy::new(behind.change_in, behind.holder)),
        })
    }

    /// The attempt of one that has an entry; none if that is gone.
    async fn again(&self) -> Result<Option<Attempt>, Failure> {
        let (line, slot) = (&self.line, self.slot());
        let state = slot.state().clone();
        let (Some(entry), Some(bond)) = (state.entry, state.bond) else {
            slot.reset();
            return Ok(None);
        };
        let mode = entry.form().map_or(entry.mode, |form| form.mode);
        if mode != self.request.mode {
            let limit = mode.limit();
            return Ok(Some(Attempt::Conflict { limit }));
        }
        self.heard();
        let token = match state.stage {
            Stage::Held { token, .. } => Some(token),
            _ => None,
        };
        if let Some(token) = token.filter(|_| self.needs_cover(&bond)) {
            // A waiter asks for its minimum hold only now.
            return self.granted(&bond, token).await;
        }
        // Also that its lease ended, which the store may have noticed and not told yet.
        let told = state.told.filter(|(at, _)| self.sent - *at < FRESH);
        let told = told.filter(|(_, behind)| behind.blocker.entries.len() == 1);
        if token.is_some() || told.is_some() {
            let mut entries = vec![entry.clone()];
            if let (None, Some((_, behind))) = (token, &told) {
                entries.extend_from_slice(&behind.blocker.entries);
            }
            let (kept, there) = join!(line.keeps(&bond, self.sent), line.steps.check(&entries));
            let there = there?;
            if !kept? || !there[0] {
                slot.reset();
                return Ok(None);
            }
            match (token, told) {
                (Some(token), _) => return self.granted(&bond, token).await,
                (None, Some((at, behind))) if there[1] => {
                    return Ok(Some(self.queued(behind.aged(self.sent - at))));
                }
                _ => {}
            }
        }
        let queue = line.steps.find(&self.request.name);
        let (kept, queue) = join!(line.keeps(&bond, self.sent), queue);
        if !kept? {
            slot.reset();
            return Ok(None);
        }
        self.stand(&bond, queue?).await
    }

    /// Goes to the end of the queue.
    async fn stand_in_line(&self, wait: Wait) -> Result<Attempt, Failure> {
        let patience = self.line.clock.now().after(wait.patience);
        for _ in 0..ROUNDS {
            let new = [self.to_create().await?];
            let all = std::slice::from_ref(self);
            let mut entered = match enter(&self.line, all, &new, On::Any).await? {
                Some(Entered::In(entered)) => entered,
                Some(Entered::Orphaned) => return Ok(Attempt::Ended),
                Some(Entered::Out(_)) | None => continue,
            };
            let Some((_, queue)) = entered.pop() else {
                continue;
            };
            {
                let mut state = self.slot().state();
                (state.seq, state.until, state.asked) = (wait.seq, patience, self.request.ttl);
            }
            let answer = self.stand(&new[0].bond, queue).await;
            match answer.map_err(Failure::maybe_sent)? {
                Some(answer) => return Ok(answer),
                None => return Err(Failure::no_answer("the new entry was deleted")),
            }
        }
        Err(Failure::unavailable("the lease or session keeps expiring"))
    }

    /// The answer to one that stands in this queue.
    async fn stand(&self, bond: &S::Bond, queue: Queue) -> Result<Option<Attempt>, Failure> {
        let slot = self.slot();
        Ok(match look(&self.line, slot, queue).await? {
            Look::Holds(token) => self.granted(bond, token).await?,
            Look::Waits(behind) => {
                slot.state().told = Some((self.sent, behind.clone()));
                attend::attend(&self.line, slot);
                Some(self.queued(behind))
            }
            Look::Gone => {
                slot.reset();
                None
            }
        })
    }

    /// Notes a sign of life.
    fn heard(&self) {
        if let Some(wait) = self.request.wait {
            let until = self.line.clock.now().after(wait.patience);
            let mut state = self.slot().state();
            (state.seq, state.asked) = (wait.seq, self.request.ttl);
            state.until = state.until.max(until);
        }
    }

    /// Whether `bond` is too short for the request's first lease or its minimum hold, or a move
    /// in flight could take the entry off it.
    fn needs_cover(&self, bond: &S::Bond) -> bool {
        let Request { ttl, min_hold, .. } = self.request;
        let needed = min_hold.map_or(handed_over(ttl), |_| ttl.covering(min_hold));
        !bond.serves(needed) || self.slot().state().is_moving
    }

    async fn granted(
        &self,
        bond: &S::Bond,
        token: FencingToken,
    ) -> Result<Option<Attempt>, Failure> {
        Ok(self.grant(bond, token).await?.map(Attempt::Granted))
    }

    /// Grants the lock on a bond that covers the request; `None` if the entry is gone.
    async fn grant(&self, bond: &S::Bond, token: FencingToken) -> Result<Option<Grant>, Failure> {
        if !self.needs_cover(bond) {
            return Ok(Some(self.hold(bond, token)));
        }
        let bond = renew::cover(&self.line, self.slot(), &self.request, token, self.sent).await?;
        if bond.is_none() {
            self.slot().reset();
        }
        Ok(bond.map(|bond| self.hold(&bond, token)))
    }

    fn hold(&self, bond: &S::Bond, token: FencingToken) -> Grant {
        let Request { ttl, min_hold, .. } = self.request;
        let first = first(bond, ttl, min_hold);
        hold(&self.line, self.slot(), token, first);
        if first > bond.in_effect(ttl) {
            self.slot().state().hold_until = Some(self.sent.after(first.get()));
        }
        attend::attend(&self.line, self.slot());
        Grant::new(token, bond.in_effect(ttl)).with_first(first)
    }

    fn queued(&self, behind: Behind) -> Attempt {
        let Behind {
            place,
            change_in,
            holder,
            ..
        } = behind;
        if self.request.wait.is_none() {
            return Attempt::Busy(Busy::new(change_in, holder));
        }
        let state = self.slot().state();
        let created = state.entry.as_ref().map_or(0, |entry| entry.created);
        let ticket = u64::try_from(created).unwrap_or(0);
        Attempt::Queued(Queued::new(place, ticket, change_in, holder))
    }

    /// The entry to be created.
    async fn to_create(&self) -> Result<New<S::Bond>, Failure> {
        let (again, old) = {
            let state = self.slot().state();
            (state.is_uncertain, state.bond.clone())
        };
        let Request { ttl, min_hold, .. } = self.request;
        let (whole, wait) = (ttl.covering(min_hold), self.request.wait);
        let bond = match old.filter(|old| again && !old.is_over()) {
            Some(old) => old,
            None => {
                let waiting = wait.map(|_| handed_over(ttl).covering(min_hold));
                self.line.steps.bond(whole, waiting).await?
            }
        };
        let Request {
            name, owner, mode, ..
        } = &self.request;
        Ok(New {
            name: name.clone(),
            form: Form::new(owner.clone(), *mode, bond.in_effect(whole)),
            again: again && !bond.is_over(),
            bond,
        })
    }
}

/// Takes all or none, without waiting; what is in the way of the first that is not to be had.
async fn take<S: Steps>(
    line: &Arc<Line<S>>,
    all: &[Asking<S>],
) -> Result<Result<Vec<Grant>, Behind>, Failure> {
    let mut seen: Option<Vec<Queue>> = None;
    for _ in 0..ROUNDS {
        let mut new = Vec::with_capacity(all.len());
        for asking in all {
            new.push(asking.to_create().await?);
        }
        let on = seen.as_deref().map_or(On::Free, On::Since);
        let entered = match enter(line, all, &new, on).await? {
            None => continue,
            Some(Entered::Orphaned) => {
                // A waiter retries in `stand_in_line`, and starts over from there.
                return Err(Failure::unavailable(
                    "this owner has an entry on another lease",
                ));
            }
            Some(Entered::Out(queues)) => {
                let modes = all.iter().map(|asking| asking.request.mode);
                let mut hindered = queues.iter().zip(modes);
                if let Some((queue, mode)) = hindered.find(|(queue, mode)| !queue.is_free(*mode)) {
                    return Ok(Err(queue.behind(queue.entries.len(), mode)));
                }
                seen = Some(queues);
                continue;
            }
            Some(Entered::In(entered)) => entered,
        };
        let mut tokens = Vec::with_capacity(all.len());
        for (asking, (_, queue)) in all.iter().zip(entered) {
            let looked = look(line, asking.slot(), queue).await;
            match looked.map_err(Failure::maybe_sent)? {
                Look::Holds(token) => tokens.push(token),
                Look::Waits(behind) => {
                    // Somebody came in between.
                    give_back(line, all).await?;
                    return Ok(Err(behind));
                }
                Look::Gone => return Err(Failure::no_answer("the new entry was deleted")),
            }
        }
        let mut grants = Vec::with_capacity(all.len());
        for ((asking, new), token) in all.iter().zip(&new).zip(tokens) {
            let grant = asking.grant(&new.bond, token).await;
            let grant = grant.map_err(Failure::maybe_sent)?;
            grants.push(grant.ok_or_else(|| Failure::no_answer("the new entry was deleted"))?);
        }
        return Ok(Ok(grants));
    }
    Err(Failure::unavailable(
        "the queue changes faster than it is read",
    ))
}

/// Creates entries, while the store is made to keep what they hang on; none if that was over.
async fn enter<S: Steps>(
    line: &Arc<Line<S>>,
    all: &[Asking<S>],
    new: &[New<S::Bond>],
    on: On<'_>,
) -> Result<Option<Entered>, Failure> {
    for (asking, new) in all.iter().zip(new) {
        let mut state = asking.slot().state();
        (state.bond, state.is_uncertain) = (Some(new.bond.clone()), true);
    }
    let bonds: Vec<S::Bond> = new.iter().map(|new| new.bond.clone()).collect();
    let (kept, entered) = join!(
        line.steps.keep(&bonds, all[0].sent),
        line.steps.enter(new, on)
    );
    let is_over = bonds.iter().any(|bond| bond.is_over());
    match entered {
        Err(_) if is_over => {
            all.iter().for_each(|asking| asking.slot().reset());
            Ok(None)
        }
        Err(failure) => {
            if failure.sent() == Sent::No {
                for (asking, new) in all.iter().zip(new) {
                    asking.slot().state().is_uncertain = new.again;
                }
            }
            Err(failure)
        }
        Ok(out @ (Entered::Out(_) | Entered::Orphaned)) => {
            for (asking, bond) in all.iter().zip(bonds) {
                asking.slot().reset();
                line.steps.let_go(bond).await?;
            }
            Ok(Some(out))
        }
        Ok(Entered::In(entered)) => {
            for (asking, (entry, _)) in all.iter().zip(&entered) {
                let mut state = asking.slot().state();
                (state.stage, state.is_uncertain) = (Stage::Waiting, false);
                state.until = line.clock.now().after(asking.request.ttl.get());
                state.entry = Some(entry.clone());
            }
            if kept
                .map_err(Failure::maybe_sent)?
                .into_iter()
                .all(|kept| kept)
            {
                return Ok(Some(Entered::In(entered)));
            }
            // What was created is gone already, or will be in a moment.
            give_back(line, all).await?;
            Ok(None)
        }
    }
}

/// Removes what was created and is not to stay.
async fn give_back<S: Steps>(line: &Arc<Line<S>>, all: &[Asking<S>]) -> Result<(), Failure> {
    for asking in all {
        let state = asking.slot().state().clone();
        if let Some(entry) = state.entry {
            let removed = line.steps.remove(&entry).await;
            removed.map_err(Failure::maybe_sent)?;
        }
        if let Some(bond) = state.bond {
            line.steps.let_go(bond).await.map_err(Failure::maybe_sent)?;
        }
        asking.slot().reset();
    }
    Ok(())
}
