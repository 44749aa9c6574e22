//! Which store it is, and the way to it.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::TryFutureExt;
use leasehold::{
    Client, ClientBuilder, Error, ErrorKind,
    backend::{Cause, file, without_password},
};
use serde_json::{Map, Value, json};

use crate::{
    caller,
    cli::{Global, Waiting},
    duration, env,
    exit::Problem,
    features,
    output::{Level, Reporter, escape},
    password,
    time::CLOCK,
};

/// The store where none is named.
pub(crate) const DEFAULT: &str = "file:";

/// How long a store that is down is waited for where nobody says for how long to wait.
const LONGEST_OUTAGE: Duration = Duration::from_secs(600);

/// After how long it is said what cannot be reached.
const SILENCE: Duration = Duration::from_secs(10);

/// A store that is not connected yet.
pub(crate) struct Store {
    url: String,
    /// Nobody named it.
    by_default: bool,
    /// `None` for what the store has by default.
    prefix: Option<String>,
    /// Whether the last password had white space around it.
    has_padded_password: Arc<AtomicBool>,
    waits_quietly: bool,
    builder: ClientBuilder,
}

impl Store {
    /// The store that options and environment name.
    ///
    /// # Errors
    ///
    /// They cannot be used.
    pub(crate) fn find(global: &Global) -> Result<Self, Problem> {
        let store = Self::configure(global)?;
        if store.by_default
            && let Some(program) = caller::cron_or_sudo()
        {
            let reason = format!("{program} does not pass on your shell's {}", env::URL);
            return Err(unnamed(&reason));
        }
        Ok(store)
    }

    /// Checks the options and the environment, for a process whose children get their store elsewhere.
    ///
    /// # Errors
    ///
    /// They cannot be used.
    pub(crate) fn check_options(global: &Global) -> Result<(), Problem> {
        Self::configure(global).map(drop)
    }

    fn configure(global: &Global) -> Result<Self, Problem> {
        let named = named(global)?;
        let by_default = named.is_none();
        let url = named.unwrap_or_else(|| DEFAULT.into());
        check_url(&url)?;
        let prefix = match &global.prefix {
            Some(prefix) => Some(prefix.clone()),
            None => env::prefix()?,
        };
        let mut builder = Client::builder()
            .caller_runtime()
            .await_cleanup()
            .connect_timeout(global.connect_timeout)
            .call_timeout(global.call_timeout)
            .token_base(env::token_base()?);
        if let Some(prefix) = &prefix {
            builder = builder.prefix(prefix);
        }
        if global.password_file.is_some() && global.password_command.is_some() {
            let message = "--password-file and --password-command exclude each other";
            return Err(Problem::usage(message).hint("remove one of them"));
        }
        let has_padded_password = Arc::new(AtomicBool::new(false));
        if let Some(path) = &global.password_file {
            let password = password::read(path)?;
            has_padded_password.store(password::is_padded(&password), Ordering::Relaxed);
            // A pipe cannot be read again, nor can an inherited descriptor on macOS.
            let is_descriptor = path.starts_with("/dev/fd") || path.starts_with("/dev/stdin");
            builder = match path.is_file() && !is_descriptor {
                true => builder.password_file(path),
                false => builder.password(password),
            };
        }
        if let Some(runner) = global.password_runner.clone() {
            let is_padded = Arc::clone(&has_padded_password);
            builder = builder.password_callback(move || {
                let is_padded = Arc::clone(&is_padded);
                runner.clone().run().inspect_ok(move |password| {
                    is_padded.store(password::is_padded(password), Ordering::Relaxed);
                })
            });
        }
        Ok(Self {
            url,
            by_default,
            prefix,
            has_padded_password,
            waits_quietly: global.waits_quietly,
            builder,
        })
    }

    /// The same with a TTL for all locks, where one is given.
    pub(crate) fn with_ttl(mut self, ttl: Option<Duration>) -> Self {
        if let Some(ttl) = ttl {
            self.builder = self.builder.ttl(ttl);
        }
        self
    }

    /// The same for a holder that is not this process.
    pub(crate) fn held_by(mut self, process: u32) -> Self {
        self.builder = self.builder.process(process);
        self
    }

    /// Says where a store is that nobody named: it is not shared with other users and machines.
    pub(crate) fn note(&self, reporter: &Reporter) {
        if self.by_default {
            let message = format!("local store {self}; other users and machines do not see it");
            reporter.say(Level::Note, message);
        } else {
            reporter.say(Level::Info, format!("using {self}"));
        }
    }

