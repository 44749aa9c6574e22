//! The connection that mends itself: a task replaces it when it breaks, and says so.

use std::{sync::Arc, time::Duration};

use leasehold_core::backoff::Backoff;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    config::Config,
    handshake::Identity,
    link::Link,
    push::Router,
    sentinel::Watch,
    state::{Board, State},
};
use crate::{
    backend::{Event, Failure, Sent},
    clock::Clock,
    error::ErrorKind,
};

/// The first pause between two attempts to connect.
const BASE: Duration = Duration::from_millis(20);
/// The longest pause. A connection that lives this long was a good one.
const CAP: Duration = Duration::from_secs(1);

/// A connection to one server for the life of a client.
#[derive(Debug)]
pub(super) struct Connection {
    board: Arc<Board>,
    patience: Duration,
    clock: Clock,
    router: Arc<Router>,
    /// Ends the task that mends.
    _stop: DropGuard,
}

impl Connection {
    /// Connects for the first time, so that a wrong address or password is found at once.
    pub(super) async fn open(config: Config, router: Arc<Router>) -> Result<Self, Failure> {
        let mender = Mender::new(config, router);
        let link = Arc::new(mender.connect(None).await?);
        Ok(Self::begin(mender, Some(link)))
    }

    /// Begins to connect, and goes on until it succeeds.
    pub(super) fn start(config: Config, router: Arc<Router>) -> Self {
        Self::begin(Mender::new(config, router), None)
    }

    fn begin(mender: Mender, link: Option<Arc<Link>>) -> Self {
        if let Some(link) = &link {
            mender.board.set(State::Up(Arc::clone(link)));
        }
        let stop = CancellationToken::new();
        let this = Self {
            board: Arc::clone(&mender.board),
            patience: mender.config.call_timeout,
            clock: mender.config.clock.clone(),
            router: Arc::clone(&mender.router),
            _stop: stop.clone().drop_guard(),
        };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = mender.run(link) => {}
            }
        });
        this
    }

    /// Where pushes go.
    pub(super) fn router(&self) -> Arc<Router> {
        Arc::clone(&self.router)
    }

    /// The connection, if there is one at this moment.
    pub(super) fn present(&self) -> Option<Arc<Link>> {
        match self.board.state() {
            State::Up(link) if !link.is_broken() => Some(link),
            _ => None,
        }
    }

    /// The connection, when there is one. While it is being mended, this waits for one more
    /// attempt and then says why there is none.
    pub(super) async fn link(&self) -> Result<Arc<Link>, Failure> {
        match self.present() {
            Some(link) => Ok(link),
            // On the heap: each request would carry room for it.
            None => Box::pin(self.mended()).await,
        }
    }

    async fn mended(&self) -> Result<Arc<Link>, Failure> {
        let mut seen = None;
        let found = self.clock.within(self.patience, async {
            loop {
                let change = self.board.change();
                match self.board.state() {
                    State::Up(link) if !link.is_broken() => return Ok(link),
                    State::Up(_) => {}
                    State::Down(attempts, cause) => {
                        let refused = cause.as_ref().filter(|cause| !cause.is_passing());
                        if let Some(cause) = refused.or(cause.as_ref().filter(|_| {
                            let first = *seen.get_or_insert(attempts);
                            first != attempts
                        })) {
                            return Err(unsent(cause));
                        }
                    }
                    State::Ended => return Err(Failure::unavailable("the client was shut down")),
                }
                change.await;
            }
        });
        found.await.unwrap_or_else(|| {
            let message = "the connection was lost; still reconnecting";
            Err(match self.board.state() {
                State::Down(_, Some(cause)) => unsent(&cause),
                _ => Failure::unavailable(message),
            })
        })
    }
}

/// The cause why there is no connection, as the failure of a request that was never sent.
fn unsent(cause: &Failure) -> Failure {
    let kind = if cause.is_passing() {
        ErrorKind::Unavailable
    } else {
        cause.kind()
    };
    let failure = Failure::new(kind, Sent::No, cause.message());
    match cause.hint() {
        Some(hint) => failure.with_hint(hint),
        None => failure,
    }
}

