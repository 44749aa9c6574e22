//! The state that a client's callers and its background tasks share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold_core::{ClientId, Grant, Instant, Label, Name, Owner, lease::Lease, validity::Drift};
use tokio::sync::mpsc;

use super::{
    admission::Admission,
    held::{Held, Identity},
    keys::Keys,
    latency::Latencies,
    meter::Meter,
    progress::{Job, Progress, Unfinished},
    registry::{Registry, Releasing},
    schedule::Schedule,
};
use crate::{
    backend::{ErasedBackend, Failure},
    clock::Clock,
    error::Error,
    process,
    random::Random,
};

/// How a client is set up.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) drift: Drift,
    /// Where the store is, for errors; none where its own words say that.
    pub(crate) store: Option<Arc<str>>,
    /// The process that owners name, for people.
    pub(crate) named_process: u32,
    pub(crate) random: Random,
    pub(crate) meter: Meter,
    /// How long one request may take that has no tighter limit of its own.
    pub(crate) call_limit: Duration,
}

/// What the tasks need too.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) backend: Arc<dyn ErasedBackend>,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) settings: Settings,
    pub(crate) client: ClientId,
    pub(super) registry: Arc<Registry>,
    pub(super) schedule: Schedule,
    pub(super) admission: Admission,
    pub(super) latencies: Latencies,
    pub(super) reaping: Arc<Progress>,
    /// Renewals that were decided on and that the store has not been given yet.
    pub(super) renewing: Arc<Progress>,
    /// Only where the store gains from it.
    keys: Option<Keys>,
    host: String,
    process: u32,
    serial: AtomicU64,
    /// `shutdown` was called: no new locks.
    pub(super) closing: AtomicBool,
    /// The runtime of the tasks is gone: nothing is renewed any more.
    pub(super) ended: AtomicBool,
}

impl Shared {
    pub(super) fn new(backend: Arc<dyn ErasedBackend>, settings: Settings) -> Self {
        let random = settings.random.clone();
        let client = ClientId::new(random.bits());
        Self {
            clock: backend.clock().unwrap_or_else(Clock::system),
            keys: backend.capabilities().reuses_keys.then(Keys::default),
            backend,
            random,
            settings,
            client,
            registry: Arc::default(),
            schedule: Schedule::default(),
            admission: Admission::default(),
            latencies: Latencies::default(),
            reaping: Arc::default(),
            renewing: Arc::default(),
            host: crate::os::host_name(),
            process: process::id(),
            serial: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            ended: AtomicBool::new(false),
        }
    }

    /// The failure of a request that was sent and not answered within the call's limit.
    pub(crate) fn no_answer(&self, what: &str) -> Failure {
        // Without the limit: a renewal's, and that of a call near the end of a wait, is shorter.
        Failure::no_answer(format!("{what} timed out"))
    }

    /// A new owner for one acquisition of `name`.
    pub(crate) fn new_owner(&self, name: &Name, label: &Label) -> Owner {
        let pid = self.settings.named_process;
        let fresh = Owner::new(self.random.wide(), &self.client, &self.host, pid, label);
        match &self.keys {
            Some(keys) => keys.assign(name, fresh),
            None => fresh,
        }
    }

    /// Keeps later acquisitions from reusing the key of `owner`.
    pub(crate) fn retire_key(&self, name: &Name, owner: &Owner) {
        if let Some(keys) = &self.keys {
            keys.retire(name, owner);
        }
    }

    /// What a caller is told of `failure`.
    pub(crate) fn error(&self, failure: Failure) -> Error {
        Error::from(failure).with_store(self.settings.store.as_ref())
    }

    /// Whether the tasks are gone with their runtime.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Whether this code runs in a child forked from the process that connected.
    pub(crate) fn is_forked(&self) -> bool {
        process::id() != self.process
    }

    /// Has the reaper release what nobody here holds, or no longer; without a minimum hold.
    pub(super) fn hand_to(
        &self,
        reaper: &mpsc::WeakUnboundedSender<Job>,
        name: &Name,
        owner: &Owner,
        ttl: Duration,
    ) {
        if let Some(reaper) = reaper.upgrade() {
            let _ = reaper.send(self.job(name.clone(), owner.clone(), None, ttl));
        }
    }

    pub(super) fn job(
        &self,
        name: Name,
        owner: Owner,
        min_hold: Option<Duration>,
        ttl: Duration,
    ) -> Job {
        // By then the lease is over whatever was sent, and so is a place in the queue.
        const LONGEST_PATIENCE: Duration = Duration::from_secs(9);
        let until = self.clock.now().after(ttl).after(LONGEST_PATIENCE);
        Job {
            name,
            owner,
            min_hold,
            until,
            releasing: None,
            unfinished: Unfinished::new(&self.reaping),
        }
    }

    fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed)
    }

    /// Puts a lease that was just granted to a request sent at `sent` under the watchdog's care.
    pub(super) fn begin_holding(
        &self,
        identity: Identity,
        sent: Instant,
        grant: Grant,
    ) -> Arc<Held> {
        let (drift, dice) = (self.settings.drift, self.random.dice());
        let now = self.clock.now();
        let lease = Lease::granted(sent, now, grant, drift, identity.renew, dice);
        let held = Arc::new(Held::new(identity, lease, self.next_serial(), now));
        self.registry.hold(&held);
        self.schedule.plan(&held);
        held
    }

    /// Plans anew what is to be done about a lease whose deadline moved.
    pub(crate) fn replan(&self, held: &Arc<Held>) {
        self.schedule.plan(held);
    }

    /// Takes a lease that is over out of the watchdog's and the pump's hands.
    /// The result is to be kept until the store has answered the release.
    pub(super) fn forget(&self, lease: &Held) -> Option<Releasing> {
        self.schedule.remove(lease);
        self.registry.release(lease)
    }
}
