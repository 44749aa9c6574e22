//! The store over a register, and the state that its calls share.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use leasehold_core::{
    Instant,
    register::{Everyone, Known},
    round::NameState,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore, oneshot},
};

use super::{
    interface::Register,
    listener::{Listener, Silence},
    overflow::Overflow,
    properties::Properties,
    queue::Names,
    rollback::History,
    unwind::catch_panic,
};
use crate::{
    backend::{
        CallContext, ClientId, Failure, Name, Status,
        common::{
            clients::{
                activity::Activity, attached::Clients, listeners::Listeners, releases::Releases,
            },
            settings::setters::setters,
        },
        latency::Latency,
    },
    clock::Clock,
    random::Random,
    task::spawn_on,
};

/// Locks on a [`Register`].
#[derive(Debug)]
pub struct RegisterStore<R: Register> {
    pub(super) shared: Arc<Shared<R>>,
    /// Dropped with the store: then its work in the background ends.
    _open: oneshot::Sender<()>,
}

/// What a [`RegisterStore`] is opened with besides its register.
#[derive(Clone, Debug)]
pub struct Settings {
    prefix: Arc<str>,
    clock: Clock,
    random: Random,
    machine: Option<String>,
    activity: Option<Activity>,
}

#[derive(Debug)]
pub(super) struct Shared<R: Register> {
    pub(super) register: R,
    pub(super) properties: Properties,
    pub(super) prefix: Arc<str>,
    pub(super) clock: Clock,
    /// What the boot clock and the wall clock showed when this store was opened.
    opened: (Instant, Instant),
    pub(super) random: Random,
    /// Which machine this is, since when it was started.
    pub(super) machine: String,
    pub(super) runtime: Handle,
    pub(super) names: Names<R::Version>,
    pub(super) history: History,
    pub(super) releases: Releases,
    /// The register has a new connection, which may lead to another server.
    pub(super) reconnected: Arc<Notify>,
    /// The base of the latest epoch for which this process shares its evidence of a loss.
    pub(super) reported_base: AtomicU64,
    pub(super) latency: Latency,
    pub(super) read_latency: Latency,
    pub(super) write_latency: Latency,
    pub(super) probe_turn: tokio::sync::Mutex<()>,
    /// A permit for each late reply that is awaited.
    pub(super) late_replies: Semaphore,
    /// A permit for each round of first attempts that is in flight.
    pub(super) first_attempts: Arc<Semaphore>,
    pub(super) listeners: Arc<Listeners>,
    pub(super) overflow: Arc<Overflow>,
    pub(super) silence: Arc<Silence>,
    pub(super) clients: Clients,
    /// Only the built-in registers have an idle timer.
    pub(super) activity: Option<Activity>,
}

impl Settings {
    /// No prefix, the system's clock, and the machine that this is.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "".into(),
            clock: Clock::system(),
            random: Random::system(),
            machine: None,
            activity: None,
        }
    }

    /// What the keys of all names begin with.
    #[must_use]
    pub fn with_prefix(mut self, prefix: &str) -> Self {
        self.prefix = prefix.into();
        self
    }

    setters!(clock random);

    /// Another name for this machine, so that a test can be several. Processes of one name read one
    /// boot clock.
    #[must_use]
    pub fn with_machine(mut self, machine: &str) -> Self {
        self.machine = Some(machine.into());
        self
    }

    /// This machine, or another name for it.
    #[cfg(any(
        feature = "bucket",
        feature = "kubernetes",
        feature = "mysql-store",
        feature = "postgres-store"
    ))]
    pub(crate) fn on_machine(mut self, machine: Option<String>) -> Self {
        self.machine = machine;
        self
    }

    #[allow(dead_code)] // only the networked stores have one
    pub(crate) fn with_activity(mut self, activity: Activity) -> Self {
        self.activity = Some(activity);
        self
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::new()
    }
}

