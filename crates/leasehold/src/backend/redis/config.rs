//! Where the server is and how to talk to it.

use std::{fmt, slice, sync::Arc, time::Duration};

use leasehold_core::register::GracePeriod;

use super::{
    connection::{Dialed, Dialer},
    keys::Prefix,
    replication::Replicas,
    topology::{self, Address, Sentinels, Shard, Topology},
};
use crate::backend::{
    Failure, Name,
    common::{
        connection::tls::Tls,
        login::password::{self, Password},
        settings::{
            setters::{config, setters},
            url::{Url, check_login, decoded, malformed, show},
        },
    },
};

const SCHEMES: &str = "redis rediss redis-sentinel rediss-sentinel redis-cluster rediss-cluster \
    valkey valkeys valkey-sentinel valkeys-sentinel valkey-cluster valkeys-cluster \
    redis+unix valkey+unix redis+socket unix";

/// Options that only tune redis-py, Celery, go-redis or ioredis.
const IGNORED: &str = "client_name decode_responses dial_timeout encoding family \
    health_check_interval max_connections max_retries pool_size read_timeout retry_on_timeout \
    socket_keepalive socket_timeout timeout write_timeout ssl=false";

config! {
    /// Where a Redis or Valkey server is and how to talk to it.
    ///
    /// Made from a URL by [`Config::from_url`]; what a URL should not carry, the password above all,
    /// is set by the `with_` functions. Never prints the password.
    required {
        /// Of the server, or of the first that knows where it is.
        address: Address,
    }
    optional {
        topology: Topology = Topology::Alone,
        username: Option<String> = None,
        tls: Tls = Tls::default(),
        prefix: Prefix = Prefix::default(),
        database: u32 = 0,
        protocol: Protocol = Protocol::Best,
        replicas: Replicas = Replicas::Off,
        grace: Duration = GracePeriod::LENGTH,
        /// What a cluster's slot map knows of the one server at the address.
        shard: Arc<Shard> = Arc::default(),
        dialer: Option<Dialer> = None,
    }
}

/// Which version of the protocol to speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    /// RESP3, or RESP2 where the server lacks it.
    Best,
    /// RESP2, which needs a second connection for pushes.
    Resp2,
    /// RESP3 or nothing.
    Resp3,
}

impl Config {
    /// The default of [`Config::with_connect_timeout`]: 5 s.
    pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
    /// The default of [`Config::with_call_timeout`]: 5 s.
    pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

