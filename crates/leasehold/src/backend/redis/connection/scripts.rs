//! Sends scripts on a connection, and sends those again that the server lacks. Callers go through
//! `recovery/requests.rs`, which applies the grace period first.

use std::borrow::Borrow;

use redis::{Pipeline, Value};

use super::{Connection, Fault, Timeouts};
use crate::backend::{
    common::connection::stall,
    redis::{failure, script::Call},
};

impl Connection {
    /// Runs a script, by its hash if the server knows it.
    pub(in crate::backend::redis) async fn send(&self, call: &Call) -> Result<Value, Fault> {
        if call.script.warms() && self.grace.is_blind() {
            return Box::pin(self.send_by_hash(&call.unwarming())).await;
        }
        self.send_by_hash(call).await
    }

    async fn send_by_hash(&self, call: &Call) -> Result<Value, Fault> {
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

    /// The same for `epoch.lua`. It lacks the check of an acquire, which would make the future recursive.
    pub(in crate::backend::redis) async fn send_as_it_is(
        &self,
        call: &Call,
    ) -> Result<Value, Fault> {
        match self.ask(&call.command).await {
            Err(fault) if fault.is("NOSCRIPT") => self.send_text(call).await,
            answer => answer,
        }
    }

    /// Runs a script that the server does not have.
    async fn run_uncached(&self, call: &Call) -> Result<Value, Fault> {
        // On the heap: each request would carry room for it.
        Box::pin(async {
            // The process may be new, although the connection is not.
            match call.is_acquire() && self.admit_uncached().await? {
                true => self.send_text(call).await,
                false => self.send_text(&call.unwarming()).await,
            }
        })
        .await
    }

    async fn send_text(&self, call: &Call) -> Result<Value, Fault> {
        match self.ask(&call.by_text()).await {
            Err(Fault::Refused(error)) if failure::rejects_eval(&error) => {
                self.ask(&call.script.load()).await?;
                self.ask(&call.command).await
            }
            answer => answer,
        }
    }

    /// The replies to `batch` and to the `calls` that follow it.
    pub(in crate::backend::redis) async fn send_all<C: Borrow<Call> + Sync>(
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
    pub(in crate::backend::redis) async fn answers<C: Borrow<Call> + Sync>(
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
    pub(in crate::backend::redis) async fn send_asking(&self, call: &Call) -> Result<Value, Fault> {
        let mut both = Pipeline::new();
        // By its text: the two go together, and cannot be followed by another try.
        both.cmd("ASKING").add_command(call.unwarming().by_text());
        let reply = self.ask_all(&both).await?.pop().unwrap_or(Value::Nil);
        reply.extract_error().map_err(|error| self.classify(error))
    }
}
