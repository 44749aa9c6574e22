use std::{path::PathBuf, sync::Arc, time::Duration};

use leasehold_core::{ClientId, Label, Ttl, lease::Renew, validity::Drift};
use tokio::runtime::Handle;

#[cfg(feature = "metrics")]
use crate::driver::telemetry::meter::Grouping;
use crate::{
    backend::{
        Attachment, Backend, Capabilities, ClientHandle, TokenBase,
        common::login::password::Password, with_password, without_password,
    },
    client::Client,
    connect::{self, Options},
    driver::{Driver, Host, Settings, telemetry::meter::Meter},
    error::{Error, ErrorKind, Result},
    random::Random,
    request::Defaults,
    runtime::{self, OwnThread, Placement, no_thread, require_runtime},
    variables::Variables,
};

/// Configures a [`Client`]. Finish with [`connect`](Self::connect) or [`build`](Self::build).
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `connect` or `build` is called"]
pub struct ClientBuilder {
    prefix: Option<String>,
    password: Option<Password>,
    pub(crate) wait: Option<Duration>,
    pub(crate) ttl: Option<Duration>,
    renew: Renew,
    label: String,
    process: Option<u32>,
    drift: Drift,
    pub(crate) connect_timeout: Duration,
    call_timeout: Duration,
    runtime: RuntimeChoice,
    defers_delivery: bool,
    bounds_waits: bool,
    token_base: Option<u64>,
    variables: Variables,
    meter: Meter,
    random: Random,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RuntimeChoice {
    Default,
    Caller,
    /// The caller's, which runs nothing that blocks.
    Dedicated,
    OwnThread,
}

/// What a failed connection attempt leaves to the next, so that slow credentials are not restarted.
#[derive(Default)]
pub(crate) struct RetryState {
    configs: connect::Configs,
    thread: Option<OwnThread>,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            prefix: None,
            password: None,
            wait: None,
            ttl: None,
            renew: Renew::default(),
            label: String::new(),
            process: None,
            drift: Drift::default(),
            connect_timeout: Duration::from_secs(5),
            call_timeout: Duration::from_secs(5),
            runtime: RuntimeChoice::Default,
            defers_delivery: false,
            bounds_waits: true,
            token_base: None,
            variables: Variables::read(|name| std::env::var(name).ok()),
            meter: Meter::default(),
            random: Random::system(),
        }
    }
}

