//! From a URL to a store.

// Which parts are used depends on the stores that are compiled in.
#![cfg_attr(not(all(feature = "etcd", feature = "redlock")), allow(unused))]

use std::{any::Any, collections::BTreeMap, fmt, pin::Pin, sync::Arc, time::Duration};

use crate::{
    backend::{
        self, Backend, Failure,
        common::{
            connection::tls,
            login::{files, password::Password},
            settings::{
                address::Parts,
                prefix,
                setters::TIMEOUT,
                url::{Url, split, unencoded},
            },
        },
        memory::Memory,
    },
    clock::Clock,
    error::{Error, ErrorKind, Result},
    random::Random,
    runtime::{self, Placement},
    sync::Mutex,
};

/// Opens the store that `url` names, so that you can [wrap](backend::forward) it and pass it to
/// [`Client::new`](crate::Client::new).
///
/// # Errors
///
/// As [`Client::connect`](crate::Client::connect).
///
/// # Cancel safety
///
/// Safe: an unfinished connection is dropped.
pub async fn connect(url: &str) -> Result<Arc<dyn Backend>> {
    let options = crate::Client::builder().options();
    runtime::require_runtime()?;
    runtime::boxed(None, open(url, options)).await
}

/// What a store is opened with besides its URL.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) prefix: Option<String>,
    /// Replaces the URL's.
    pub(crate) password: Option<Password>,
    /// The URL's `connect_timeout` counts while this is the default.
    pub(crate) connect_timeout: Duration,
    pub(crate) call_timeout: Duration,
    pub(crate) random: Random,
    pub(crate) placement: Placement,
    pub(crate) configs: Configs,
}

/// Parsed URLs. Attempts that share them also share what a store's `Config` has read or started: a
/// pipe, an exec plugin, a request for credentials.
#[derive(Clone, Default)]
pub(crate) struct Configs(Arc<Mutex<BTreeMap<String, Box<dyn Any + Send>>>>);

impl Configs {
    fn parse<C: Any + Clone + Send>(
        &self,
        url: &str,
        parse: fn(&str) -> Result<C, Failure>,
    ) -> Result<C> {
        let mut known = self.0.lock();
        if let Some(config) = known.get(url).and_then(|it| it.downcast_ref::<C>()) {
            return Ok(config.clone());
        }
        let config = parse(url)?;
        known.insert(url.into(), Box::new(config.clone()));
        Ok(config)
    }
}

/// Without the URLs, which may contain passwords.
impl fmt::Debug for Configs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Configs")
    }
}

/// Connects to a store when it is polled.
type Connecting = Pin<Box<dyn Future<Output = Result<Arc<dyn Backend>>> + Send>>;

/// Validates `url` and the prefix. Needs no runtime and does not contact the store.
pub(crate) fn check(url: &str, options: &Options) -> Result<()> {
    prepare(&split(url)?, options).map(drop)
}

/// The connect timeout in effect for a valid `url`, if the client's is `own`.
pub(crate) fn timeout(url: &str, own: Duration) -> Duration {
    let given = Url::new(Parts::of(url)).connect_timeout().ok().flatten();
    given.filter(|_| own == TIMEOUT).unwrap_or(own)
}

/// Opens the store that `url` names.
pub(crate) async fn open(url: &str, options: Options) -> Result<Arc<dyn Backend>> {
    let url = split(url)?;
    let connecting = prepare(&url, &options)?;
    connecting.await.map_err(|error| explained(error, &url))
}

/// The `Config` of a store for a URL, with the options applied.
macro_rules! config {
    ($store:ident, $url:expr, $options:expr $(, $check:ident)?) => {{
        let mut config = $options.configs.parse($url, backend::$store::Config::from_url)?
            .with_password_source($options.password.clone());
        $(config.$check()?;)?
        if $options.connect_timeout != TIMEOUT {
            config = config.with_connect_timeout($options.connect_timeout);
        }
        if let Some(prefix) = &$options.prefix {
            config = config.with_prefix(prefix)?;
        }
        config
            .with_call_timeout($options.call_timeout)
            .with_random($options.random.clone())
            .with_placement($options.placement.clone())
    }};
}

