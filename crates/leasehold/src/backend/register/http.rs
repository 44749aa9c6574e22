//! Keeps HTTP requests away from connections and addresses that may be dead.

use std::{
    io, mem,
    net::SocketAddr,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::Instant;

pub(crate) use self::dial::{Dials, Limited};
use crate::{
    backend::{common::connection::net, hedge},
    clock::Clock,
    sync::Mutex,
};

mod dial;

/// Which of a host's addresses comes first. The HTTP client never gets past a silent one, so each
/// new pool moves on. Any order is valid, so all stores can share this.
static ROTATION: AtomicUsize = AtomicUsize::new(0);

pub(crate) async fn resolve(host: &str) -> io::Result<Vec<SocketAddr>> {
    let mut addresses = net::resolve(host, 0).await?;
    let first = ROTATION.load(Relaxed) % addresses.len().max(1);
    addresses.rotate_left(first);
    Ok(addresses)
}

/// The usual connection pool, and a new one for repeats. If one idle connection has died, the others
/// probably have too.
pub(crate) struct Pools {
    clock: Clock,
    build: Box<dyn Fn() -> Option<reqwest::Client> + Send + Sync>,
    state: Mutex<State>,
}

struct State {
    usual: Pool,
    spare: Option<Pool>,
    /// A reset has retired a pool, and none of its requests has reported a stall since.
    was_reset: bool,
}

struct Pool {
    client: Arc<reqwest::Client>,
    created: Instant,
    answered: Option<Instant>,
}

/// One request's use of a pool. Dropping it while the reply is overdue retires the pool, unless
/// that has proved to be merely slow.
pub(crate) struct Checkout<'a> {
    pub(crate) client: Arc<reqwest::Client>,
    pools: &'a Pools,
    request: Option<dial::Request>,
    is_spare: bool,
    unanswered_since: Option<Instant>,
    on_retired: &'a (dyn Fn() + Sync),
}

/// Less than the time between repeats, so that none follows the last onto a dead connection.
fn recent() -> Duration {
    hedge::DELAY / 4
}

impl Pool {
    fn new(client: reqwest::Client, clock: &Clock) -> Self {
        Self {
            client: Arc::new(client),
            created: clock.now(),
            answered: None,
        }
    }
}

impl Pools {
    /// `build` makes another client like `first`.
    pub(crate) fn new(
        first: reqwest::Client,
        build: impl Fn() -> Option<reqwest::Client> + Send + Sync + 'static,
    ) -> Self {
        Self {
            clock: Clock::system(),
            build: Box::new(build),
            state: Mutex::new(State {
                usual: Pool::new(first, &Clock::system()),
                spare: None,
                was_reset: false,
            }),
        }
    }

    pub(crate) fn checkout<'a>(&'a self, on_retired: &'a (dyn Fn() + Sync)) -> Checkout<'a> {
        let mut state = self.lock();
        let now = self.clock.now();
        let request = dial::Request::current();
        let is_repeat = request.as_ref().is_some_and(|it| it.cx.is_repeat());
        let is_fresh = |it: &Pool| now - it.answered.unwrap_or(it.created) < recent();
        if is_repeat && !state.spare.as_ref().is_some_and(is_fresh) {
            state.spare = self.new_pool();
        }
        let spare = state.spare.as_ref().filter(|_| is_repeat);
        Checkout {
            client: Arc::clone(&spare.unwrap_or(&state.usual).client),
            pools: self,
            request,
            is_spare: spare.is_some(),
            unanswered_since: Some(now),
            on_retired,
        }
    }

    fn new_pool(&self) -> Option<Pool> {
        ROTATION.fetch_add(1, Relaxed);
        (self.build)().map(|client| Pool::new(client, &self.clock))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Checkout<'_> {
    /// The request has ended with this `outcome`. An error that `is_reset` says that its connection
    /// broke, which retires a pool that may have more idle ones.
    pub(crate) fn finish<T, E>(mut self, outcome: &Result<T, E>, is_reset: impl Fn(&E) -> bool) {
        let was_reset = outcome.as_ref().is_err_and(is_reset);
        if let (Some(sent), Some(request)) = (self.unanswered_since.take(), &self.request) {
            let gate = &request.dials.gate;
            match outcome {
                Ok(_) => gate.record_reply(sent),
                Err(_) => gate.dial_limiter.report_loss(),
            }
        }
        let mut state = self.pools.lock();
        if was_reset {
            return self.retire(&mut state);
        }
        let State { usual, spare, .. } = &mut *state;
        // A slow spare was replaced meanwhile. It returns, or each repeat would need a handshake.
        if self.is_spare
            && !Arc::ptr_eq(&usual.client, &self.client)
            && let Some(unproven) = spare.as_mut().filter(|it| it.answered.is_none())
        {
            unproven.client = Arc::clone(&self.client);
        }
        for pool in spare.iter_mut().chain([usual]) {
            if Arc::ptr_eq(&pool.client, &self.client) {
                pool.answered = Some(self.pools.clock.now());
            }
        }
    }

    /// Replaces a pool after a reset, unless it is too new to have idle connections. The address
    /// has responded, so it stays the first.
    fn retire(&self, state: &mut State) {
        let usual = &state.usual;
        let clock = &self.pools.clock;
        if Arc::ptr_eq(&usual.client, &self.client)
            && usual.answered.is_some()
            && clock.now() - usual.created >= recent()
            && let Some(client) = (self.pools.build)()
        {
            (state.usual, state.was_reset) = (Pool::new(client, clock), true);
        }
    }
}

impl Drop for Checkout<'_> {
    fn drop(&mut self) {
        let pools = self.pools;
        let is_overdue = |sent: &Instant| pools.clock.now() - *sent >= recent();
        let Some(sent) = self.unanswered_since.filter(is_overdue) else {
            return;
        };
        if let Some(request) = &self.request {
            request.dials.gate.dial_limiter.report_loss();
            if !request.suggests_stall() {
                return;
            }
        }
        let mut state = pools.lock();
        if !Arc::ptr_eq(&state.usual.client, &self.client) {
            if mem::take(&mut state.was_reset) {
                drop(state);
                (self.on_retired)();
            }
            return;
        }
        let proven = state.spare.take_if(|it| it.answered > Some(sent));
        if proven.is_none() && state.usual.answered > Some(sent) {
            return;
        }
        if let Some(next) = proven.or_else(|| pools.new_pool()) {
            state.usual = next;
        }
        drop(state);
        (self.on_retired)();
    }
}
