//! Clients that survive a fork.

use std::sync::{Arc, Mutex, Weak};

use leasehold::{CancellationToken, ClientBuilder, LazyClient};
use serde_json::Value;
use tokio::sync::watch;

use crate::{
    call::{Call, Output},
    environment::Environment,
    events::{self, Sink, Source},
    failure::{Failure, Result},
    feed::Feed,
    fork::{ProcessLocal, claim_sqlite, lock},
    logs,
    options::{Language, Options},
    password::{self, Requests},
    report,
};

/// Which functions the host has for a client.
#[derive(Clone, Copy)]
pub(crate) struct Callbacks {
    pub(crate) on_event: bool,
    pub(crate) password: bool,
}

/// A client. Each process that uses it gets its own connection.
pub struct Client {
    pub(crate) language: Language,
    builder: ClientBuilder,
    url: String,
    scheme: String,
    has_password: bool,
    callbacks: Callbacks,
    connection: Mutex<ProcessLocal<Arc<Connection>>>,
}

impl Client {
    pub(crate) fn new(
        language: Language,
        builder: ClientBuilder,
        url: &str,
        has_password: bool,
        callbacks: Callbacks,
    ) -> Result<Self> {
        let client = Self {
            language,
            builder,
            url: url.into(),
            scheme: leasehold::backend::store_of(url),
            has_password,
            callbacks,
            connection: Mutex::new(ProcessLocal::EMPTY),
        };
        client.connection()?;
        Ok(client)
    }

    /// Whether the next call may connect, which is when the store reads the environment.
    pub fn will_connect(&self) -> bool {
        self.own_connection()
            .is_none_or(|it| it.lazy.connected().is_none() && !it.closed.is_cancelled())
    }

    /// Repeats the check of `Host::connect` on the host's `environment` as it is now.
    pub fn check_environment(&self, environment: &str) -> Result<()> {
        Environment::parse(environment).check(&self.url, self.has_password)
    }

    /// The events for this client's hook, if it has one, to the first caller in each process.
    pub fn events(&self) -> Option<Feed> {
        let source = lock(&self.connection().ok()?.events).1.take();
        source.map(Feed::events)
    }

    /// The requests for this client's password callback, if it has one, to the first caller in
    /// each process.
    pub fn passwords(&self) -> Option<Feed> {
        let requests = lock(&self.connection().ok()?.passwords).take();
        requests.map(Feed::passwords)
    }

    /// Checks that the store responds.
    pub fn ping(&self) -> Call {
        self.call(|it| async move {
            it.lazy.get().await?.ping().await?;
            Ok(Output::Nothing)
        })
    }

    /// Reports the holders of `name` and the number of waiters.
    pub fn inspect(&self, name: String) -> Call {
        let language = self.language;
        self.call(move |it| async move {
            let status = it.lazy.get().await?.inspect(&name).await?;
            Ok(Output::Text(report::status(language, &status).to_string()))
        })
    }

    /// Reports the locks that are held or waited for, and whose names begin with `prefix`.
    pub fn list(&self, prefix: String) -> Call {
        let language = self.language;
        self.call(move |it| async move {
            let all = it.lazy.get().await?.list(&prefix).await?;
            let all: Value = all.iter().map(|it| report::status(language, it)).collect();
            Ok(Output::Text(all.to_string()))
        })
    }

    /// Ends the hold of `owner`, and reports whether it held `name`.
    pub fn force_release(&self, name: String, owner: String) -> Call {
        self.call(|it| async move {
            let was_held = it.lazy.get().await?.force_release(&name, &owner).await?;
            // Lets the client's event task, which runs on this thread, notify a guard of its own.
            tokio::task::yield_now().await;
            Ok(Output::Text(was_held.to_string()))
        })
    }

    /// Reports the leader of the election `name`.
    pub fn leader(&self, name: String) -> Call {
        self.call(|it| async move {
            let leader = it.lazy.get().await?.election(name).leader().await?;
            Ok(Output::Text(report::leader(leader)))
        })
    }

    /// Revokes every hold on `name`, in the memory store only.
    pub fn simulate_loss(&self, name: String) -> Call {
        let scheme = self.scheme.clone();
        self.call(move |it| async move {
            if scheme != "memory" {
                let message = format!(
                    "cannot simulate a loss on a {scheme} store: it would revoke a real lock"
                );
                let hint = "in tests, connect to \"memory:\" or use the package's testing module; \
                            to revoke a real lock, force-release it";
                return Err(Failure::new("unsupported", message).with("hint", hint));
            }
            let client = it.lazy.get().await?;
            let holders = client.inspect(&name).await?.holders;
            if holders.is_empty() {
                return Err(Failure::new(
                    "invalid",
                    format!("lock {name:?} is not held"),
                ));
            }
            for holder in holders {
                client.force_release(&name, &holder.value).await?;
                // Lets the client's event task, which runs on this thread, notify the guard.
                tokio::task::yield_now().await;
            }
            client.reopen_period(&name).await?;
            Ok(Output::Nothing)
        })
    }

    /// Fails pending and future calls, releases what is held, and disconnects.
    pub fn close(self: &Arc<Self>) -> Call {
        Call::spawn_uncancellable(self.closing())
    }