    /// The configuration that a URL describes.
    ///
    /// - `redis://[user[:password]@]host[:port][/database]`, also `valkey://`
    /// - `rediss://`, `valkeys://`: the same over TLS
    /// - `redis+unix:///path/to/socket`, also `unix://`
    /// - `redis-sentinel://host,host,host/name[/database]`: the primary that these Sentinels watch
    ///   under that name; `rediss-sentinel://` with TLS to all of them
    /// - `redis-cluster://host,host,host`: the cluster that these are members of, not all of them
    ///   necessarily; also `rediss-cluster://`
    ///
    /// User, password and path are percent-decoded. Options behind a `?`: `db`, `prefix`, `resp`,
    /// the version of the protocol, 2 or 3, and for TLS the PEM files `ca`, `cert` and `key`. For
    /// Sentinels there are also `sentinel_user`, and `sentinel_password` or
    /// `sentinel_password_file`, since user and password of the URL are for the server. A
    /// certificate is always verified. That of a discovered server may name a host of the URL.
    /// `replicas=prefer:1` or `replicas=require:1` is [`Config::with_replicas`]. `grace` is how long
    /// no lock is granted after a restart or a failover: 3 s by default, and a minute at most.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) says which part is wrong, never what it holds.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, SCHEMES, |url| {
            let tls = ["rediss", "valkeys"]
                .iter()
                .any(|it| url.parts.scheme.starts_with(it));
            let mut config = Self::locate(url, tls)?;
            let (username, password) = url.login()?;
            (config.username, config.password) = (username, password.map(Password::fixed));
            config.database = url
                .parsed("db virtual_host", "a number", database)?
                .unwrap_or(config.database);
            if config.database != 0 && matches!(config.topology, Topology::Cluster(_)) {
                return Err(malformed(
                    "names a database in a cluster",
                    "redis-cluster://HOST,HOST",
                ));
            }
            config.tls = Tls::from_url(url)?;
            let replicas = url.parsed("replicas", "off, prefer:N or require:N", replicas)?;
            config.replicas = replicas.unwrap_or(Replicas::Off);
            config.grace = url.grace()?.unwrap_or(config.grace);
            let versions = [("2", Protocol::Resp2), ("3", Protocol::Resp3)];
            config.protocol = url
                .choice("resp protocol", &versions)?
                .unwrap_or(Protocol::Best);
            url.ignore(IGNORED);
            if url.options.iter().any(|it| it.0 == "ssl_password") {
                return Err(Failure::invalid("encrypted private keys are not supported")
                    .with_hint("decrypt it with openssl pkey, and remove ssl_password"));
            }
            if tls {
                // The certificate is always verified.
                url.ignore("ssl ssl_cert_reqs ssl_check_hostname");
            } else if config.tls.is_set() || url.options.iter().any(|it| it.0.starts_with("ssl")) {
                return Err(malformed("has a TLS option but no TLS scheme", "rediss://"));
            }
            config.with_common(url)
        })
        .map_err(|failure| list_of_urls(url).unwrap_or(failure))
    }

    /// Reads the hosts and the path.
    fn locate(url: &mut Url<'_>, tls: bool) -> Result<Self, Failure> {
        let (scheme, mut path) = (url.parts.scheme.clone(), url.path());
        if scheme == "unix" || scheme.contains('+') {
            if !url.parts.nodes[0].hosts.is_empty() || path.is_empty() {
                return Err(malformed("has no socket path", "redis+unix:///PATH"));
            }
            let path = format!("/{}", decoded(path)?);
            return Ok(Self::new(Address::Unix(path.into())));
        }
        let has_sentinels = scheme.ends_with("-sentinel");
        let mut addresses = Vec::new();
        for (host, port) in url.hosts(if has_sentinels { 26379 } else { 6379 })? {
            let host = host.trim_matches(['[', ']']).into();
            addresses.push(Address::Tcp { host, port, tls });
        }
        let mut config = Self::new(addresses[0].clone());
        if has_sentinels {
            let service;
            (service, path) = path.split_once('/').unwrap_or((path, ""));
            if service.is_empty() {
                return Err(malformed(
                    "has no master name",
                    "redis-sentinel://HOST,HOST/NAME",
                ));
            }
            let password = url.take("sentinel_password")?.map(Password::fixed);
            let file = url.take("sentinel_password_file")?.map(Password::file);
            config.topology = Topology::Sentinel(Sentinels {
                addresses,
                service: decoded(service)?,
                username: url.take("sentinel_user")?,
                password: file.or(password),
            });
        } else if scheme.ends_with("-cluster") {
            config.topology = Topology::Cluster(addresses);
        } else if addresses.len() > 1 {
            let form = "redis-sentinel://, redis-cluster:// or redlock://";
            return Err(malformed("has several hosts", form));
        }
        if !path.is_empty() {
            let invalid = || malformed("has an invalid database number", "redis://HOST:PORT/0");
            config.database = database(path).ok_or_else(invalid)?;
        }
        Ok(config)
    }

    /// What every key and channel begins with; by default `lock:`. May be empty.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid): a brace, a control character, more than 256 bytes.
    pub fn with_prefix(mut self, prefix: &str) -> Result<Self, Failure> {
        const BRACES: &str = "end the prefix before the first brace, even if it is then empty, and \
                              begin each name with the rest: prefix plus name must equal the old \
                              lock's full key";
        self.prefix = Prefix::new(prefix).map_err(|reason| match prefix.contains(['{', '}']) {
            true => Failure::invalid(reason).with_hint(BRACES),
            false => Failure::invalid(reason),
        })?;
        Ok(self)
    }

    /// Warns of a name that repeats the prefix.
    pub(super) fn check_name(&self, name: &Name) {
        self.acknowledged
            .check_name(self.prefix.as_str(), name.as_str());
    }

    setters!(login clock);

    pub(crate) fn check(&self) -> Result<(), Failure> {
        check_login(self.username.as_ref(), self.password.as_ref())
    }

    /// How many replicas are to have a lock before it counts as had; by default none.
    #[must_use]
    pub const fn with_replicas(mut self, replicas: Replicas) -> Self {
        self.replicas = replicas;
        self
    }

    /// Makes every connection by `dial` instead of connecting to the address, without TLS: for
    /// tests on a server that is simulated.
    #[must_use]
    pub fn with_dialer(mut self, dial: impl Fn() -> Dialed + Send + Sync + 'static) -> Self {
        self.dialer = Some(Dialer::new(dial));
        self
    }

    /// What every key and channel begins with.
    #[must_use]
    pub const fn prefix(&self) -> &Prefix {
        &self.prefix
    }

    /// The key in which this primary records its process.
    pub(super) fn epoch_key(&self) -> String {
        self.prefix.epoch(self.shard.slot())
    }

    pub(super) async fn current_password(&self) -> Result<Option<String>, Failure> {
        password::current(self.password.as_ref(), self.connect_timeout, &self.activity).await
    }

    /// The same for the one server at `address`. A discovered one may show the certificate of a host in
    /// the URL, whose owner could send the client anywhere in any case.
    pub(super) fn at(&self, address: Address) -> Self {
        let topology = match self.topology {
            Topology::Cluster(_) | Topology::Member => Topology::Member,
            Topology::Sentinel(_) | Topology::Alone => Topology::Alone,
        };
        let listed = match &self.topology {
            Topology::Cluster(seeds) => seeds,
            Topology::Sentinel(sentinels) => &sentinels.addresses,
            Topology::Alone | Topology::Member => slice::from_ref(&self.address),
        };
        let mut tls = self.tls.clone();
        if tls.aliases.is_empty() && !listed.contains(&address) {
            tls.aliases = listed.iter().filter_map(Address::host).collect();
        }
        Self {
            address,
            topology,
            tls,
            ..self.clone()
        }
    }
}

