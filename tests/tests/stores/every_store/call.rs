//! The calls of a store, without a client whose retries would hide a wrong answer.

use std::{sync::Arc, time::Duration};

use leasehold::{
    backend::{
        Attempt, Backend, CallContext, Capabilities, ClientHandle, ClientId, Failure, FencingToken,
        Mode, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Request, Status, Ttl, Wait,
    },
    random::Random,
};
use leasehold_core::Label;

use self::{Before::*, Call::*};
use super::store::{TTL, retry};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Take,
    /// With a second name that is free.
    TakeAll,
    Queue,
    Renew,
    Downgrade,
    Annotate,
    Detach,
    Release,
    ReleaseEarly,
    Force,
    /// While a new client subscribes to its events.
    Inspect,
}

/// The state of the lock before the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Before {
    Free,
    /// Held by a rival.
    Busy,
    Own,
    /// Force-released.
    Gone,
    /// Force-released, and then acquired by a rival.
    Taken,
}

pub(super) fn supported(can: Capabilities) -> Vec<(Call, Before)> {
    let (new, held) = (&[Free, Busy][..], &[Own, Gone, Taken][..]);
    let table = [
        (true, Take, new),
        (!can.fresh_owners, Take, &[Own, Taken]),
        (can.multi_lock, TakeAll, new),
        (can.fair, Queue, new),
        (true, Renew, held),
        (can.downgrade, Downgrade, held),
        (can.notes, Annotate, held),
        (can.detach, Detach, held),
        (true, Release, held),
        (can.min_hold, ReleaseEarly, held),
        (true, Force, held),
        (true, Inspect, &[Own]),
    ];
    let rows = table.into_iter().filter(|row| row.0);
    Vec::from_iter(rows.flat_map(|(_, call, all)| all.iter().map(move |it| (call, *it))))
}

/// What an answer claims about the caller's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Holds(FencingToken, Duration),
    Waits,
    Kept,
    Ended,
    NotHeld,
}

/// One call on a name of its own.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) call: Call,
    pub(super) before: Before,
    pub(super) lease: Renewal,
    pub(super) rival: Option<Owner>,
}

/// A lease of a new owner that has not been acquired.
pub(super) fn lease(client: &ClientId, name: &str, mode: Mode) -> Renewal {
    let number = Random::system().bits().into();
    let owner = Owner::new(number, client, "host", 1, &Label::default());
    let (name, token) = (Name::new(name).unwrap(), FencingToken::new(1).unwrap());
    Renewal::new(name, owner, mode, token, Ttl::clamped(TTL))
}

pub(super) async fn take(
    store: &Arc<dyn Backend>,
    client: &ClientId,
    name: &str,
    mode: Mode,
) -> Renewal {
    let attempt = || async {
        let mut it = lease(client, name, mode);
        let answer = store
            .acquire(CallContext::NORMAL, &request(&it, &it.name))
            .await;
        let Ok(Attempt::Granted(grant)) = answer else {
            retry(name, || {
                store.release(CallContext::NORMAL, &it.name, &it.owner, None)
            })
            .await;
            return Err(answer);
        };
        it.token = grant.token;
        Ok(it)
    };
    retry(name, attempt).await
}

fn request(lease: &Renewal, name: &Name) -> Request {
    Request::new(name.clone(), lease.owner.clone(), lease.mode, lease.ttl)
}

impl Item {
    /// Does the rival's part of [`Before`].
    pub(super) async fn lose(mut self, rival: Arc<dyn Backend>) -> Self {
        let Renewal { name, owner, .. } = &self.lease;
        if matches!(self.before, Gone | Taken) {
            retry("force", || {
                rival.force_release(CallContext::NORMAL, name, owner.as_str())
            })
            .await;
        }
        if matches!(self.before, Busy | Taken) {
            let lease = take(&rival, &ClientId::new(1), name.as_str(), Mode::Exclusive).await;
            self.rival = Some(lease.owner);
        }
        self
    }

    pub(super) fn names(&self) -> Vec<Name> {
        let name = self.lease.name.clone();
        // The hash tag puts both into one slot of a Redis cluster.
        let free = (self.call == TakeAll).then(|| Name::new(format!("+{{lock:{name}}}")).unwrap());
        free.into_iter().chain([name]).collect()
    }

