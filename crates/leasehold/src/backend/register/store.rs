//! The store over a register, as the driver sees it.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Instant,
    register::{Answer, Command, Everyone, Known},
    round::NameState,
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, oneshot},
};

use super::{
    hand_off::Waiters,
    interface::Register,
    listener::{Listener, Silence},
    overflow::Overflow,
    queue::Names,
    renew::renewed,
    rollback::History,
    sweep,
    unwind::catch_panic,
};
use crate::{
    backend::{
        Activity, Attempt, Backend, Capabilities, ClientId, Cursor, Events, Failure, Finding,
        HandOff, Holder, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Replies, Reply,
        Request, ScanStep, Status,
        common::{listeners::Listeners, setters::setters},
        hedge::Latency,
    },
    clock::Clock,
    random::Random,
    task::spawn_on,
};

/// Locks on a [`Register`].
#[derive(Debug)]
pub struct RegisterStore<R: Register> {
    pub(super) shared: Arc<Shared<R>>,
    /// Dropped with the store: then nothing is swept any more.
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
    pub(super) prefix: Arc<str>,
    pub(super) clock: Clock,
    /// What the boot clock and the wall clock showed when this store was opened.
    opened: (Instant, Instant),
    pub(super) random: Random,
    /// Which machine this is, since when it was started.
    pub(super) machine: String,
    pub(super) runtime: Handle,
    pub(super) names: Names<R::Version>,
    pub(super) waiters: Waiters,
    pub(super) history: History,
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
        let shared = Arc::new(Shared {
            silence: Arc::new(Silence::new(
                register.name(),
                acknowledged.unwrap_or_default(),
            )),
            activity,
            // Each occupies a connection, and other names need some too.
            late_replies: Semaphore::new(register.max_in_flight() / 2),
            first_attempts: Arc::new(Semaphore::new(register.max_in_flight())),
            register,
            prefix,
            opened: (clock.now(), wall),
            machine: machine.filter(|it| !it.is_empty()).unwrap_or_else(unknown),
            clock,
            random,
            runtime: Handle::current(),
            names: Names::default(),
            waiters: Waiters::default(),
            history: History::default(),
            latency: Latency::default(),
            read_latency: Latency::default(),
            write_latency: Latency::default(),
            probe_turn: tokio::sync::Mutex::default(),
            overflow: Arc::new(Overflow::new(Arc::clone(&listeners))),
            listeners,
        });
        let (open, closed) = oneshot::channel();
        spawn_on(&shared.runtime, sweep::run(Arc::clone(&shared), closed));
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

