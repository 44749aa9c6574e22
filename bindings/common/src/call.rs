//! Runs one operation on the background thread.

use std::{
    fmt,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker, ready},
    time::Duration,
};

use tokio::{
    sync::{Notify, oneshot},
    time::timeout,
};

use crate::{
    background,
    failure::{Failure, Result},
    fork::{ProcessLocal, lock},
};

/// What an operation produces.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums)]
pub enum Output {
    /// No value.
    Nothing,
    /// A lease, or a report as JSON.
    Text(String),
    /// An acquired lock.
    Guard(crate::guard::Guard),
}

/// As JSON. A guard is an array of its tokens, its TTL, whether it is renewed, and its occurrence.
impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let json = match self {
            Self::Nothing => return f.write_str("null"),
            Self::Text(text) => serde_json::to_string(text),
            Self::Guard(it) => {
                serde_json::to_string(&(it.tokens(), it.ttl(), it.is_renewed(), it.occurrence()))
            }
        };
        f.write_str(&json.map_err(|_| fmt::Error)?)
    }
}

/// An operation in progress. Dropping it cancels it.
#[derive(Debug)]
pub struct Call {
    result: ProcessLocal<Mutex<Option<oneshot::Receiver<Result<Output>>>>>,
    receipt: ProcessLocal<Mutex<Option<oneshot::Sender<()>>>>,
}

impl Call {
    pub(crate) fn spawn(work: impl Future<Output = Result<Output>> + Send + 'static) -> Self {
        Self::start(Box::pin(work), true)
    }

    /// An operation that runs to its end even if its caller gives up.
    pub(crate) fn spawn_uncancellable(
        work: impl Future<Output = Result<Output>> + Send + 'static,
    ) -> Self {
        Self::start(Box::pin(work), false)
    }

    fn start(
        work: Pin<Box<dyn Future<Output = Result<Output>> + Send>>,
        is_cancellable: bool,
    ) -> Self {
        let (mut reply, result) = oneshot::channel();
        background::spawn(async move {
            let output = tokio::select! { biased;
                () = reply.closed(), if is_cancellable => return,
                output = work => output,
            };
            let _ = reply.send(output);
        });
        Self {
            result: ProcessLocal::new(Mutex::new(Some(result))),
            receipt: ProcessLocal::EMPTY,
        }
    }

    /// Sends `receipt` when the caller takes the output, and drops it if the caller gives up. Once
    /// its receiver is closed, the output is void and the call fails.
    pub(crate) fn with_receipt(mut self, receipt: oneshot::Sender<()>) -> Self {
        self.receipt = ProcessLocal::new(Mutex::new(Some(receipt)));
        self
    }

    /// Wakes `waker` once the result is ready, and leaves it for [`poll`](Self::poll).
    pub fn wake_when_ready(&self, waker: &Waker) {
        let Some(mut slot) = self.result.get().map(lock) else {
            return waker.wake_by_ref();
        };
        let poll = slot
            .as_mut()
            .map(|it| Pin::new(it).poll(&mut Context::from_waker(waker)));
        if let Some(Poll::Ready(result)) = poll {
            let (reply, ready) = oneshot::channel();
            let _ = result.map(|it| reply.send(it));
            *slot = Some(ready);
            waker.wake_by_ref();
        }
    }

    /// Produces nothing as soon as the result is ready, or a text if that takes longer than `span`.
    pub(crate) fn pending_after(&self, span: Duration) -> Self {
        let ready = Arc::new(Ready::default());
        self.wake_when_ready(&Arc::clone(&ready).into());
        Self::spawn(async move {
            Ok(match timeout(span, ready.0.notified()).await {
                Ok(()) => Output::Nothing,
                Err(_) => Output::Text("pending".into()),
            })
        })
    }

    /// Takes the result, or arranges for `waker` to be woken once it is ready.
    pub fn poll(&self, waker: &Waker) -> Poll<Result<Output>> {
        let mut slot = self.result.get().map(lock);
        let Some(result) = slot.as_mut().and_then(|it| it.as_mut()) else {
            let reason = "the call has ended or belongs to another process";
            return Poll::Ready(Err(Failure::new("internal", reason)));
        };
        let result = ready!(Pin::new(result).poll(&mut Context::from_waker(waker)));
        slot.and_then(|mut it| it.take());
        let output = result.map_err(|_| Failure::new("internal", "the operation panicked"))??;
        Poll::Ready(match self.take_receipt().map(|it| it.send(())) {
            Some(Err(())) => Err(Failure::closed()),
            _ => Ok(output),
        })
    }

    /// Gives up. An acquisition leaves the queue, or is released if it has just succeeded. An
    /// adoption leaves the lease.
    pub fn cancel(&self) {
        drop(self.result.get().and_then(|it| lock(it).take()));
        drop(self.take_receipt());
    }

    fn take_receipt(&self) -> Option<oneshot::Sender<()>> {
        self.receipt.get().and_then(|it| lock(it).take())
    }
}

#[derive(Default)]
struct Ready(Notify);

impl Wake for Ready {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.cancel();
    }
}
