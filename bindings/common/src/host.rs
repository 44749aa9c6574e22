//! Creates clients from a user's options and environment, and closes them at exit.

use std::sync::{Arc, Mutex, Weak};

use leasehold::{ClientBuilder, blocking::block_on};
use tokio::task::JoinSet;

use crate::{
    background,
    call::{Call, Output},
    client::{Callbacks, Client, Connection},
    environment::Environment,
    failure::Result,
    feed::Feed,
    fork::{ProcessLocal, lock},
    logs,
    options::{Language, Options},
};

const OPTIONS: &[&str] = &[
    "prefix",
    "password",
    "password_file",
    "label",
    "wait",
    "ttl",
    "connect_timeout",
    "call_timeout",
    "token_base",
    "on_event",
];

/// One interpreter or worker thread, with the clients that it has created.
#[derive(Debug)]
pub struct Host {
    language: Language,
    clients: Mutex<Vec<Weak<Client>>>,
    logging: Mutex<ProcessLocal<()>>,
}

impl Host {
    /// A host without clients.
    pub const fn new(language: Language) -> Self {
        Self {
            language,
            clients: Mutex::new(Vec::new()),
            logging: Mutex::new(ProcessLocal::EMPTY),
        }
    }

    /// Validates the URL and the options. Sends nothing and starts no thread. Without a URL, the
    /// store is taken from the `environment`: `NAME=VALUE` pairs that NUL characters separate.
    pub fn connect(
        &self,
        url: Option<&str>,
        options: &str,
        environment: &str,
    ) -> Result<Arc<Client>> {
        let given = Options::parse(self.language, options, OPTIONS)?;
        let environment = Environment::parse(environment);
        let mut builder = builder(&given)?.variables(|it| environment.get(it).map(Into::into));
        if url.is_none() && !given.is_set("prefix") {
            builder = set(builder, environment.prefix()?, ClientBuilder::prefix);
        }
        if url.is_none() && !given.is_set("token_base") {
            builder = set(
                builder,
                environment.token_base()?,
                ClientBuilder::token_base,
            );
        }
        let url = url.map_or_else(|| environment.url(), Ok)?;
        let sources = ["password", "password_file"].map(|it| (it, given.is_set(it).then_some(())));
        let has_password = given.one_of(sources)?.is_some();
        let callbacks = Callbacks {
            on_event: given.is_set("on_event"),
            password: given.is_function("password"),
        };
        environment.check(url, has_password)?;
        let client = Client::new(self.language, builder, url, has_password, callbacks)?;
        let client = Arc::new(client);
        let mut clients = lock(&self.clients);
        clients.retain(|it| it.strong_count() > 0);
        clients.push(Arc::downgrade(&client));
        Ok(client)
    }

    /// The library's log records from now on, to the first caller in each process. This
    /// needs no fork handler, which some servers do not run.
    pub fn logs(&self) -> Option<Feed> {
        let mut logging = lock(&self.logging);
        let is_first = logging.get().is_none();
        logging.get_or_insert_with(|| ());
        is_first.then(Feed::logs)
    }

    /// For a host that is about to exit: a brief wait for the debug log, if it has a backlog.
    pub fn flush_logs(&self) -> Option<Call> {
        logs::has_unlogged_debug_records().then(|| {
            Call::spawn(async {
                logs::flush_debug().await;
                Ok(Output::Nothing)
            })
        })
    }

    /// Whether this process has asked for [`logs`](Self::logs), as it does before its first call.
    pub fn is_started(&self) -> bool {
        lock(&self.logging).get().is_some()
    }

    /// Releases all that this process holds through these clients. Blocks for a second at most.
    pub fn close(&self) {
        let own = |it: Weak<Client>| it.upgrade()?.own_connection();
        let open: Vec<_> = lock(&self.clients).drain(..).filter_map(own).collect();
        if !open.is_empty() {
            // A release that was asked for may still have to mark its job as complete.
            background::flush();
            let closing = open.into_iter().map(Connection::close);
            block_on(async { closing.collect::<JoinSet<_>>().join_all().await });
        }
    }
}

fn builder(given: &Options) -> Result<ClientBuilder> {
    type Builder = ClientBuilder;
    // Calls run on the background thread already, and each package has its own exit hook.
    let mut it = Builder::default().dedicated_runtime();
    it = set(it, given.text("prefix")?, Builder::prefix);
    if !given.is_function("password") {
        it = set(it, given.text("password")?, Builder::password);
    }
    it = set(it, given.text("password_file")?, Builder::password_file);
    it = set(it, given.text("label")?, Builder::label);
    it = set(it, given.wait()?, Builder::wait);
    it = set(it, given.duration("ttl")?, Builder::ttl);
    it = set(
        it,
        given.duration("connect_timeout")?,
        Builder::connect_timeout,
    );
    it = set(it, given.duration("call_timeout")?, Builder::call_timeout);
    Ok(set(it, given.integer("token_base")?, Builder::token_base))
}

fn set<B, T>(builder: B, value: Option<T>, set: fn(B, T) -> B) -> B {
    value.into_iter().fold(builder, set)
}
