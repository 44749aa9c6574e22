//! Clients that survive a fork, and their cleanup at exit.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use leasehold::{CancellationToken, ClientBuilder, LazyClient, blocking::block_on};
use tokio::task::JoinSet;

use crate::{
    call::{Call, Output},
    failure::{Failure, Result},
    fork::{ProcessLocal, claim_sqlite, lock},
    options::{Language, Options},
    report,
};

/// How long closing waits for a store that does not respond.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

const OPTIONS: &[&str] = &[
    "prefix",
    "password",
    "label",
    "wait",
    "ttl",
    "connect_timeout",
    "call_timeout",
    "token_base",
];

/// One interpreter or worker thread, with the clients that it has created.
#[derive(Debug)]
pub struct Host {
    language: Language,
    clients: Mutex<Vec<Weak<Client>>>,
}

impl Host {
    /// A host without clients.
    pub const fn new(language: Language) -> Self {
        Self {
            language,
            clients: Mutex::new(Vec::new()),
        }
    }

    /// Validates the URL and the options. Sends nothing and starts no thread.
    pub fn connect(&self, url: &str, options: &str) -> Result<Arc<Client>> {
        type Builder = ClientBuilder;
        fn set<T>(builder: Builder, value: Option<T>, set: fn(Builder, T) -> Builder) -> Builder {
            value.into_iter().fold(builder, set)
        }
        let given = Options::parse(self.language, options, OPTIONS)?;
        let mut it = Builder::default();
        it = set(it, given.text("prefix")?, Builder::prefix);
        it = set(it, given.text("password")?, Builder::password);
        it = set(it, given.text("label")?, Builder::label);
        it = set(it, given.duration("wait")?, Builder::wait);
        it = set(it, given.duration("ttl")?, Builder::ttl);
        it = set(
            it,
            given.duration("connect_timeout")?,
            Builder::connect_timeout,
        );
        it = set(it, given.duration("call_timeout")?, Builder::call_timeout);
        it = set(it, given.integer("token_base")?, Builder::token_base);
        let client = Arc::new(Client {
            language: self.language,
            connection: Mutex::new(ProcessLocal::new(Connection::new(&it, url)?)),
            builder: it,
            url: url.into(),
        });
        let mut clients = lock(&self.clients);
        clients.retain(|it| it.strong_count() > 0);
        clients.push(Arc::downgrade(&client));
        Ok(client)
    }

    /// Releases all that this process holds through these clients. Blocks for a second at most.
    pub fn close(&self) {
        let own = |it: Weak<Client>| lock(&it.upgrade()?.connection).get().cloned();
        let open: Vec<_> = lock(&self.clients).drain(..).filter_map(own).collect();
        if !open.is_empty() {
            let closing = open.into_iter().map(Connection::close);
            block_on(async { closing.collect::<JoinSet<_>>().join_all().await });
        }
    }
}

/// A client. Each process that uses it gets its own connection.
pub struct Client {
    pub(crate) language: Language,
    builder: ClientBuilder,
    url: String,
    connection: Mutex<ProcessLocal<Arc<Connection>>>,
}

impl Client {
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
            Ok(Output::Json(report::status(language, &status)))
        })
    }

    /// Reports the leader of the election `name`.
    pub fn leader(&self, name: String) -> Call {
        self.call(|it| async move {
            let leader = it.lazy.get().await?.election(name).leader().await?;
            Ok(Output::Json(report::leader(leader)))
        })
    }

    /// Revokes every hold on `name`, in the memory store only.
    pub fn simulate_loss(&self, name: String) -> Call {
        let is_memory = self.has_scheme("memory");
        self.call(move |it| async move {
            if !is_memory {
                return Err(Failure::new("unsupported", "only memory: simulates a loss"));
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
            Ok(Output::Nothing)
        })
    }

    /// Fails pending and future calls, and releases what is held.
    pub fn close(&self) -> Call {
        let connection = self.connection();
        Call::spawn(async { connection?.close().await }).uncancellable()
    }

    /// Runs `work` unless the client is closed first.
    pub(crate) fn call<F>(&self, work: impl FnOnce(Arc<Connection>) -> F + Send + 'static) -> Call
    where
        F: Future<Output = Result<Output>> + Send + 'static,
    {
        let connection = if self.has_scheme("file") {
            claim_sqlite().and_then(|()| self.connection())
        } else {
            self.connection()
        };
        Call::spawn(async {
            let connection = connection?;
            let closed = || Failure::new("closed", "this client is closed");
            tokio::select! { biased;
                () = connection.closed.cancelled() => Err(closed()),
                output = Box::pin(work(Arc::clone(&connection))) => output,
            }
        })
    }

    fn has_scheme(&self, scheme: &str) -> bool {
        let mut words = self.url.split(|it: char| !it.is_ascii_alphanumeric());
        words
            .find(|it| !it.is_empty())
            .is_some_and(|it| it.eq_ignore_ascii_case(scheme))
    }

    fn connection(&self) -> Result<Arc<Connection>> {
        let mut slot = lock(&self.connection);
        if let Some(connection) = slot.get() {
            return Ok(Arc::clone(connection));
        }
        let connection = Connection::new(&self.builder, &self.url)?;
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
    closed: CancellationToken,
}

impl Connection {
    fn new(builder: &ClientBuilder, url: &str) -> Result<Arc<Self>> {
        let (lazy, closed) = (builder.clone().connect_lazy(url)?, CancellationToken::new());
        Ok(Arc::new(Self { lazy, closed }))
    }

    async fn close(self: Arc<Self>) -> Result<Output> {
        self.closed.cancel();
        if let Some(client) = self.lazy.connected() {
            client.shutdown(CLOSE_TIMEOUT).await?;
        }
        Ok(Output::Nothing)
    }
}