/// Replaces a connection that is broken, or does not lead to the primary any more.
struct Mender {
    config: Config,
    /// Who knows where the server is, where it is not always the same.
    sentinels: Option<Watch>,
    router: Arc<Router>,
    board: Arc<Board>,
}

impl Mender {
    fn new(config: Config, router: Arc<Router>) -> Self {
        Self {
            sentinels: Watch::new(&config),
            config,
            router,
            board: Arc::new(Board::new(State::Down(0, None))),
        }
    }

    async fn run(self, first: Option<Arc<Link>>) {
        let clock = self.config.clock.clone();
        let mut backoff = Backoff::new(BASE, CAP);
        let mut link = match first {
            Some(link) => link,
            None => {
                let link = self.replace(None, &mut backoff).await;
                self.board.set(State::Up(Arc::clone(&link)));
                link
            }
        };
        loop {
            let begun = clock.now();
            self.end(&link).await;
            self.board.set(State::Down(0, None));
            tracing::warn!(server = %self.config, "lost the connection");
            // A server that takes connections and drops them is not to be stormed either.
            if clock.now() < begun.after(CAP) {
                self.pause(&mut backoff).await;
            } else {
                backoff.reset();
            }
            link = self.replace(Some(link), &mut backoff).await;
            self.board.set(State::Up(Arc::clone(&link)));
            tracing::info!(server = %self.config, "reconnected");
            self.router.listeners.tell(Event::Reconnected);
        }
    }

    /// Tries until it succeeds, less and less often.
    async fn replace(&self, broken: Option<Arc<Link>>, backoff: &mut Backoff) -> Arc<Link> {
        let before = broken.as_ref().map(|link| link.identity.clone());
        // Its socket is closed once the last call on it has noticed.
        drop(broken);
        let mut attempts = 0;
        loop {
            let opened = match self.connect(before.as_ref()).await {
                Ok(link) => self.listen(&link).await.map(|()| link),
                Err(failure) => Err(failure),
            };
            match opened {
                Ok(link) => return Arc::new(link),
                Err(failure) => {
                    attempts += 1;
                    tracing::debug!(%failure, attempts, "no connection");
                    self.board.set(State::Down(attempts, Some(failure)));
                }
            }
            self.pause(backoff).await;
        }
    }

    /// Connects to the server where it is now, all within the configured limit.
    async fn connect(&self, before: Option<&Identity>) -> Result<Link, Failure> {
        let limit = self.config.connect_timeout;
        let opened = self.config.clock.within(limit, async {
            let found = match &self.sentinels {
                Some(sentinels) => Some(self.config.at(sentinels.primary().await?)),
                None => None,
            };
            let config = found.as_ref().unwrap_or(&self.config);
            Link::open(config, &self.router, before).await
        });
        opened.await.unwrap_or_else(|| {
            Err(Failure::unavailable(format!(
                "no connection within {limit:?}"
            )))
        })
    }

    /// Waits until the connection has ended, and ends it when another server is the primary.
    async fn end(&self, link: &Link) {
        if let Some(sentinels) = &self.sentinels {
            tokio::select! {
                biased;
                () = link.end() => {}
                () = sentinels.moved_from(&link.address) => link.give_up(),
            }
        }
        link.end().await;
    }

    async fn pause(&self, backoff: &mut Backoff) {
        let clock = &self.config.clock;
        let pause = backoff.next(self.config.random.bits());
        match &self.sentinels {
            Some(sentinels) => drop(clock.within(pause, sentinels.event()).await),
            None => clock.sleep_until(clock.now().after(pause)).await,
        }
    }

    /// Pushes must arrive again before anybody re-checks.
    async fn listen(&self, link: &Link) -> Result<(), Failure> {
        for channel in self.router.channels() {
            link.subscribe(&channel).await?;
        }
        Ok(())
    }
}

impl Drop for Mender {
    fn drop(&mut self) {
        self.board.set(if std::thread::panicking() {
            State::Down(0, Some(Failure::panicked()))
        } else {
            State::Ended
        });
    }
}