impl ClientBuilder {
    /// The prefix of every lock name in the store, in place of one in the URL. All clients of a
    /// lock must use the same prefix. Default: `lock:` on Redis and Redlock, `lock/` on etcd,
    /// `/locks` on ZooKeeper, and none on other stores. `memory:` ignores it.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = Some(prefix.into());
        self
    }

    /// For language bindings, whose environment can be a copy of the process's.
    #[doc(hidden)]
    pub fn variables(mut self, get: impl Fn(&str) -> Option<String>) -> Self {
        self.variables = Variables::read(get);
        self
    }

    /// For language bindings: a guard has reached its caller only after
    /// [`Guard::deliver`](crate::Guard::deliver). Until then, dropping it is a cancellation.
    #[doc(hidden)]
    pub const fn defer_delivery(mut self) -> Self {
        self.defers_delivery = true;
        self
    }

    /// For the CLI, whose process exits when a call fails: the call returns only after its
    /// clean-up, even if that is long after its wait.
    #[doc(hidden)]
    pub const fn await_cleanup(mut self) -> Self {
        self.bounds_waits = false;
        self
    }

    /// The password for the store, in place of one in the URL.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(Password::fixed(password));
        self
    }

    /// Takes the password from the first line of a file, which is read again for each connection.
    /// If it cannot be read then, the last password is used.
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password = Some(Password::file(path));
        self
    }

    /// Calls `callback` for the password of each connection: for IAM and Vault tokens.
    ///
    /// Concurrent connections share one call. Its future must not block. It runs on the runtime that
    /// connected while that lives, or on the client's [own thread](Self::own_thread).
    ///
    /// If it fails or is slow, the last password is used. Without one, an error is `Denied`, and the
    /// [connect timeout](Self::connect_timeout) gives `Unavailable`. A slow call goes on for up to
    /// twelve connect timeouts, and serves the next attempt. The text of its error is shown, so keep
    /// secrets out of it.
    ///
    /// ```
    /// # async fn token_from_vault() -> std::io::Result<String> { Ok("token".into()) }
    /// let builder = leasehold::Client::builder().password_callback(token_from_vault);
    /// ```
    pub fn password_callback<F, E>(
        mut self,
        callback: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = std::result::Result<String, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        self.password = Some(Password::callback(callback));
        self
    }

    /// For language bindings: a [`password_callback`](Self::password_callback) that returns a user
    /// before the password. On PostgreSQL and MySQL, that user replaces the one in the URL.
    #[doc(hidden)]
    pub fn login_callback<F>(mut self, callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = std::result::Result<(Option<String>, String), String>> + Send + 'static,
    {
        self.password = Some(Password::callback(callback));
        self
    }

    /// The acquire timeout of locks that set none with [`with_wait`](crate::Lock::with_wait).
    /// In a server, keep it shorter than the timeout of its callers. Elections and jobs ignore it.
    pub const fn wait(mut self, limit: Duration) -> Self {
        self.wait = Some(limit);
        self
    }

    /// The TTL of locks that set none with [`with_ttl`](crate::Lock::with_ttl): 100 ms to 24 h.
    /// Default: 30 s. It is 60 s in a bucket, where each renewal is a billed request. To outlast a
    /// failover, it is 60 s behind a PostgreSQL pooler, and 90 s with Redis Sentinel or Cluster.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// The renewal policy of locks that set none with [`with_renew`](crate::Lock::with_renew).
    /// Default: renew until released.
    pub const fn renew(mut self, renew: Renew) -> Self {
        self.renew = renew;
        self
    }

    /// The label that [`Client::inspect`] and `leasehold status` show for this client's locks; at
    /// most 200 bytes.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    /// The process id that inspection shows as the holder. Default: this process. Set it in a
    /// program that acquires a lock for its caller and then exits.
    pub const fn process(mut self, id: u32) -> Self {
        self.process = Some(id);
        self
    }

    /// How much the clock rates of this host and the store may differ. Default: 1 %.
    /// [`Drift::SLEWING`] suits hosts whose clocks chrony may slew at its default limit.
    pub const fn drift(mut self, drift: Drift) -> Self {
        self.drift = drift;
        self
    }

    /// How long connecting may take. Default: 5 s.
    pub const fn connect_timeout(mut self, limit: Duration) -> Self {
        self.connect_timeout = limit;
        self
    }

    /// How long one request to the store may take before it counts as unanswered. Default: 5 s. A
    /// background renewal is awaited until its lock's deadline instead.
    pub const fn call_timeout(mut self, limit: Duration) -> Self {
        self.call_timeout = limit;
        self
    }

    /// Renews on a dedicated thread instead of [a shared one](Client#threads), also with a custom
    /// backend. Guards are then independent of the application's runtimes: they are renewed through
    /// a shutdown, and released at once if it drops them, even while blocking work goes on.
    pub const fn own_thread(mut self) -> Self {
        self.runtime = RuntimeChoice::OwnThread;
        self
    }

    /// Keeps the client's tasks, and the connections that [`connect`](Self::connect) opens, on the
    /// current tokio runtime instead of [a background thread](Client#threads).
    ///
    /// That saves two thread switches for each request. In return, a task that keeps one worker
    /// thread busy can delay renewals until locks are lost, the client ends with the runtime, and
    /// the process does not wait for releases when it exits. A hand-off takes one more round trip.
    pub const fn caller_runtime(mut self) -> Self {
        self.runtime = RuntimeChoice::Caller;
        self
    }

    /// For language bindings: as [`caller_runtime`](Self::caller_runtime), on one that no work blocks.
    #[doc(hidden)]
    pub const fn dedicated_runtime(mut self) -> Self {
        self.runtime = RuntimeChoice::Dedicated;
        self
    }

    /// An offset that is added to the store's fencing tokens: at most 2^52. Default: 0.
    ///
    /// After moving locks to another store, pass at least the last fencing token of the old one, so
    /// that resources accept the new tokens. All clients of a lock must use the same base.
    pub const fn token_base(mut self, base: u64) -> Self {
        self.token_base = Some(base);
        self
    }

    /// Maps a lock's name to the `group` label of its metrics, such as `invoices/42` to `invoices`.
    /// Default: all locks share one group, which keeps the cardinality low.
    #[cfg(feature = "metrics")]
    pub fn metrics_group(mut self, group: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        self.meter = Meter::new(Some(Grouping(Arc::new(group))));
        self
    }

    /// The source of randomness, which deterministic tests can seed.
    pub fn random(mut self, random: Random) -> Self {
        self.random = random;
        self
    }

    /// Connects to the store that `url` names. [`backend`](crate::backend) lists the stores.
    ///
    /// # Errors
    ///
    /// `Invalid` for a URL or setting that is not allowed, `Unavailable` when the store does not
    /// answer within [`connect_timeout`](Self::connect_timeout), `Denied` when it refuses this
    /// user. `Invalid` also if `LEASEHOLD_PREFIX` or `LEASEHOLD_TOKEN_BASE` would be ignored: set
    /// [`prefix`](Self::prefix) or [`token_base`](Self::token_base), or call [`Client::from_env`].
    ///
    /// # Cancel safety
    ///
    /// Safe: an unfinished connection is dropped.
    pub async fn connect(self, url: &str) -> Result<Client> {
        self.attempt(url, &mut RetryState::default()).await
    }

    pub(crate) async fn attempt(self, url: &str, retry: &mut RetryState) -> Result<Client> {
        self.check_settings(url)?;
        let url = self.with_own_password(url)?;
        // The others name their file themselves, or have no place.
        let store = url.contains("://").then(|| {
            // A password from a file or a callback is shown as any other.
            let masked = self.password.as_ref().and(with_password(&url, "***"));
            without_password(masked.as_ref().unwrap_or(&url)).into()
        });
        let named = |error: Error| match error.kind() {
            ErrorKind::Invalid => error,
            _ => error.with_store(store.as_ref()),
        };
        let RetryState { configs, thread } = std::mem::take(retry);
        let thread = thread.map_or_else(|| self.start_thread(), |it| Ok(Some(it)))?;
        let runtime = thread.as_ref().map(|it| &it.runtime);
        if runtime.is_none() {
            require_runtime()?;
        }
        let open = async {
            let mut options = self.options();
            options.configs = configs.clone();
            if let Some(runtime) = runtime {
                options.placement = Placement::Thread(runtime.clone());
            }
            connect::open(&url, options).await
        };
        let backend = runtime::boxed(runtime, open).await;
        match backend.map_err(named) {
            Err(error) if error.is_retryable() => {
                *retry = RetryState { configs, thread };
                let timeout = connect::timeout(&url, self.connect_timeout);
                let overdue = self.password.as_ref().and_then(|it| it.overdue(timeout));
                Err(overdue.map_or(error, |it| named(it.into())))
            }
            backend => self.assemble(backend?, thread, store),
        }
    }

    /// Declares that all nodes that a `redlock://` URL names have just been started for the first
    /// time. Otherwise they are excluded from the quorum for `max_ttl`, because an empty node may
    /// have forgotten locks that are still held. Call it once, not at every start of a program.
    ///
    /// # Errors
    ///
    /// `Invalid` when one of them has granted locks before, or for another URL; `Unavailable` when
    /// one does not answer. Nothing was declared.
    ///
    /// # Cancel safety
    ///
    /// Safe: it can be repeated.
    pub async fn first_start(self, url: &str) -> Result<()> {
        let url = self.with_own_password(url)?;
        require_runtime()?;
        runtime::boxed(None, connect::first_start(&url, self.options())).await
    }

    /// `url` with the password that was set apart from it.
    fn with_own_password(&self, url: &str) -> Result<String> {
        crate::backend::common::settings::url::check_length(url)?;
        let Some(password) = &self.password else {
            return Ok(url.to_owned());
        };
        let password = password.as_fixed().unwrap_or_default();
        with_password(url, password).ok_or_else(|| {
            let reason = "a password is set, and this store takes none";
            Error::new(ErrorKind::Invalid, reason)
                .with_hint("remove the password, or use a URL like redis://USER@HOST")
        })
    }

    pub(crate) fn options(&self) -> Options {
        Options {
            prefix: self.prefix.clone(),
            password: self.password.clone(),
            connect_timeout: self.connect_timeout,
            call_timeout: self.call_timeout,
            random: self.random.clone(),
            placement: match self.runtime {
                RuntimeChoice::Default => Placement::Background,
                _ => Placement::Caller,
            },
            configs: connect::Configs::default(),
        }
    }

    /// Validates the settings and `url` without connecting.
    pub(crate) fn check(&self, url: &str) -> Result<()> {
        self.check_settings(url)?;
        connect::check(&self.with_own_password(url)?, &self.options())
    }

    fn check_settings(&self, url: &str) -> Result<()> {
        self.defaults(Capabilities::new(""))?;
        let mut ignored = self.variables.clone();
        ignored.prefix.take_if(|_| self.prefix.is_some());
        ignored.token_base.take_if(|_| self.token_base.is_some());
        ignored.check(url)
    }

    /// Uses a store that is already open.
    ///
    /// # Errors
    ///
    /// `Invalid` for a setting that is not allowed, also for a prefix: it belongs to a store that
    /// is opened by URL.
    pub fn build(self, backend: impl Backend) -> Result<Client> {
        if self.prefix.is_some() {
            let reason = "cannot set a prefix on an open store: set it in the store's config";
            return Err(Error::new(ErrorKind::Invalid, reason));
        }
        let thread = self.start_thread()?;
        self.assemble(Arc::new(backend), thread, None)
    }

    fn start_thread(&self) -> Result<Option<OwnThread>> {
        let thread = (self.runtime == RuntimeChoice::OwnThread).then(OwnThread::start);
        thread.transpose().map_err(no_thread)
    }

    /// Attaches `client` to `backend`, and chooses where the client's tasks run.
    fn attach(
        &self,
        backend: &dyn Backend,
        client: ClientHandle,
        thread: Option<OwnThread>,
    ) -> Result<(Attachment, Host)> {
        let own = thread.as_ref().map(|it| it.runtime.clone());
        let callers = match own.or_else(|| Handle::try_current().ok()) {
            Some(runtime) => runtime,
            None => runtime::background().map_err(no_thread)?.clone(),
        };
        let attachment = {
            let _context = callers.enter();
            backend.attach(client)
        };
        let stores = (self.runtime == RuntimeChoice::Default)
            .then(|| attachment.placement.runtime(&attachment.clock))
            .flatten();
        let host = Host {
            application: stores.as_ref().and_then(runtime::current_besides),
            runtime: stores.unwrap_or(callers),
            thread,
        };
        Ok((attachment, host))
    }

    fn assemble(
        self,
        backend: Arc<dyn Backend>,
        thread: Option<OwnThread>,
        store: Option<Arc<str>>,
    ) -> Result<Client> {
        let defaults = self.defaults(backend.capabilities())?;
        let backend = match self.token_base.unwrap_or(0) {
            0 => backend,
            base => Arc::new(TokenBase::new(backend, base)),
        };
        let client = ClientHandle::new(ClientId::new(self.random.bits()));
        let (attachment, host) = self.attach(&*backend, client.clone(), thread)?;
        let runtime = host.runtime.clone();
        let settings = Settings {
            store,
            drift: self.drift,
            named_process: self.process.unwrap_or_else(std::process::id),
            random: self.random,
            meter: self.meter,
            call_timeout: self.call_timeout,
            defers_delivery: self.defers_delivery,
            bounds_waits: self.bounds_waits,
            delays_exit: match self.runtime {
                RuntimeChoice::Default => runtime::is_background(&runtime),
                choice => choice == RuntimeChoice::OwnThread,
            },
            starts_early: match self.runtime {
                RuntimeChoice::Default => runtime::is_unblockable(&runtime),
                choice => choice != RuntimeChoice::Caller,
            },
        };
        let _context = runtime.enter();
        let driver = Driver::start(backend, client, attachment, settings, host);
        Ok(Client::assemble(driver, defaults))
    }

    /// Checks what was set. The `store` has the default TTL.
    fn defaults(&self, store: Capabilities) -> Result<Defaults> {
        let ttl = self.ttl.map_or(Ok(store.ttl), Ttl::new)?;
        let label = Label::new(self.label.as_str())?;
        if self.call_timeout.is_zero() || self.connect_timeout.is_zero() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "timeouts must be greater than zero",
            ));
        }
        if self.token_base > Some(TokenBase::MAX) {
            return Err(Error::new(
                ErrorKind::Invalid,
                "the token base must be at most 2^52, so that fencing tokens stay below 2^53",
            ));
        }
        Ok(Defaults {
            wait: self.wait,
            jitter: self.random.branch(),
            ttl,
            least_job_ttl: store.least_job_ttl.filter(|_| self.ttl.is_none()),
            renew: self.renew,
            label,
        })
    }
}