    /// Connects, at the first try or not at all.
    ///
    /// # Errors
    ///
    /// The store cannot be reached or refuses.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(crate) async fn connect(&self) -> Result<Client, Problem> {
        let client = self.builder.clone().connect(&self.url).await;
        client.map_err(|error| self.problem(error))
    }

    /// Connects, and tries again while the store is unavailable: as long as `waiting` has it, or else for
    /// [`LONGEST_OUTAGE`]. Who does not wait gets what one try may take.
    ///
    /// # Errors
    ///
    /// As [`Store::connect`].
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(crate) async fn wait_for(
        &self,
        waiting: Waiting,
        reporter: &Reporter,
    ) -> Result<Client, Problem> {
        let lazy = self.builder.clone().connect_lazy(&self.url);
        let lazy = lazy.map_err(|error| self.problem(error))?;
        let limit = if waiting.no_wait {
            lazy.connect_timeout()
        } else {
            waiting.wait.unwrap_or(LONGEST_OUTAGE)
        };
        tokio::select! {
            biased;
            client = lazy.get_within(limit) => client.cloned().map_err(|it| self.problem(it)),
            never = async {
                CLOCK.sleep_until(CLOCK.now().after(SILENCE)).await;
                let error = lazy.last_error();
                let reason = error.as_ref().map_or("no answer yet".into(), Error::to_string);
                let goes_on = match limit.saturating_sub(SILENCE) {
                    Duration::ZERO => String::new(),
                    left => format!("; trying for another {}", duration::show(left)),
                };
                let message = format!("cannot reach {self}: {reason}{goes_on}");
                let level = if self.waits_quietly { Level::Info } else { Level::Warning };
                reporter.say_hinted(level, &message, error.as_ref().and_then(Error::hint));
                std::future::pending().await
            } => never,
        }
    }

    fn problem(&self, error: Error) -> Problem {
        if self.has_padded_password.load(Ordering::Relaxed) && error.kind() == ErrorKind::Denied {
            let hint = "the password starts or ends with white space; remove that from its file or \
                        from its command's output";
            return Problem::from(error).hint(hint);
        }
        // The URL was probably forgotten, and with a local file every host would run the command.
        if self.by_default
            && error.is_caused_by(Cause::UnusableFile)
            && let Some(advice) = error.hint()
        {
            let hint = format!(
                "no store is given, so set {} to one that all hosts share, such as redis://HOST. \
                 To use a local file instead: {advice}",
                env::URL
            );
            return Problem::from(error).hint(hint);
        }
        error.into()
    }

    /// Declares that the store's nodes have just been started for the first time.
    ///
    /// # Errors
    ///
    /// Nothing was declared.
    pub(crate) async fn first_start(&self) -> Result<(), Problem> {
        let declared = self.builder.clone().first_start(&self.url).await;
        declared.map_err(Problem::from)
    }

    /// Whether an option or a variable sets the prefix.
    pub(crate) const fn has_prefix(&self) -> bool {
        self.prefix.is_some()
    }

    /// Where was asked, for programs.
    pub(crate) fn object(&self) -> Map<String, Value> {
        Map::from_iter([
            ("store".into(), json!(address(&self.url))),
            ("prefix".into(), json!(self.prefix)),
        ])
    }
}

/// The URL that the options or the environment name.
///
/// # Errors
///
/// The variable cannot be used.
pub(crate) fn named(global: &Global) -> Result<Option<String>, Problem> {
    match &global.url {
        Some(url) => Ok(Some(url.clone())),
        None => env::url(),
    }
}

/// Refuses the default store for `what`, a job or an election, which every host would run.
///
/// # Errors
///
/// No store is named, or the variable cannot be used.
pub(crate) fn require_named(global: &Global, what: &str) -> Result<(), Problem> {
    let refusal = || unnamed(&format!("{what} needs one that all its hosts share"));
    named(global)?.map(drop).ok_or_else(refusal)
}

fn unnamed(reason: &str) -> Problem {
    Problem::usage(format!("no store is given, and {reason}")).hint(
        "give --url or set LEASEHOLD_URL, as in redis://locks.internal; for a single host, use \
         --url file:",
    )
}

/// `url` without passwords, and with the absolute path of a file store.
pub(crate) fn address(url: &str) -> String {
    match file::Config::from_url(url) {
        Ok(config) => {
            let path = std::path::absolute(config.path());
            let path = path.as_deref().unwrap_or(config.path());
            format!("file:{}", path.display())
        }
        Err(_) => without_password(url),
    }
}

/// Refuses a store that this program cannot use.
pub(crate) fn check_url(url: &str) -> Result<(), Problem> {
    let shown = without_password(url);
    if shown.eq_ignore_ascii_case("memory:") {
        let message = "memory: is a store within one process, and excludes no other process";
        return Err(Problem::usage(message).hint("use file:PATH or redis://HOST:PORT"));
    }
    features::check(&shown)
}

/// For people: where it is, and under which prefix names are looked for.
impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape(&address(&self.url)))?;
        match &self.prefix {
            Some(prefix) => write!(f, " (prefix {:?})", escape(prefix)),
            None => Ok(()),
        }
    }
}
