//! One attempt of a call: a ballot, and what the call does if it loses.

use std::time::Duration;

use leasehold_core::{
    Attempt, Busy, FencingToken, Grant, Instant, Queued, Renewed, Request,
    quorum::{
        Defeat,
        pause::{self, Loser, Rival},
    },
};

use super::{
    Redlock, ballot,
    loss::{Loss, own_token},
    renew,
    waiters::{TURN, is_urgent},
};
use crate::backend::{
    Failure,
    node::{Place, Queueing},
};

/// A more distant waiter takes no place, because it would miss a turn that begins with a pause.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(200);

/// What an attempt knows about its call.
struct Call<'a> {
    request: &'a Request,
    /// When this attempt began.
    began: Instant,
    give_up: Instant,
    ticket: u64,
    /// No attempt of a wait has been refused yet.
    is_first: bool,
    queueing: Queueing,
    /// When a node chose this waiter, if this attempt is the answer to that.
    chosen_at: Option<Instant>,
}

impl Redlock {
    /// Makes one attempt. A waiter learns when to make the next. A try learns that the lock is held
    /// only if one owner has a majority.
    pub(super) async fn attempt(&self, request: &Request) -> Result<Attempt, Failure> {
        let Request { name, owner, .. } = request;
        let mut call = self.call(request);
        if !call.is_first {
            self.resume_wait(&mut call).await;
        }
        if call.queueing.place.is_none()
            && let Some(pause) = self.streaks.lock().pause(name, call.began, call.give_up)
        {
            return Ok(Attempt::Undecided(pause));
        }
        let loss = match ballot::run(&self.nodes, request, call.queueing).await {
            Ok(token) => {
                self.won(&call);
                return Ok(Attempt::Granted(Grant::new(token, request.ttl)));
            }
            Err(loss) => loss,
        };
        let majority = self.nodes.size.majority();
        if matches!(loss.rival(majority), (Rival::Holds, Some(it)) if it.value == owner.as_str()) {
            let token = own_token(&loss.votes, owner.as_str(), majority);
            return self.renew_instead(request, token).await;
        }
        loss.take_back(&self.nodes, request);
        let has_failed = matches!(loss.defeat, Defeat::Unreachable | Defeat::TooLate);
        // A waiter that cannot use its turns would idle the lock at every release.
        let now = self.nodes.settings.clock.now();
        if call
            .chosen_at
            .is_some_and(|it| has_failed || now - it > TURN)
        {
            self.queue.drop_place(name, call.ticket);
        }
        let answer = match has_failed {
            true => Err(loss.failure(&self.nodes)),
            false => Ok(self.refused(&call, &loss)),
        };
        self.queue
            .lost(name, call.ticket, loss.took.unwrap_or_default());
        answer
    }

    fn call<'a>(&self, request: &'a Request) -> Call<'a> {
        let clock = &self.nodes.settings.clock;
        let began = clock.now();
        let give_up = request.wait.map_or(began, |wait| wait.give_up);
        let ticket = request.wait.and_then(|wait| wait.ticket);
        Call {
            request,
            began,
            give_up,
            ticket: ticket.unwrap_or_else(|| self.queue.waiters().ticket(clock.wall_micros())),
            is_first: ticket.is_none(),
            queueing: Queueing {
                yields: !is_urgent(began, give_up),
                ..Queueing::default()
            },
            chosen_at: None,
        }
    }

    /// A waiter subscribes before it votes again, or it could miss the release.
    async fn resume_wait(&self, call: &mut Call<'_>) {
        self.register(call);
        let timeout = ballot::time_limit(&self.nodes, call.request);
        self.queue
            .subscribe(call.request, call.ticket, timeout)
            .await;
        let (mut waiters, now) = (self.queue.waiters(), self.nodes.settings.clock.now());
        let group = waiters.group(&call.request.name);
        let queueing = group.and_then(|it| it.queueing(call.ticket, now));
        (call.queueing, call.chosen_at) = queueing.unwrap_or_default();
    }

    /// Directs the waiter's wake-ups to the owner of this attempt.
    fn register(&self, call: &Call<'_>) {
        let Request {
            name, owner, wait, ..
        } = call.request;
        let (mut waiters, now) = (self.queue.waiters(), self.nodes.settings.clock.now());
        let expiry = now.after(wait.map(|it| it.patience).unwrap_or_default());
        waiters.sweep(now);
        waiters.update(name, call.ticket, owner, call.give_up, expiry);
    }

    fn won(&self, call: &Call<'_>) {
        let Request { name, owner, .. } = call.request;
        if !call.is_first {
            // The release removes its place from the nodes.
            self.queue.waiters().remove(name, call.ticket);
            self.queue
                .update(name, |group, now| group.saw_holder(owner.as_str(), now));
        }
        let mut streaks = self.streaks.lock();
        match call.queueing.place {
            Some(_) => streaks.end(name),
            None => streaks.granted(name, owner, call.began, call.give_up),
        }
        streaks.sweep(call.began, |owner| self.nodes.leases.contains(owner));
    }

    fn refused(&self, call: &Call<'_>, loss: &Loss) -> Attempt {
        let (Request { name, owner, .. }, ticket) = (call.request, call.ticket);
        let majority = self.nodes.size.majority();
        let (mut rival, holder) = loss.rival(majority);
        let holder = holder.filter(|_| rival == Rival::Holds).cloned();
        // A reservation on fewer nodes may be stale, so that is retried like a split vote.
        if call.queueing.yields && loss.turns().count() >= majority {
            rival = Rival::Holds;
        }
        let loser = Loser {
            defeat: loss.defeat,
            rival,
            round_trip: loss.took.unwrap_or_default(),
            age: self.queue.age(ticket),
            change_in: loss.change_in(majority),
        };
        let mut pause = pause::after(&loser, self.nodes.settings.random.bits());
        if call.request.wait.is_none() {
            return match holder {
                Some(_) => Attempt::Busy(Busy::new(loser.change_in, holder)),
                None => Attempt::Undecided(pause),
            };
        }
        if call.is_first {
            self.register(call);
            // One slow reply may only be a burst of this client's own calls.
            if loser.round_trip <= MAX_ROUND_TRIP || self.nodes.is_within(MAX_ROUND_TRIP) {
                let place = Place {
                    number: loss.next_number(),
                    ticket,
                };
                self.queue.waiters().offer_place(name, owner, place);
            }
            if rival == Rival::Holds {
                // The next attempt subscribes and enters the queue.
                pause = Duration::ZERO;
            }
        }
        self.queue.update(name, |group, now| {
            if let Some(holder) = &holder {
                group.saw_holder(&holder.value, call.began);
            }
            if let Some(left) = loss.turns().max() {
                group.saw_turn(now.after(left));
            }
        });
        Attempt::Queued(Queued::new(0, ticket, pause, holder))
    }

    /// An owner gets votes only once. If it holds the lock already, that is renewed.
    async fn renew_instead(
        &self,
        request: &Request,
        token: Option<FencingToken>,
    ) -> Result<Attempt, Failure> {
        let Some(token) = token else {
            return Ok(Attempt::Ended);
        };
        let renewal = ballot::claim(request, token);
        Ok(match renew::one(&self.nodes, &renewal).await? {
            Renewed::Renewed(ttl) => Attempt::Granted(Grant::new(token, ttl)),
            _ => Attempt::Ended,
        })
    }
}
