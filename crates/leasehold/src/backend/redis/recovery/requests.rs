//! Runs scripts as a grace period allows. Every script about a lock passes here on its way to the
//! connection.
//!
//! In a period, acquires are refused unsent. Each request about a valid guard follows a reclaim in the
//! same pipeline, which restores the lock if the server has lost it.

use std::{borrow::Borrow, mem};

use redis::{Pipeline, Value};

use super::grace::Period;
use crate::backend::redis::{
    connection::{Connection, Fault, Timeouts, is_noscript},
    script::Call,
};

impl Connection {
    /// Runs a script.
    pub(in crate::backend::redis) async fn run(&self, call: &Call) -> Result<Value, Fault> {
        // The rare branch is boxed, or every request's future would have its size.
        if self.grace.may_affect(&[call])
            && let Some(period) = Box::pin(self.grace_period()).await?
        {
            let mut answers = Box::pin(self.run_in_grace(&period, &[call], Timeouts::CALL)).await?;
            return answers.pop().unwrap_or(Ok(Value::Nil));
        }
        self.send(call).await
    }

    /// Runs scripts in one pipeline, and returns a result for each.
    pub(in crate::backend::redis) async fn run_all<C: Borrow<Call> + Sync>(
        &self,
        calls: &[C],
        timeouts: Timeouts,
    ) -> Vec<Result<Value, Fault>> {
        let answers = async {
            if self.grace.may_affect(calls)
                && let Some(period) = Box::pin(self.grace_period()).await?
            {
                return Box::pin(self.run_in_grace(&period, calls, timeouts)).await;
            }
            let replies = self.send_all(Pipeline::new(), calls, timeouts).await?;
            Ok(self.answers(calls, replies).await)
        };
        (answers.await).unwrap_or_else(|fault| vec![Err(fault); calls.len()])
    }

    /// Runs a script at a member of a cluster that is about to get its slot. No reclaim precedes it,
    /// because `ASKING` covers only one command.
    pub(in crate::backend::redis) async fn run_asking(&self, call: &Call) -> Result<Value, Fault> {
        let mut call = call.clone();
        if self.grace.may_affect(&[&call])
            && let Some(period) = self.grace_period().await?
        {
            call = period.admit(&call)?;
        }
        self.send_asking(&call).await
    }

    /// Runs `calls` behind their reclaims. Only the calls' own replies count: if a reclaim is refused,
    /// the renewal behind it finds the lock missing or taken.
    async fn run_in_grace<C: Borrow<Call> + Sync>(
        &self,
        period: &Period,
        calls: &[C],
        timeouts: Timeouts,
    ) -> Result<Vec<Result<Value, Fault>>, Fault> {
        let calls = calls.iter().map(|it| period.admit(it.borrow()));
        let calls = calls.collect::<Result<Vec<_>, _>>()?;
        let is_release = calls.iter().any(Call::is_release);
        let owners = Vec::from_iter(calls.iter().flat_map(|it| &it.owners));
        // A request registers before it asks for the lease. So either the release sees it here and
        // waits, or the guard has already ended, and the request gets no lease to reclaim.
        let mut in_flight = Vec::new();
        for &owner in &owners {
            let reclaiming = (self
                .grace
                .reclaiming
                .lock()
                .entry(owner.clone())
                .or_default())
            .clone();
            match is_release {
                true => reclaiming.closed().await,
                false => in_flight.push(reclaiming.subscribe()),
            }
        }
        let mut is_cached = true;
        loop {
            let reclaims = self.grace.reclaims(period, &owners, is_release);
            let mut batch = Pipeline::new();
            for (at, call) in reclaims.iter().enumerate() {
                batch.add_command(match at {
                    0 if !is_cached => call.by_text(),
                    _ => call.command.clone(),
                });
            }
            let mut replies = self.send_all(batch, &calls, timeouts).await?;
            let own = replies.split_off(reclaims.len().min(replies.len()));
            // If the server lacked `reclaim.lua`, the calls have met the loss, and their replies are
            // wrong. They are idempotent, so all is sent once more, with the script's text.
            if !(mem::take(&mut is_cached) && replies.iter().any(is_noscript)) {
                return Ok(self.answers(&calls, own).await);
            }
        }
    }
}