    pub(super) async fn send(self, store: Arc<dyn Backend>) -> Result<Answer, Failure> {
        let lease @ Renewal { name, owner, .. } = &self.lease;
        let mut requests = Vec::from_iter(self.names().iter().map(|it| request(lease, it)));
        requests[0].wait = (self.call == Queue).then(|| Wait::new(1, None, TTL));
        let min_hold = (self.call == ReleaseEarly).then_some(TTL);
        Ok(match self.call {
            Take | Queue => match store.acquire(CallContext::NORMAL, &requests[0]).await? {
                Attempt::Granted(it) => Answer::Holds(it.token, it.first.get()),
                Attempt::Queued(_) => Answer::Waits,
                Attempt::InGrace { .. } => return Err(Failure::unavailable("in grace")),
                // Redlock's second round timed out. It withdraws its votes, and a client retries.
                Attempt::Undecided(_) if self.before == Free => {
                    return Err(Failure::unavailable("undecided"));
                }
                _ => Answer::NotHeld,
            },
            TakeAll => match store.acquire_all(CallContext::NORMAL, &requests).await? {
                MultiAttempt::Granted(all) => Answer::Holds(all[1].token, all[1].first.get()),
                MultiAttempt::Busy(_) => Answer::NotHeld,
                MultiAttempt::InGrace { .. } => return Err(Failure::unavailable("in grace")),
            },
            Renew => unreachable!("renewals are sent together"),
            Downgrade => self.renewed(store.downgrade(CallContext::NORMAL, lease).await?),
            Annotate => self.renewed(
                store
                    .annotate(CallContext::NORMAL, lease, Some("note"))
                    .await?,
            ),
            Detach => self.renewed(store.detach(CallContext::NORMAL, lease).await?),
            Release | ReleaseEarly => match store
                .release(CallContext::NORMAL, name, owner, min_hold)
                .await?
            {
                Released::Released => Answer::Ended,
                Released::Kept => Answer::Kept,
                Released::NotOurs => Answer::NotHeld,
            },
            Force
                if store
                    .force_release(CallContext::NORMAL, name, owner.as_str())
                    .await? =>
            {
                Answer::Ended
            }
            Force => Answer::NotHeld,
            Inspect => {
                let attach = async {
                    store
                        .attach(ClientHandle::new(ClientId::new(Random::system().bits())))
                        .events
                };
                let (status, _) = tokio::join!(store.inspect(CallContext::NORMAL, name), attach);
                match status?.holders.pop().map(|it| (it.token, it.remaining)) {
                    Some((Some(_), Some(_))) => Answer::Holds(lease.token, Duration::ZERO),
                    _ => Answer::NotHeld,
                }
            }
        })
    }

    pub(super) const fn renewed(&self, answer: Renewed) -> Answer {
        match answer {
            Renewed::Renewed(ttl) => Answer::Holds(self.lease.token, ttl.get()),
            _ => Answer::NotHeld,
        }
    }

    /// Whether `answer` follows from the state before, and agrees with the state `elapsed` later.
    pub(super) fn is_right(&self, answer: Answer, after: &Status, elapsed: Duration) -> bool {
        let owner = self.lease.owner.as_str();
        let own = after.holders.iter().find(|it| it.value == owner);
        match (self.before, self.call, answer) {
            (Own | Free, _, Answer::Holds(token, ttl)) => own.is_some_and(|it| {
                it.token == Some(token)
                    && (self.before == Free || token == self.lease.token)
                    && it.remaining.unwrap() + elapsed >= ttl * 99 / 100
                    && (self.call != Downgrade || it.mode == Mode::Read)
                    && (self.call != Annotate || it.note.as_deref() == Some("note"))
            }),
            // A waiter that does not ask again expires.
            (Busy, Queue, Answer::Waits) => after.waiters.len() == 1 || elapsed > TTL / 10,
            (Own, ReleaseEarly, Answer::Kept) => !after.is_free(),
            (Own, Release | Force, Answer::Ended) | (Gone, _, Answer::NotHeld) => after.is_free(),
            (Busy | Taken, call, Answer::NotHeld) => call != Queue && own.is_none(),
            _ => false,
        }
    }
}
