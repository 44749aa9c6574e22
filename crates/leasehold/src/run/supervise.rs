//! Polls work only while its lock is held.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
};

use super::Hold;
use crate::{driver::signals, guard::Guard};

/// The result of `work`, or `None` if the lock was lost first.
pub(super) async fn supervise<F: Future>(
    held: &impl Hold,
    mut work: Pin<&mut F>,
) -> Option<F::Output> {
    let waker = Arc::new(WorkWaker::default());
    // A timer is not enough: after a pause, or while the work is always ready, it fires too late.
    let checked = poll_fn(|context| match held.check() {
        Ok(()) => waker.poll(work.as_mut(), context).map(Some),
        Err(_) => Poll::Ready(None),
    });
    let done = tokio::select! { biased;
        done = checked => done,
        () = held.over() => None,
    };
    if done.is_some() || !awaits_loss(held.guards(), &waker).await {
        return done;
    }
    // The last poll needs tokio's cooperative budget, which the work may have used up.
    tokio::task::yield_now().await;
    match poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await {
        Poll::Ready(done) => Some(done),
        Poll::Pending => None,
    }
}

/// Whether the work itself waits for the loss, for example to kill a child process. A token that it
/// has only passed to another task does not count.
async fn awaits_loss(guards: &[Guard], waker: &WorkWaker) -> bool {
    let mut has_waiter = false;
    for guard in guards {
        if !guard.is_held() {
            guard.caller.signals_fired().await;
            has_waiter |= guard.caller.has_loss_waiter();
        }
    }
    has_waiter || waker.lock().is_signalled
}

/// Passes the work's wake-ups on, and notes those that come from a guard's signal.
#[derive(Default)]
struct WorkWaker(Mutex<SincePoll>);

#[derive(Default)]
struct SincePoll {
    task: Option<Waker>,
    is_signalled: bool,
}

impl WorkWaker {
    fn poll<F: Future>(
        self: &Arc<Self>,
        work: Pin<&mut F>,
        context: &Context<'_>,
    ) -> Poll<F::Output> {
        *self.lock() = SincePoll {
            task: Some(context.waker().clone()),
            is_signalled: false,
        };
        work.poll(&mut Context::from_waker(&Arc::clone(self).into()))
    }

    fn lock(&self) -> MutexGuard<'_, SincePoll> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for WorkWaker {
    fn wake(self: Arc<Self>) {
        let task = {
            let mut state = self.lock();
            state.is_signalled |= signals::is_firing();
            state.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}