fn replicas(text: &str) -> Option<Replicas> {
    let count = |text: &str| text.parse().ok().filter(|&count| count > 0);
    match text.split_once(':') {
        Some(("prefer", text)) => count(text).map(Replicas::Prefer),
        Some(("require", text)) => count(text).map(Replicas::Require),
        _ => (text == "off").then_some(Replicas::Off),
    }
}

/// Explains a refused `text` that has a second URL in it. Redlock libraries take such lists.
fn list_of_urls(text: &str) -> Option<Failure> {
    let (_, rest) = text.split_once("://")?;
    let address = rest.split('?').next()?;
    let form = "redlock://HOST,HOST,HOST for Redlock, with the scheme only once";
    (address.contains("redis://") || address.contains("rediss://"))
        .then(|| malformed("contains several URLs", form))
}

fn database(text: &str) -> Option<u32> {
    text.parse().ok().filter(|&number| number <= 1_000_000)
}

/// Where it leads, without user and password.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (address, database) = (&self.address, self.database);
        match &self.topology {
            Topology::Alone | Topology::Member => match address {
                Address::Unix(path) if path.to_string_lossy().contains('@') => {
                    show(f, address.scheme(), &address.to_string())
                }
                _ => address.write_url(f, database),
            },
            Topology::Cluster(members) => {
                let scheme = address.scheme();
                write!(f, "{scheme}-cluster://{}", topology::listed(members))
            }
            Topology::Sentinel(sentinels) => {
                let scheme = format!("{}-sentinel", address.scheme());
                show(f, &scheme, &format!("{sentinels}/{database}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[tokio::test]
    async fn b19_every_part_is_read() {
        let config =
            Config::from_url("redis://us%40er:p%40ss%3Aw%2Frd%23%25%26%3D%2B%20%C3%A9@h:7/3")
                .unwrap();
        assert_eq!(config.username.as_deref(), Some("us@er"));
        assert_eq!(config.to_string(), "redis://h:7/3");
        let password = config.password.unwrap().get(Config::CONNECT_TIMEOUT).await;
        assert_eq!(password.unwrap(), "p@ss:w/rd#%&=+ é");
        let config =
            Config::from_url("redis://h?prefix=app%3A&resp=3&replicas=prefer%3A2").unwrap();
        assert_eq!(config.replicas, Replicas::Prefer(2));
        assert_eq!(config.prefix.as_str(), "app:");
        assert_eq!(config.protocol, Protocol::Resp3);
    }

    #[test]
    fn an_idle_timeout_is_seconds_or_a_duration() {
        let read = |text| Config::from_url(&format!("redis://h?idle_timeout={text}"));
        for text in ["90", "90.0", "90s", "1m30s"] {
            assert_eq!(
                read(text).unwrap().idle_timeout,
                Some(Duration::from_secs(90))
            );
        }
        for text in ["0", "0.5", "1m30", "90000", "-1"] {
            assert_eq!(read(text).unwrap_err().kind(), ErrorKind::Invalid, "{text}");
        }
    }

    #[test]
    fn b19_a_user_without_a_password_is_not_the_default_user() {
        let config = Config::from_url("redis://alice@h").unwrap();
        assert_eq!(config.check().unwrap_err().kind(), ErrorKind::Invalid);
        assert!(config.with_password("secret").check().is_ok());
    }
}