    /// Refuses new acquisitions, waits for open guards, and closes if none remains. `options` is
    /// JSON: `{"timeout": …}`. The call produces the names that are still held, as JSON.
    pub fn drain(self: &Arc<Self>, options: &str) -> Call {
        let options = Options::parse(self.language, options, &["timeout"]);
        let (connection, close) = (self.connection(), self.closing());
        Call::spawn(async move {
            let (timeout, connection) = (options?.required_duration("timeout")?, connection?);
            let mut held = Vec::new();
            if let Some(client) = connection.lazy.connected() {
                held = client.quiesce(timeout).await?;
                if held.is_empty() {
                    // Closing would release a lease that is on its way to the caller.
                    let taken = connection.hand_overs.closed();
                    let _ = tokio::time::timeout(client.cleanup_timeout(), taken).await;
                }
            } else {
                // Before a call that is connecting can acquire anything.
                connection.closed.cancel();
            }
            if held.is_empty() {
                // In a task, because cancelling this call must not interrupt it.
                let closed = tokio::spawn(close).await;
                closed.unwrap_or_else(|_| Err(Failure::closed()))?;
            }
            let names: Value = held.iter().map(leasehold::Name::as_str).collect();
            Ok(Output::Text(names.to_string()))
        })
    }

    fn closing(self: &Arc<Self>) -> impl Future<Output = Result<Output>> + Send + use<> {
        let (client, connection) = (Arc::clone(self), self.connection());
        async move {
            let outcome = connection?.close().await;
            // Locks and released guards keep this client, and must not keep its sockets.
            if let Ok(closed) = Connection::new(&client, false) {
                closed.closed.cancel();
                *lock(&client.connection) = ProcessLocal::new(closed);
            }
            logs::flush_debug().await;
            outcome
        }
    }

    /// Runs `work` unless the client is closed first.
    pub(crate) fn call<F>(&self, work: impl FnOnce(Arc<Connection>) -> F + Send + 'static) -> Call
    where
        F: Future<Output = Result<Output>> + Send + 'static,
    {
        Call::spawn(self.unless_closed(work))
    }

    /// The future of [`call`](Self::call).
    pub(crate) fn unless_closed<W, F>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<Output>> + Send + use<W, F>
    where
        W: FnOnce(Arc<Connection>) -> F + Send + 'static,
        F: Future<Output = Result<Output>> + Send + 'static,
    {
        let connection = if self.scheme == "file" {
            claim_sqlite().and_then(|()| self.connection())
        } else {
            self.connection()
        };
        async {
            let connection = connection?;
            tokio::select! { biased;
                () = connection.closed.cancelled() => Err(Failure::closed()),
                output = Box::pin(work(Arc::clone(&connection))) => output,
            }
        }
    }

    /// The connection, if this process has used or created the client.
    pub(crate) fn own_connection(&self) -> Option<Arc<Connection>> {
        lock(&self.connection).get().cloned()
    }

    fn connection(&self) -> Result<Arc<Connection>> {
        let mut slot = lock(&self.connection);
        if let Some(connection) = slot.get() {
            return Ok(Arc::clone(connection));
        }
        let connection = Connection::new(self, true)?;
        *slot = ProcessLocal::new(Arc::clone(&connection));
        Ok(connection)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&leasehold::backend::without_password(&self.url))
    }
}

/// A client's state in one process.
pub(crate) struct Connection {
    pub(crate) lazy: LazyClient,
    /// Dangling without a hook.
    pub(crate) sink: Weak<Sink>,
    /// The ends of the event queue, until the client is closed and the host reads it.
    events: Mutex<(Option<Arc<Sink>>, Option<Source>)>,
    /// The requests for the password callback, until the host reads them.
    passwords: Mutex<Option<Arc<Requests>>>,
    pub(crate) closed: CancellationToken,
    /// Has a receiver for each hand-over that may yet have to release its lock.
    pub(crate) hand_overs: watch::Sender<()>,
}

impl Connection {
    fn new(client: &Client, is_open: bool) -> Result<Arc<Self>> {
        let queue = || events::queue(client.language);
        let (sink, source) = (is_open && client.callbacks.on_event).then(queue).unzip();
        let (builder, passwords) = match client.builder.clone().defer_delivery() {
            builder if client.callbacks.password => {
                let (builder, requests) = password::ask_host(builder);
                (builder, is_open.then_some(requests))
            }
            builder => (builder, None),
        };
        Ok(Arc::new(Self {
            lazy: builder.connect_lazy(&client.url)?,
            sink: sink.as_ref().map(Arc::downgrade).unwrap_or_default(),
            events: Mutex::new((sink, source)),
            passwords: Mutex::new(passwords),
            closed: CancellationToken::new(),
            hand_overs: watch::Sender::new(()),
        }))
    }

    pub(crate) async fn close(self: Arc<Self>) -> Result<Output> {
        self.closed.cancel();
        // The queue ends once the acquisitions in progress have reported their end.
        lock(&self.events).0 = None;
        // They do not wait for the store: they start their releases, which the shutdown awaits.
        self.hand_overs.closed().await;
        if let Some(client) = self.lazy.connected() {
            client.shutdown(client.cleanup_timeout()).await?;
        }
        Ok(Output::Nothing)
    }
}
