//! How long a register's requests may take, and when they are repeated.
//!
//! The [`Context`] of a request is task-local, because it has to reach connection pools through
//! the public `Register` trait and through client libraries.

// Each store uses its own subset.
#![cfg_attr(not(feature = "mysql"), allow(dead_code))]

use std::{
    mem,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::{
    backend::{Failure, Reply, hedge},
    clock::Clock,
};

tokio::task_local! {
    static CONTEXT: Context;
}

/// What a request is sent for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Context {
    /// How long a reply stays useful, whatever the configured timeouts are: a renewal's TTL.
    pub(crate) lifetime: Option<Duration>,
    /// It repeats an unanswered request, so the usual connections may be dead.
    pub(crate) is_repeat: bool,
}

impl Context {
    pub(crate) fn current() -> Self {
        CONTEXT.try_with(|it| *it).unwrap_or_default()
    }

    /// Applies to the requests that `work` sends.
    pub(crate) fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CONTEXT.scope(self, work)
    }

    /// The timeout of a step for which the user has `configured` one.
    pub(crate) fn timeout(self, configured: Duration) -> Duration {
        configured.max(self.lifetime.unwrap_or_default())
    }
}

/// The shorter of the last two response times, so that one outage or pause does not count.
#[derive(Debug, Default)]
pub(crate) struct Latency([AtomicU64; 2]);

impl Latency {
    pub(crate) fn record(&self, sample: Duration) {
        let micros = u64::try_from(sample.as_micros()).unwrap_or(u64::MAX);
        self.0[1].store(self.0[0].swap(micros, Relaxed), Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.0[0].load(Relaxed).min(self.0[1].load(Relaxed)))
    }

    pub(crate) fn last(&self) -> Duration {
        Duration::from_micros(self.0[0].load(Relaxed))
    }

    /// After how long a reply is overdue.
    pub(crate) fn overdue(&self) -> Duration {
        (self.get() * 2).max(hedge::DELAY)
    }
}

/// The outcome of a read or a login, unless a repeat succeeds earlier. The first repeat starts
/// after `delay`, and later ones twice as far apart.
pub(crate) async fn staggered<'a, T, E>(
    clock: &Clock,
    delay: Duration,
    mut attempt: impl FnMut() -> Reply<'a, Result<T, E>> + Send,
) -> Result<T, E>
where
    T: Send + 'a,
    E: From<Failure> + Into<Failure> + Send + 'a,
{
    let (mut context, mut is_first) = (Context::current(), true);
    let send = || -> Reply<'a, Result<Result<T, E>, Failure>> {
        let attempt = attempt();
        if mem::take(&mut is_first) {
            return Box::pin(async { Ok(attempt.await) });
        }
        context.is_repeat = true;
        Box::pin(context.scope(async { attempt.await.map(Ok).map_err(Into::into) }))
    };
    hedge::hedged(clock, |count| delay * count.min(2), send).await?
}
