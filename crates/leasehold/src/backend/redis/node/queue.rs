//! The votes and releases that keep a Redlock node's advisory queue.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use leasehold_core::{Name, Owner, Released, Request};

use super::{RedisSession, free};
use crate::{
    backend::{
        Failure,
        node::{QueueState, Queueing, Vote},
        redis::{
            reply,
            script::{Call, LEAVE, Script, VOTE},
        },
    },
    error::ErrorKind,
};

impl RedisSession {
    pub(super) fn has_queue(&self) -> bool {
        !self.is_queue_denied.load(Relaxed)
    }

    fn queue_call(&self, script: &'static Script, name: &Name) -> Call {
        let [queue, waiters, turn] = &self.prefix.advisory_queue(name);
        let keys = [&self.prefix.lock(name), &self.votes, queue, waiters, turn];
        Call::new(script, &keys).arg(&**self.mark())
    }

    /// A call of leave.lua without its delay. It releases the lock if `holder` has it.
    fn leave_call(&self, name: &Name, holder: &str, owner: &Owner, ticket: Option<u64>) -> Call {
        self.queue_call(&LEAVE, name)
            .arg(holder)
            .arg(self.prefix.releases(name))
            .arg(free(owner.as_str(), name))
            .arg(ticket.map(|it| waiter(owner, it)).unwrap_or_default())
            .arg(self.prefix.channels())
            .arg(name.as_str())
    }

    /// The server denies a whole script for one key. If the `plain` request passes where the queue's
    /// was denied, this session does without the queue.
    async fn fall_back<T>(
        &self,
        plain: impl Future<Output = Result<T, Failure>> + Send,
    ) -> Result<T, Failure> {
        plain
            .await
            .inspect(|_| self.is_queue_denied.store(true, Relaxed))
    }

    pub(super) async fn vote_in_queue(
        &self,
        request: &Request,
        how: Queueing,
    ) -> Result<(Vote, QueueState), Failure> {
        let call = self.with_vote(self.queue_call(&VOTE, &request.name), request);
        let mut call = call.arg(if how.yields { "1" } else { "" });
        if let Some(place) = how.place {
            call = call
                .arg(waiter(&request.owner, place.ticket))
                .number(place.number)
                .number(how.usable_for.as_millis().try_into().unwrap_or(u64::MAX));
        }
        match self.run(&call).await {
            Ok(answer) => Ok((reply::vote(&answer)?, reply::queue_state(&answer))),
            Err(failure) if failure.kind() == ErrorKind::Denied => {
                self.fall_back(self.plain_vote(request)).await
            }
            Err(failure) => Err(failure),
        }
    }

    pub(super) async fn release_to_next(
        &self,
        name: &Name,
        owner: &Owner,
        ticket: Option<u64>,
        delay: Duration,
    ) -> Result<Released, Failure> {
        let call = self.leave_call(name, owner.as_str(), owner, ticket);
        match self.run(&call.number(delay.subsec_millis().into())).await {
            Err(failure) if failure.kind() == ErrorKind::Denied => {
                self.fall_back(self.plain_release(name, owner, true)).await
            }
            answer => Ok(reply::released(&answer?)?.0),
        }
    }

    pub(super) async fn leave_queue(&self, name: &Name, owner: &Owner, ticket: u64) {
        if self.has_queue() {
            let call = self.leave_call(name, "", owner, Some(ticket));
            // If this fails, the place expires.
            let _ = self.run(&call.number(0)).await;
        }
    }
}

/// A waiter's member in the queue. Equal numbers are ordered by this text.
fn waiter(owner: &Owner, ticket: u64) -> String {
    format!("{ticket:016}:{}", owner.client())
}
