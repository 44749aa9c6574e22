//! Applies a store's [`DialLimiter`] to the connections that the HTTP client opens.
//!
//! A request that dials takes another connection if that becomes idle first. hyper then finishes the
//! dial in the background, where nothing else limits it or ends it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{self, Poll},
    time::Duration,
};

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::{BoxError, Service};

use crate::{
    backend::{BoxFuture, CallContext, common::connection::gate::Gate, hedge},
    clock::Clock,
};

/// How many repeats are in flight, beside the other requests.
const REPEATS: usize = 16;

tokio::task_local! {
    /// The request that is being sent. A connector is told only its host.
    static REQUEST: Request;
}

/// The dials of one store, whatever connection pool they are for.
#[derive(Clone, Debug)]
pub(crate) struct Dials {
    clock: Clock,
    connect_timeout: Duration,
    pub(crate) gate: Arc<Gate>,
    /// For the repeats of renewals, which cannot take turns: each may be on a pool of its own.
    reserve: Arc<Semaphore>,
}

/// One request, as its dials see it.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) dials: Dials,
    pub(super) cx: CallContext,
    /// Its dial has not been allowed to begin.
    is_queued: Arc<AtomicBool>,
    ended: CancellationToken,
}

/// A connector that obeys the [`Dials`] of the current request.
#[derive(Clone)]
pub(crate) struct Limited<S>(pub(crate) S);

impl Dials {
    /// For a store that has so many requests `in_flight`.
    pub(crate) fn new(clock: &Clock, in_flight: usize, connect_timeout: Duration) -> Self {
        Self {
            clock: clock.clone(),
            connect_timeout,
            gate: Arc::new(Gate::new(clock, in_flight, REPEATS, hedge::DELAY / 4)),
            reserve: Arc::new(Semaphore::new(REPEATS)),
        }
    }

    /// Limits the dials of `request`.
    pub(crate) async fn scope<T>(&self, cx: &CallContext, request: impl Future<Output = T>) -> T {
        let current = Request {
            dials: self.clone(),
            cx: cx.clone(),
            is_queued: Arc::default(),
            ended: CancellationToken::new(),
        };
        let _end = current.ended.clone().drop_guard();
        REQUEST.scope(current, request).await
    }
}

impl Request {
    /// `None` for a request for credentials.
    pub(super) fn current() -> Option<Self> {
        REQUEST.try_with(Self::clone).ok()
    }

    /// Whether its lack of a reply suggests that connections are dead.
    pub(super) fn suggests_stall(&self) -> bool {
        !self.is_queued.load(Relaxed) && !self.dials.gate.is_congested()
    }

    /// Runs `dial` when it is allowed. Once the request has ended, it no longer begins, and has the
    /// connect timeout to finish.
    async fn dial<T>(self, dial: impl Future<Output = Result<T, BoxError>>) -> Result<T, BoxError> {
        let dials = &self.dials;
        let ended = &self.ended;
        self.is_queued.store(true, Relaxed);
        let admitted = async {
            match self.cx.is_urgent_repeat() {
                true => (None, dials.reserve.acquire().await.ok()),
                false => (Some(dials.gate.dial_limiter.acquire().await), None),
            }
        };
        let abandoned = || io::Error::from(io::ErrorKind::TimedOut).into();
        let admitted = ended.run_until_cancelled(admitted).await;
        let (permit, _reserved) = admitted.ok_or_else(abandoned)?;
        self.is_queued.store(false, Relaxed);
        let expired = async {
            ended.cancelled().await;
            let clock = &dials.clock;
            clock
                .sleep_until(clock.now().after(dials.connect_timeout))
                .await;
        };
        let connection = tokio::select! { biased;
            connection = dial => connection?,
            () = expired => return Err(abandoned()),
        };
        if let Some(permit) = permit {
            permit.succeed();
        }
        Ok(connection)
    }
}

impl<S, Host> Service<Host> for Limited<S>
where
    S: Service<Host, Error = BoxError, Response: Send, Future: Send> + Clone + Send + 'static,
    Host: Send + 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<S::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut task::Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, host: Host) -> Self::Future {
        let dial = tower::ServiceExt::oneshot(self.0.clone(), host);
        match Request::current() {
            Some(request) => Box::pin(request.dial(dial)),
            None => Box::pin(dial),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::task::spawn;

    /// How many seconds a dial without an answer lives, if its request ends after two. It is
    /// `None` for one that never begins.
    async fn lifetime(dials: &Dials, cx: &CallContext) -> Option<u64> {
        let clock = &dials.clock;
        let begun = dials.clock.now();
        let (begins, has_begun) = tokio::sync::oneshot::channel();
        let dial = async move {
            begins.send(()).unwrap();
            pending::<Result<(), BoxError>>().await
        };
        let mut task = None;
        let request = async {
            task = Some(spawn(Request::current().unwrap().dial(dial)));
            clock.sleep_until(begun.after(hedge::DELAY * 2)).await;
        };
        dials.scope(cx, request).await;
        task.unwrap().await.unwrap().unwrap_err();
        has_begun.await.ok()?;
        Some((clock.now() - begun).as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dial_outlives_its_request_by_the_connect_timeout_if_it_has_begun() {
        let dials = Dials::new(&Clock::virtual_time(), 8, hedge::DELAY * 7);
        assert_eq!(lifetime(&dials, CallContext::NORMAL).await, Some(9));

        // A newer request stands first in the queue for the whole time.
        let _hung = dials.gate.dial_limiter.acquire().await;
        dials.gate.dial_limiter.report_loss();
        let blocked = async |cx: &CallContext| {
            let newer = async {
                tokio::time::sleep(hedge::DELAY / 10).await;
                let mut waiting = Box::pin(dials.gate.dial_limiter.acquire());
                dials.clock.within(Duration::ZERO, &mut waiting).await;
                Some(waiting)
            };
            tokio::join!(biased; lifetime(&dials, cx), newer).0
        };
        assert_eq!(blocked(CallContext::NORMAL).await, None);
        let repeat = &CallContext::NORMAL.urgent(hedge::DELAY * 30).repeated();
        let _also_hung = dials.gate.dial_limiter.acquire().await;
        assert_eq!(blocked(repeat).await, Some(9));
    }
}
