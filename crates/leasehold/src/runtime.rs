//! Chooses the tokio runtime of a client's tasks and connections.
//!
//! By default that is not the caller's: one busy worker thread can stop all timers and I/O of its
//! runtime (tokio-rs/tokio#4730), and renewals with them.

use std::{
    io,
    pin::Pin,
    sync::{OnceLock, mpsc},
    task::{Context, Poll, ready},
};

use pin_project_lite::pin_project;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    clock::{self, Clock},
    error::{Error, ErrorKind},
    process,
};

/// Where a built-in store keeps its tasks and connections.
#[derive(Clone, Debug)]
pub(crate) enum Placement {
    /// On a background thread, unless time is simulated.
    Background,
    /// On the runtime that calls it.
    Caller,
    /// On a thread that has been chosen already.
    Thread(Handle),
}

impl Placement {
    /// The runtime for a store on `clock` that is opened now; `None` for the caller's.
    pub(crate) fn runtime(&self, clock: &Clock) -> Option<Handle> {
        match self {
            // Simulated time advances when its runtime is idle, and would not wait for another.
            Self::Background if clock.is_system() && !clock::is_tokio_paused() => {
                for_new_store().cloned()
            }
            Self::Background | Self::Caller => None,
            Self::Thread(runtime) => Some(runtime.clone()),
        }
    }
}

/// Outside tokio, a timer would panic without the background thread.
pub(crate) fn require_runtime() -> Result<(), Error> {
    if Handle::try_current().is_err() {
        background().map_err(no_thread)?;
    }
    Ok(())
}

pub(crate) fn no_thread(error: io::Error) -> Error {
    let reason = format!("cannot start a thread: {error}");
    Error::new(ErrorKind::Unavailable, reason)
        .with_hint("check the process's limits on threads, memory and open files")
}

/// A runtime on a dedicated thread. Once dropped, it finishes the queued releases and exits.
#[derive(Debug)]
pub(crate) struct OwnThread {
    pub(crate) runtime: Handle,
    _stop: DropGuard,
}

impl OwnThread {
    pub(crate) fn start() -> io::Result<Self> {
        // The thread comes first: if it failed later, dropping the runtime inside another would panic.
        let (sender, receiver) = mpsc::channel::<(Runtime, CancellationToken)>();
        let builder = std::thread::Builder::new().name("leasehold".into());
        builder.spawn(move || {
            if let Ok((runtime, stop)) = receiver.recv() {
                runtime.block_on(until_idle(stop));
            }
        })?;
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let stop = CancellationToken::new();
        let thread = Self {
            runtime: runtime.handle().clone(),
            _stop: stop.clone().drop_guard(),
        };
        let _ = sender.send((runtime, stop));
        Ok(thread)
    }
}

/// How many stores can have a background thread each. Further ones share them.
const STORE_THREADS: usize = 16;

/// The background threads of one process, each started on first use.
#[derive(Default)]
struct Threads {
    process: u32,
    /// For callers without a runtime.
    fallback: OnceLock<OwnThread>,
    stores: [OnceLock<OwnThread>; STORE_THREADS],
    /// A forked child lacks its parent's threads and appends its own. Reading takes no mutex, which
    /// a child could inherit locked.
    child: OnceLock<Box<Self>>,
}

impl Threads {
    fn get() -> &'static Self {
        static FIRST: OnceLock<Box<Threads>> = OnceLock::new();
        let process = process::id();
        let mut link = &FIRST;
        loop {
            let Some(threads) = link.get() else {
                // Allocated first: a fork blocks `malloc`, and the child would inherit a busy cell.
                let _ = link.set(Box::new(Self {
                    process,
                    ..Self::default()
                }));
                continue;
            };
            if threads.process == process && threads.child.get().is_none() {
                return threads;
            }
            link = &threads.child;
        }
    }

    fn find(&self, runtime: &Handle) -> Option<&Handle> {
        // The stores' slots are filled in order.
        let stores = self.stores.iter().map_while(OnceLock::get);
        let mut all = stores.chain(self.fallback.get()).map(|it| &it.runtime);
        all.find(|it| it.id() == runtime.id())
    }
}