    /// Reads share their connections and credentials with renewals.
    async fn read<T, F>(&self, read: impl FnOnce(Arc<Shared<R>>) -> F + Send) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let read: Reply<'static, _> = Box::pin(read(Arc::clone(&self.shared)));
        match &self.shared.activity {
            Some(activity) => activity.off_caller(read).await,
            None => read.await,
        }
    }

    async fn run(&self, name: &Name, command: Command) -> Result<Answer, Failure> {
        let answer = self.shared.submit(name, command);
        answer.await.unwrap_or_else(|_| Err(closed()))
    }

    async fn change(&self, renewal: &Renewal, command: Command) -> Result<Renewed, Failure> {
        renewed(self.run(&renewal.name, command).await)
    }

    async fn find(&self, name: &Name, command: Command) -> Result<bool, Failure> {
        Ok(self.run(name, command).await? == Answer::Found(true))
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

    /// Wants to hear what others tell `client`.
    fn listen(&self, client: &ClientId) {
        if !self.register.tells() {
            return self.silence.begin();
        }
        let listener = Listener {
            overflow: Arc::clone(&self.overflow),
            prefix: Arc::clone(&self.prefix),
            silence: Arc::clone(&self.silence),
        };
        self.register.listen(client, listener);
    }

    pub(super) async fn status(self: Arc<Self>, name: Name) -> Result<Status, Failure> {
        let (known, by_store) = catch_panic(self.read(&name, false)).await??;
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

impl<R: Register> Backend for RegisterStore<R> {
    fn capabilities(&self) -> Capabilities {
        let (tells, pace) = (self.shared.register.tells(), self.shared.register.pace());
        Capabilities {
            shared: true,
            permits: true,
            fair: true,
            tickets: true,
            hand_off: tells,
            detach: true,
            min_hold: true,
            multi_lock: self.shared.register.writes_several(),
            downgrade: true,
            notes: true,
            release_requests: tells,
            notifies_revocation: tells,
            networked: true,
            ttl: pace.ttl,
            watch_every_ms: pace.watch_every_ms,
            ..Capabilities::new(self.shared.register.name())
        }
    }

    fn attach(&self, client: &ClientId) -> Events {
        let events = self.shared.listeners.attach(client);
        self.shared.listen(client);
        events
    }

    async fn acquire(&self, request: &Request) -> Result<Attempt, Failure> {
        let shared = &self.shared;
        let pace = shared.register.pace();
        let mut request = request.clone();
        if let Some(wait) = &mut request.wait {
            wait.patience = shared.conditions().patience(wait.patience, pace.patience);
        }
        if let Some(parked) = shared.overflow.intercept(&mut request, shared.now()) {
            return Ok(parked);
        }
        let command = Command::Acquire(request.clone());
        let mut attempt = match self.run(&request.name, command).await? {
            Answer::Attempt(attempt) => attempt,
            Answer::InGrace(end) => return Err(Failure::in_grace(end)),
            _ => return Err(closed()),
        };
        shared.overflow.answered(&request, &attempt, shared.now());
        if let Attempt::Busy(busy) = &mut attempt
            && busy.is_shed
        {
            busy.change_in = busy.change_in.max(pace.look_every);
        }
        if let Attempt::Queued(queued) = &mut attempt
            && shared.silence.is_there()
        {
            shared.silence.note_poll();
            let interval = shared.poll_interval(&request.name, queued.place);
            queued.change_in = queued.change_in.min(interval);
            queued.must_poll = true;
        }
        Ok(attempt)
    }

    async fn renew(&self, renewals: &[Renewal]) -> Replies<'_> {
        for adopted in renewals
            .iter()
            .filter(|it| !self.shared.listeners.knows(&it.owner))
        {
            self.shared.listen(&adopted.owner.client());
        }
        match renewals {
            [only] => vec![self.change(only, Command::Renew(only.clone())).await].into(),
            _ => self.shared.renew_all(renewals).await,
        }
    }

    async fn release(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        if min_hold.is_none() {
            self.shared.history.forget(name, owner);
        }
        if self.shared.names.cancel_unsent(name, owner) {
            return Ok(Released::NotOurs);
        }
        let release = Command::Release(owner.clone(), min_hold);
        let answer = self.shared.submit(name, release);
        // In this order, those who are woken find the room that the release makes.
        self.shared.overflow.leave(name, owner);
        match answer.await.unwrap_or_else(|_| Err(closed()))? {
            Answer::Released(it) => Ok(it),
            _ => Err(closed()),
        }
    }

    async fn detach(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.change(renewal, Command::Detach(renewal.clone())).await
    }

    async fn acquire_all(&self, requests: &[Request]) -> Result<MultiAttempt, Failure> {
        if !self.shared.register.writes_several() {
            return Err(Failure::unsupported(
                "this store cannot acquire several locks atomically",
            ));
        }
        let answer = self.shared.submit_all(requests.to_vec());
        answer.await.unwrap_or_else(|_| Err(closed()))
    }

    async fn downgrade(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.change(renewal, Command::Downgrade(renewal.clone()))
            .await
    }

    async fn annotate(&self, renewal: &Renewal, note: Option<&str>) -> Result<Renewed, Failure> {
        let note = note.map(Into::into);
        self.change(renewal, Command::Annotate(renewal.clone(), note))
            .await
    }

    async fn inspect(&self, name: &Name) -> Result<Status, Failure> {
        self.read(|shared| shared.status(name.clone())).await
    }

    async fn scan(&self, prefix: &str, cursor: Option<&Cursor>) -> Result<ScanStep, Failure> {
        let prefix = prefix.to_owned();
        let cursor = cursor.cloned();
        self.read(|shared| async move { shared.scan_step(&prefix, cursor.as_ref()).await })
            .await
    }

    async fn ask_to_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        if !self.shared.register.tells() {
            return Ok(false);
        }
        self.find(name, Command::Ask(observed.into())).await
    }

    async fn force_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        self.find(name, Command::Force(observed.into())).await
    }

    async fn ping(&self) -> Result<(), Failure> {
        self.read(|shared| async move { shared.fetch("~ping", false).await.map(drop) })
            .await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, Failure> {
        let mut findings = self.shared.register.diagnose().await?;
        findings.extend(self.shared.silence.finding());
        Ok(findings)
    }

    fn clock(&self) -> Option<Clock> {
        Some(self.shared.clock.clone())
    }

    fn explain_timeout(&self, name: &Name) -> Option<Failure> {
        let overtaken_at = self.shared.names.known(name, |it| it.overtaken_at)??;
        // A retry takes a pause, a read and a write. After a longer silence, the store is at fault.
        let is_recent = self.shared.clock.now() - overtaken_at < 2 * self.shared.latency.overdue();
        is_recent.then(Failure::contended)
    }

    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder> {
        let last_read = (self.shared.names).known(&request.name, |it| it.last_read.clone())??;
        last_read.blocker(request, since, self.shared.now())
    }

    fn expect_hand_off(&self, owner: &Owner) -> Option<HandOff> {
        Some(self.shared.waiters.add(owner))
    }

    fn activities(&self) -> &[Activity] {
        self.shared.activity.as_slice()
    }

    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        None
    }
}
