//! Runs scripts on a connection, and sends those again that the server lacks.

use std::borrow::Borrow;

use redis::{Pipeline, Value};

use super::{Connection, Fault, Timeouts};
use crate::backend::{
    common::stall,
    redis::{failure, script::Call},
};

impl Connection {
    /// Runs a script, as far as a grace period allows.
    pub(in crate::backend::redis) async fn run(&self, call: &Call) -> Result<Value, Fault> {
        // On the heap: each request would carry room for it.
        if self.grace.screen(&[call])
            && let Some(period) = Box::pin(self.grace_period()).await?
        {
            let mut answers = Box::pin(self.run_in_grace(&period, &[call], Timeouts::CALL)).await?;
            return answers.pop().unwrap_or(Ok(Value::Nil));
        }
        self.send(call).await
    }

    /// Runs a script, by its hash if the server knows it.
    pub(super) async fn send(&self, call: &Call) -> Result<Value, Fault> {
        let end = match call.is_release() {
            true => &self.closed,
            false => &self.broken,
        };
        match self.ask_until(&call.command, end).await {
            // Nothing ran, so sending it again is safe.
            Err(fault) if fault.is("NOSCRIPT") => self.run_uncached(call).await,
            answer => answer,
        }
    }

    /// Runs a script that the server does not have.
    async fn run_uncached(&self, call: &Call) -> Result<Value, Fault> {
        // On the heap: each request would carry room for it.
        Box::pin(async {
            match self.ask(&call.by_text()).await {
                Err(Fault::Refused(error)) if failure::rejects_eval(&error) => {
                    self.ask(&call.script.load()).await?;
                    self.ask(&call.command).await
                }
                answer => answer,
            }
        })
        .await
    }

    /// Runs scripts in one go; one result for each.
    pub(in crate::backend::redis) async fn run_all<C: Borrow<Call> + Sync>(
        &self,
        calls: &[C],
        timeouts: Timeouts,
    ) -> Vec<Result<Value, Fault>> {
        let answers = async {
            if self.grace.screen(calls)
                && let Some(period) = Box::pin(self.grace_period()).await?
            {
                return Box::pin(self.run_in_grace(&period, calls, timeouts)).await;
            }
            let replies = self.send_all(Pipeline::new(), calls, timeouts).await?;
            Ok(self.answers(calls, replies).await)
        };
        (answers.await).unwrap_or_else(|fault| vec![Err(fault); calls.len()])
    }

    /// The replies to `batch` and to the `calls` that follow it.
    pub(super) async fn send_all<C: Borrow<Call> + Sync>(
        &self,
        mut batch: Pipeline,
        calls: &[C],
        timeouts: Timeouts,
    ) -> Result<Vec<Value>, Fault> {
        for call in calls {
            batch.add_command(call.borrow().command.clone());
        }
        if timeouts.slack < stall::THRESHOLD {
            self.stalls.hurry();
        }
        let limit = timeouts.response.max(self.call_timeout);
        self.ask_within(&batch, limit).await
    }

    /// What the `replies` to `calls` mean. A script that the server lacks is sent again.
    pub(super) async fn answers<C: Borrow<Call> + Sync>(
        &self,
        calls: &[C],
        replies: Vec<Value>,
    ) -> Vec<Result<Value, Fault>> {
        let mut replies = replies.into_iter();
        let mut answers = Vec::with_capacity(calls.len());
        for call in calls {
            let reply = replies.next().unwrap_or(Value::Nil);
            answers.push(
                match reply.extract_error().map_err(|error| self.classify(error)) {
                    Err(fault) if fault.is("NOSCRIPT") => self.run_uncached(call.borrow()).await,
                    answer => answer,
                },
            );
        }
        answers
    }

    /// Runs a script at a member of a cluster that is about to get its slot.
    pub(in crate::backend::redis) async fn run_asking(&self, call: &Call) -> Result<Value, Fault> {
        let mut call = call.clone();
        if self.grace.screen(&[&call])
            && let Some(period) = self.grace_period().await?
        {
            call = period.admit(&call)?;
        }
        let mut both = Pipeline::new();
        // By its text: the two go together, and cannot be followed by another try.
        both.cmd("ASKING").add_command(call.by_text());
        let reply = self.ask_all(&both).await?.pop().unwrap_or(Value::Nil);
        reply.extract_error().map_err(|error| self.classify(error))
    }
}