fn started(slot: &OnceLock<OwnThread>) -> io::Result<&Handle> {
    if let Some(thread) = slot.get() {
        return Ok(&thread.runtime);
    }
    let thread = OwnThread::start()?;
    Ok(&slot.get_or_init(|| thread).runtime)
}

/// The runtime for callers that have none.
pub(crate) fn background() -> io::Result<&'static Handle> {
    started(&Threads::get().fallback)
}

/// The current runtime if it is in the background, or else the one with the fewest tasks. That way
/// the load and the logins of one store do not delay the renewals of another.
fn for_new_store() -> Option<&'static Handle> {
    let threads = Threads::get();
    let current = Handle::try_current().ok();
    if let Some(current) = current.and_then(|it| threads.find(&it)) {
        return Some(current);
    }
    let tasks = |thread: &OwnThread| thread.runtime.metrics().num_alive_tasks();
    let slot = threads
        .stores
        .iter()
        .min_by_key(|it| it.get().map_or(0, tasks));
    // At the limit on threads, sharing one is still better than the caller's runtime.
    started(slot?).or_else(|_| started(&threads.stores[0])).ok()
}

/// Whether `runtime` is on one of the background threads, which last as long as the process.
pub(crate) fn is_background(runtime: &Handle) -> bool {
    Threads::get().find(runtime).is_some()
}

/// Whether no work of the application can delay the timers of `runtime`. Paused time waits for it.
pub(crate) fn is_unblockable(runtime: &Handle) -> bool {
    is_background(runtime) || clock::is_tokio_paused()
}

/// The background runtime, if the caller is outside tokio.
pub(crate) fn fallback() -> Option<&'static Handle> {
    Handle::try_current().err().and_then(|_| background().ok())
}

/// The current runtime, unless that is `runtime`.
pub(crate) fn current_besides(runtime: &Handle) -> Option<Handle> {
    Handle::try_current()
        .ok()
        .filter(|it| it.id() != runtime.id())
}

/// Boxes a future that needs tokio, so that any executor can poll it. Its timers, sockets and tasks
/// belong to `runtime`, or else to the caller's if it has one.
pub(crate) fn boxed<'a, F: Future + Send + 'a>(
    runtime: Option<&'a Handle>,
    future: F,
) -> Pin<Box<dyn Future<Output = F::Output> + Send + 'a>> {
    #[allow(clippy::redundant_closure, reason = "it shortens the lifetime")]
    let runtime = runtime.or_else(|| fallback());
    let future = Some(future);
    Box::pin(Entered { runtime, future })
}

pin_project! {
    /// A future whose timers, sockets and tasks belong to a given runtime, whoever polls or drops it.
    struct Entered<'a, F> {
        runtime: Option<&'a Handle>,
        #[pin]
        future: Option<F>,
    }

    impl<F> PinnedDrop for Entered<'_, F> {
        fn drop(this: Pin<&mut Self>) {
            let mut this = this.project();
            // A runtime in a thread-local can drop its tasks after tokio's own thread-local is gone.
            let is_too_late = || Handle::try_current().is_err_and(|it| it.is_thread_local_destroyed());
            let runtime = this.runtime.filter(|_| this.future.is_some() && !is_too_late());
            let _context = runtime.map(Handle::enter);
            this.future.set(None);
        }
    }
}

impl<F: Future> Future for Entered<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut this = self.project();
        let _context = this.runtime.map(Handle::enter);
        let future = this.future.as_mut().as_pin_mut();
        let output = ready!(future.map_or(Poll::Pending, |it| it.poll(context)));
        this.future.set(None);
        Poll::Ready(output)
    }
}

/// Waits until the client is gone, then a little for the releases that are still queued.
async fn until_idle(gone: CancellationToken) {
    const LAST_RELEASES: std::time::Duration = std::time::Duration::from_secs(5);
    gone.cancelled().await;
    let metrics = Handle::current().metrics();
    let finished = async {
        while metrics.num_alive_tasks() > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    let _ = tokio::time::timeout(LAST_RELEASES, finished).await;
}
