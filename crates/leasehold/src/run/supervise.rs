//! Polls work only while its lock is held.
//!
//! Work that itself waits for the loss gets one last poll, for example to kill a child process. The
//! guard's futures ask for it. A `lost_signal` cannot, so it is recognised by waking the work: a
//! token that has only been passed to another task does not.

use std::{
    future::poll_fn,
    iter,
    pin::Pin,
    sync::{Arc, MutexGuard, Weak},
    task::{Context, Poll, Wake, Waker},
};

use tokio::task::{coop::has_budget_remaining, yield_now};

use super::Hold;
use crate::{
    driver::signals::{self, GuardProbe},
    guard::Guard,
    sync::Mutex,
};

tokio::task_local! {
    /// The supervisor of the work that is being polled.
    static CURRENT: Option<Arc<Supervisor>>;
}

/// The result of `work`, or `None` if the lock was lost first.
pub(crate) async fn supervise<F: Future>(
    held: &impl Hold,
    mut work: Pin<&mut F>,
) -> Option<F::Output> {
    let supervisor = Arc::new(Supervisor {
        outer: Supervisor::current(),
        state: Mutex::default(),
    });
    let _nested = Vec::from_iter(held.guards().iter().filter_map(|it| register(it, false)));
    // A timer is not enough: after a pause, or while the work is always ready, it fires too late.
    let checked = poll_fn(|context| match held.check() {
        Ok(()) => supervisor.poll(work.as_mut(), context).map(Some),
        Err(_) => Poll::Ready(None),
    });
    let mut done = tokio::select! { biased;
        done = checked => done,
        () = CURRENT.scope(None, held.over()) => None,
    };
    if done.is_none() && supervisor.owes_last_poll(held.guards()).await {
        if !has_budget_remaining() {
            // The work has used up tokio's budget, without which `select!` polls nothing.
            yield_now().await;
        }
        supervisor.lock().is_last_poll = true;
        let last = poll_fn(|context| Poll::Ready(supervisor.poll(work.as_mut(), context))).await;
        supervisor.lock().is_last_poll = false;
        if let Poll::Ready(result) = last {
            done = Some(result);
        }
    }
    // Returning would resume the outer work, which is about to be dropped.
    while supervisor.outer_is_ending() {
        yield_now().await;
    }
    done
}

/// Tells every `run` around the caller that its work waits for the loss of `guard`, until the result
/// is dropped.
pub(crate) fn request_last_poll(guard: &Guard) -> Option<Arc<Watched>> {
    register(guard, true)
}

fn register(guard: &Guard, is_awaited: bool) -> Option<Arc<Watched>> {
    let innermost = Supervisor::current()?;
    let probe = guard.caller.probe();
    let new = Arc::new(Watched { probe, is_awaited });
    for supervisor in innermost.and_outer() {
        let watched = &mut supervisor.lock().watched;
        if watched.len() == watched.capacity() {
            watched.retain(|it| it.strong_count() > 0);
        }
        watched.push(Arc::downgrade(&new));
    }
    Some(new)
}

/// A guard whose loss the work awaits, or that of a nested `run`, whose signal it may await.
pub(crate) struct Watched {
    probe: GuardProbe,
    is_awaited: bool,
}

/// What one `run` knows of its work. It is also the work's waker.
struct Supervisor {
    /// The `run` whose work this one is part of.
    outer: Option<Arc<Self>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    task: Option<Waker>,
    /// A lost signal has woken the work since its last poll.
    is_signalled: bool,
    is_last_poll: bool,
    watched: Vec<Weak<Watched>>,
}

impl Supervisor {
    fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    fn and_outer(&self) -> impl Iterator<Item = &Self> {
        iter::successors(Some(self), |it| it.outer.as_deref())
    }

    fn outer_is_ending(&self) -> bool {
        self.and_outer().skip(1).any(|it| it.lock().is_last_poll)
    }

    fn poll<F: Future>(
        self: &Arc<Self>,
        work: Pin<&mut F>,
        context: &Context<'_>,
    ) -> Poll<F::Output> {
        let mut state = self.lock();
        state.task = Some(context.waker().clone());
        state.is_signalled = false;
        drop(state);
        let waker = Waker::from(Arc::clone(self));
        CURRENT.sync_scope(Some(Arc::clone(self)), || {
            work.poll(&mut Context::from_waker(&waker))
        })
    }

    async fn owes_last_poll(&self, guards: &[Guard]) -> bool {
        for guard in guards {
            guard.caller.probe().has_ended().await;
        }
        let watched = Vec::from_iter(self.lock().watched.iter().filter_map(Weak::upgrade));
        let mut is_owed = false;
        for guard in watched {
            is_owed |= guard.probe.has_ended().await && guard.is_awaited;
        }
        is_owed || self.lock().is_signalled
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Wake for Supervisor {
    fn wake(self: Arc<Self>) {
        let task = {
            let mut state = self.lock();
            state.is_signalled |= signals::is_firing();
            state.task.clone()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}