fn prepare(parts: &Parts<'_>, options: &Options) -> Result<Connecting> {
    let Parts { url, scheme, .. } = parts;
    if !matches!(&**scheme, "file" | "memory" | "redis") {
        files::check_variables("SSL_CERT_FILE")?;
    }
    prefix::check("the prefix", options.prefix.as_deref().unwrap_or_default())?;
    macro_rules! store {
        ($feature:literal, $store:ident::$type:ident $(, $check:ident)?) => {
            store!(
                $feature,
                backend::$store::$type::connect(config!($store, url, options $(, $check)?))
            )
        };
        ($feature:literal, $connect:expr) => {{
            #[cfg(feature = $feature)]
            return Ok(erased($connect));
            #[cfg(not(feature = $feature))]
            return Err(feature_off(scheme, $feature));
        }};
    }
    // A little earlier than the driver times out: these stores can name the cause.
    let early = options.call_timeout - (options.call_timeout / 10).min(Duration::from_millis(100));
    match parts.store() {
        "memory" if url.eq_ignore_ascii_case("memory:") => Ok(erased(async { Ok(Memory::new()) })),
        "s3" | "gs" | "az" => store!("bucket", bucket::Bucket),
        "mysql" | "mariadb" => store!("mysql-store", mysql::Mysql),
        "postgres" | "postgresql" => store!("postgres-store", postgres::Postgres),
        "redis" | "rediss" | "valkey" | "valkeys" | "unix" => store!("redis", redis::Redis, check),
        "zookeeper" | "zookeepers" => store!("zookeeper", zookeeper::ZooKeeper, check),
        "etcd" | "etcds" => store!("etcd", {
            backend::etcd::Etcd::connect(
                config!(etcd, url, options, check).with_call_timeout(early),
            )
        }),
        "kubernetes" => store!("kubernetes", {
            let config = config!(kubernetes, url, options).with_call_timeout(early);
            backend::kubernetes::Kubernetes::connect(config)
        }),
        #[cfg(windows)]
        "file" => Err(Error::new(
            ErrorKind::Invalid,
            "the file: store does not run on Windows",
        )
        .with_hint("use a server such as redis://HOST, memory: within one process, or WSL")),
        #[cfg(unix)]
        "file" => store!("file", {
            let config = backend::file::Config::from_url(url)?
                .with_prefix(options.prefix.clone().unwrap_or_default())
                .with_connect_limit(options.connect_timeout)
                .with_limit(early);
            backend::file::File::open(config.with_random(options.random.clone()))
        }),
        "redlock" | "redlocks" => store!("redlock", {
            on_nodes(url, options, backend::redlock::Redlock::connect)?
        }),
        _ => Err(unknown(url, scheme)),
    }
}

fn erased<B: Backend>(
    connect: impl Future<Output = std::result::Result<B, Failure>> + Send + 'static,
) -> Connecting {
    Box::pin(async { Ok(Arc::new(connect.await?) as _) })
}

/// Declares that the nodes that `url` names have just been started for the first time.
pub(crate) async fn first_start(url: &str, options: Options) -> Result<()> {
    let parts = split(url)?;
    if !parts.scheme.starts_with("redlock") {
        let message = "only the nodes of a redlock: URL need a first start";
        return Err(Error::new(ErrorKind::Invalid, message).with_hint("this store is ready to use"));
    }
    drop(prepare(&parts, &options)?);
    #[cfg(feature = "redlock")]
    on_nodes(url, &options, backend::redlock::Redlock::first_start)?.await?;
    Ok(())
}

/// Validates `url`. The future starts connecting to its nodes and does `work` with them.
#[cfg(feature = "redlock")]
fn on_nodes<F: Future + Send>(
    url: &str,
    options: &Options,
    work: fn(Vec<Arc<dyn backend::node::Node>>, backend::redlock::Settings) -> F,
) -> Result<impl Future<Output = F::Output> + use<F>> {
    let all = backend::redlock::Config::from_url(url)?;
    let node = |url: &String| Ok(config!(redis, url, options, check));
    let nodes = all.nodes.iter().map(node).collect::<Result<Vec<_>>>()?;
    let mut settings = all.settings.with_random(options.random.clone());
    if options.connect_timeout != TIMEOUT {
        settings = settings.with_connect_timeout(options.connect_timeout);
    }
    let placement = options.placement.clone();
    Ok(async move {
        // All nodes share one thread.
        let runtime = placement.runtime(&Clock::system());
        let placement = runtime.map_or(Placement::Caller, Placement::Thread);
        let start = |config: backend::redis::Config| {
            let config = config.with_placement(placement.clone());
            Arc::new(backend::redis::RedisNode::start(config)) as _
        };
        let nodes = nodes.into_iter().map(start).collect();
        work(nodes, settings).await
    })
}