impl<R: Register> RegisterStore<R> {
    /// Locks in `register`. To be called within a tokio runtime.
    #[must_use]
    pub fn new(register: R, settings: Settings) -> Self {
        let Settings {
            prefix,
            clock,
            random,
            machine,
            activity,
        } = settings;
        let acknowledged = activity.as_ref().map(|it| it.acknowledged().clone());
        let boot = || crate::os::boot_id().ok();
        let machine = machine.or_else(boot).map(|it| it.trim().replace(' ', "-"));
        let unknown = || format!("{:016x}", random.bits());
        let wall = Instant::from_nanos(clock.wall_micros().saturating_mul(1000));
        let listeners = Arc::default();
        let properties = register.properties();
        let shared = Arc::new(Shared {
            silence: Arc::new(Silence::new(
                properties.name,
                acknowledged.unwrap_or_default(),
            )),
            activity,
            // Each occupies a connection, and other names need some too.
            late_replies: Semaphore::new(properties.max_in_flight / 2),
            first_attempts: Arc::new(Semaphore::new(properties.max_in_flight)),
            register,
            properties,
            clients: Clients::default(),
            prefix,
            opened: (clock.now(), wall),
            machine: machine.filter(|it| !it.is_empty()).unwrap_or_else(unknown),
            clock,
            random,
            runtime: Handle::current(),
            names: Names::default(),
            history: History::default(),
            releases: Releases::default(),
            reconnected: Arc::default(),
            reported_base: AtomicU64::new(0),
            latency: Latency::default(),
            read_latency: Latency::default(),
            write_latency: Latency::default(),
            probe_turn: tokio::sync::Mutex::default(),
            overflow: Arc::new(Overflow::new(Arc::clone(&listeners))),
            listeners,
        });
        let (open, closed) = oneshot::channel();
        spawn_on(&shared.runtime, Arc::clone(&shared).work_until(closed));
        Self {
            shared,
            _open: open,
        }
    }

    /// The register.
    #[must_use]
    pub fn register(&self) -> &R {
        &self.shared.register
    }

    /// Makes one pass of the periodic cleanup now.
    #[doc(hidden)]
    pub async fn sweep(&self) -> Result<(), Failure> {
        self.shared.purge().await?;
        self.shared.walk().await
    }
}

/// The answer to a call whose task the runtime ended.
pub(super) fn closed() -> Failure {
    Failure::no_answer("the store was closed")
}

impl<R: Register> Shared<R> {
    /// This process's clock, on an axis that others have too as far as wall clocks agree: tickets
    /// come from it, so waiters that the queue forgot get their old order back.
    pub(super) fn now(&self) -> Instant {
        let (boot, wall) = self.opened;
        wall.after(self.clock.now() - boot)
    }

    /// Does the work in the background until the store is `closed`.
    async fn work_until(self: Arc<Self>, closed: oneshot::Receiver<()>) {
        tokio::select! { biased;
            _ = closed => {}
            () = self.sweep() => {}
            () = self.repeat_after_failovers() => {}
        }
    }

    /// On how many names that works at once. Most connections stay free for renewals.
    pub(super) fn background_concurrency(&self) -> usize {
        (self.properties.max_in_flight / 4).clamp(1, 16)
    }

    /// Wants to hear what others tell `client`.
    pub(super) fn listen(&self, client: &ClientId) {
        if !self.properties.notifies {
            return self.silence.begin();
        }
        let listener = Listener {
            overflow: Arc::clone(&self.overflow),
            prefix: Arc::clone(&self.prefix),
            silence: Arc::clone(&self.silence),
            reconnected: Arc::clone(&self.reconnected),
        };
        self.register.listen(client, listener);
    }

    pub(super) async fn status(
        self: Arc<Self>,
        cx: CallContext,
        name: Name,
    ) -> Result<Status, Failure> {
        let (known, by_store) = catch_panic(self.read(&cx, &name, false)).await??;
        Ok(self.status_of(&name, &known, by_store))
    }

    /// `by_store` is the value's age by the store's clock.
    pub(super) fn status_of(
        &self,
        name: &Name,
        known: &Known<R::Version>,
        by_store: Option<Duration>,
    ) -> Status {
        let now = self.now();
        let look = |it: &mut NameState<_>| it.cache.observe(known, now);
        let entry = if known.value.entry.is_empty() {
            self.names.known(name, look)
        } else {
            Some(self.names.at(name, look))
        };
        let mut entry = entry.unwrap_or_default();
        // A writer's fast clock delays the end of a minimum hold. It must not hide the age too.
        let claimed = known.age.unwrap_or_default().claimed;
        for kept in entry.members.iter_mut().filter(|it| it.kept) {
            kept.granted = kept
                .granted
                .before(by_store.unwrap_or_default().saturating_sub(claimed));
        }
        entry.status(name.as_str().into(), now, &mut Everyone)
    }
}
