//! The reply to a transaction's first try, after a second try has overtaken it.
//!
//! A repeated deletion that finds nothing cannot tell whether the lock had been lost. Only the first
//! reply can.

use std::time::Duration;

use tokio::{sync::watch, time::timeout};
use tonic::Status;

use super::{store::txn_of, wire::TxnResponse};
use crate::{backend::BoxFuture, task::spawn};

/// A try that has had no response yet. Dropping it cancels the request.
pub(super) type Pending<T> = BoxFuture<'static, Result<T, Status>>;

/// A reply that may still arrive. Dropping the last clone cancels its request.
#[derive(Clone, Debug)]
pub struct LateReply<T> {
    reply: watch::Receiver<Option<T>>,
    /// The position of the caller's transaction in a batch.
    part: Option<usize>,
}

impl<T: Send + Sync + 'static> LateReply<T> {
    pub(super) fn within(limit: Duration, pending: Pending<T>) -> Self {
        let (sender, reply) = watch::channel(None);
        spawn(async move {
            tokio::select! { biased;
                () = sender.closed() => {}
                reply = timeout(limit, pending) => {
                    sender.send_replace(reply.ok().and_then(Result::ok));
                }
            }
        });
        Self { reply, part: None }
    }
}

impl LateReply<TxnResponse> {
    pub(super) fn part(&self, at: usize) -> Self {
        let reply = self.reply.clone();
        let part = Some(at);
        Self { reply, part }
    }

    /// Whether the transaction's comparisons held; `None` if its reply does not arrive.
    pub(super) async fn succeeded(mut self) -> Option<bool> {
        let whole = self.reply.wait_for(Option::is_some).await.ok()?.clone()?;
        match self.part {
            Some(at) => Some(txn_of(&whole.responses, at).ok()?.succeeded),
            None => Some(whole.succeeded),
        }
    }
}