/// The error of a first connection, with the hints that all stores share.
fn explained(error: Error, parts: &Parts<'_>) -> Error {
    if !parts.head.is_empty() && parts.is_ambiguous() {
        // The store's own message may repeat a piece of the password as a host or a name.
        let cause = unencoded();
        let error = Error::new(error.kind(), format!("cannot connect, and {cause}"));
        error.with_hint(cause.hint().unwrap_or_default())
    } else if let (None, Some(refusal)) = (error.hint(), tls::refusal_in(&error.to_string())) {
        error.with_hint(refusal.hint().unwrap_or_default())
    } else {
        error
    }
}

fn unknown(url: &str, scheme: &str) -> Error {
    let message = match (url, scheme) {
        ("", _) => "the URL of the store is empty".into(),
        (_, "") => "the URL of the store has no scheme".into(),
        (_, "jdbc") => {
            "a JDBC URL must begin with jdbc:postgresql://, jdbc:mysql:// or jdbc:mariadb://".into()
        }
        (_, "memory") => "the URL of the memory store is memory:, with nothing after it".into(),
        (_, "sentinel") => "Celery's sentinel:// is redis-sentinel:// here".into(),
        _ => format!("unknown URL scheme {scheme:.20}:"),
    };
    Error::new(ErrorKind::Invalid, message).with_hint(
        "use file:PATH, redis://HOST, redis-sentinel://HOST,HOST/NAME, redis-cluster://, \
         redlock://, postgres://, mysql://, etcd://, zookeeper://, kubernetes://, s3://, gs://, \
         az:// or memory:",
    )
}

#[allow(dead_code)] // with all stores compiled in
fn feature_off(scheme: &str, feature: &str) -> Error {
    // The message names the feature too, because anyhow shows no hint.
    let message = format!(
        "this program was built without the store for {scheme}: URLs, which needs the Cargo \
         feature {feature:?}"
    );
    let store = feature.trim_end_matches("-store");
    let hint = format!(
        "build the crate leasehold with the feature {feature:?}; for the Python, Node.js or Java \
         package, add {store} to LEASEHOLD_STORES and install again"
    );
    Error::new(ErrorKind::Invalid, message).with_hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_url_is_refused_before_it_is_parsed() {
        let url = format!("redis://:{}@host", "p".repeat(256 << 10));
        let error = crate::Client::builder().check(&url).unwrap_err();
        assert_eq!(error.to_string(), "the URL exceeds 256 KiB");
        assert_eq!(backend::without_password(&url), "***");
    }

    #[test]
    fn the_message_for_a_missing_store_names_its_feature() {
        let error = feature_off("postgresql", "postgres-store");
        let feature = "feature \"postgres-store\"";
        assert!(error.to_string().contains(feature), "{error}");
        let hint = error.hint().unwrap();
        assert!(hint.contains(feature), "{hint}");
        assert!(hint.contains("add postgres to LEASEHOLD_STORES"), "{hint}");
    }

    #[test]
    #[cfg(feature = "redlock")]
    fn a_refused_prefix_says_how_to_keep_the_old_key() {
        for store in ["redis://a", "redis-cluster://a", "redlock://a,b,c"] {
            for option in ["keyPrefix=app:", "key_prefix=app:", "prefix={app}:"] {
                let url = format!("{store}?{option}");
                let error = crate::Client::builder().check(&url).unwrap_err();
                let hint = error.hint().unwrap_or_default();
                assert!(hint.contains("prefix plus name"), "{url}: {error:?}");
            }
        }
    }

    #[test]
    fn any_url_is_read_or_refused() {
        leasehold_fuzz::check!().for_each(|text: &[u8]| {
            // Options remember every URL that they parse.
            let options = crate::Client::builder().options();
            let text = String::from_utf8_lossy(text);
            let _ = (check(&text, &options), backend::parse_duration(&text));
            let schemes = "etcd file kubernetes mysql postgres redis-sentinel redlock zookeeper";
            for scheme in schemes.split(' ') {
                let url = format!("{scheme}://{text}");
                let _ = (check(&url, &options), backend::without_password(&url));
            }
        });
    }
}
