//! Where the server is and how to talk to it.

use std::{fmt, path::PathBuf, time::Duration};

use redis::{
    ConnectionAddr, ConnectionInfo, IntoConnectionInfo, ProtocolVersion, RedisConnectionInfo,
    io::tcp::{TcpSettings, socket2::TcpKeepalive},
};

use super::{
    dial::{Dialed, Dialer},
    failure,
    keys::Prefix,
    replicas::Replicas,
    topology::{self, Address, Sentinels, Topology},
};
use crate::backend::{
    Failure, Sent,
    common::{
        password::Password,
        setters::{config, setters},
        url::{Url, check_login, decoded, malformed, show},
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
        /// Certificates to trust in place of the system's.
        authorities: Option<PathBuf> = None,
        prefix: Prefix = Prefix::default(),
        database: u32 = 0,
        protocol: Protocol = Protocol::Best,
        replicas: Replicas = Replicas::Off,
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
    /// the version of the protocol, 2 or 3, and `ca`, a file of the certificates (PEM) to trust
    /// over TLS in place of the system's; for Sentinels also `sentinel_user` and
    /// `sentinel_password`, since user and password of the URL are for the server. A certificate is
    /// always verified, against the host as the URL or a Sentinel has it. `replicas=prefer:1` or
    /// `replicas=require:1` is [`Config::with_replicas`].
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
            let path = |it: &str| (!it.is_empty()).then(|| it.into());
            config.authorities = url.parsed("ca ssl_ca_certs", "the path of a PEM file", path)?;
            let replicas = url.parsed("replicas", "off, prefer:N or require:N", replicas)?;
            config.replicas = replicas.unwrap_or(Replicas::Off);
            let versions = [("2", Protocol::Resp2), ("3", Protocol::Resp3)];
            config.protocol = url
                .choice("resp protocol", &versions)?
                .unwrap_or(Protocol::Best);
            url.ignore(IGNORED);
            if tls {
                // The certificate is always verified.
                url.ignore("ssl ssl_cert_reqs ssl_check_hostname");
            } else if config.authorities.is_some()
                || url.options.iter().any(|it| it.0.starts_with("ssl"))
            {
                return Err(malformed("has a TLS option but no TLS scheme", "rediss://"));
            }
            config.with_common(url)
        })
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
            config.topology = Topology::Sentinel(Sentinels {
                addresses,
                service: decoded(service)?,
                username: url.take("sentinel_user")?,
                password: url.take("sentinel_password")?,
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
        self.prefix = Prefix::new(prefix).map_err(Failure::invalid)?;
        Ok(self)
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

    /// The same for the one server at `address`.
    pub(super) fn at(&self, address: Address) -> Self {
        let topology = match self.topology {
            Topology::Cluster(_) | Topology::Member => Topology::Member,
            Topology::Sentinel(_) | Topology::Alone => Topology::Alone,
        };
        Self {
            address,
            topology,
            ..self.clone()
        }
    }

    /// The same in the terms of the client library.
    pub(super) fn connection(&self, protocol: ProtocolVersion) -> Result<ConnectionInfo, Failure> {
        let address = match &self.address {
            Address::Tcp {
                host,
                port,
                tls: false,
            } => ConnectionAddr::Tcp(host.clone(), *port),
            Address::Tcp {
                host,
                port,
                tls: true,
            } => ConnectionAddr::TcpTls {
                host: host.clone(),
                port: *port,
                insecure: false,
                tls_params: None,
            },
            Address::Unix(path) => ConnectionAddr::Unix(path.clone()),
        };
        if !address.is_supported() {
            return Err(Failure::invalid(
                "this program was built without TLS for Redis (rediss://)",
            )
            .with_hint("build the crate leasehold with the feature \"redis-tls\""));
        }
        #[cfg(feature = "redis-tls")]
        if matches!(address, ConnectionAddr::TcpTls { .. }) {
            // The client library uses the process's default provider, and panics if there is none
            // and two are compiled in. One that the application has installed stays.
            let _ = rustls::crypto::ring::default_provider().install_default();
        }
        self.check()?;
        let mut login = RedisConnectionInfo::default()
            .set_db(self.database.into())
            .set_protocol(protocol)
            .set_skip_set_lib_name();
        if let Some(username) = &self.username {
            login = login.set_username(username);
        }
        if let Some(password) = self.password.as_ref().and_then(Password::as_fixed) {
            login = login.set_password(password);
        }
        let info = address
            .into_connection_info()
            .map_err(|error| failure::from_error(&error, Sent::No))?;
        Ok(info.set_redis_settings(login).set_tcp_settings(self.tcp()))
    }

    /// A connection whose other end is silently gone must end by itself: no error reaches a
    /// client that only waits for a push.
    fn tcp(&self) -> TcpSettings {
        let probe = Duration::from_secs(2);
        let keepalive = TcpKeepalive::new()
            .with_time(Duration::from_secs(5))
            .with_interval(probe);
        #[cfg(not(windows))]
        let keepalive = keepalive.with_retries(3);
        let settings = TcpSettings::default()
            .set_nodelay(true)
            .set_keepalive(keepalive);
        let timeout = self
            .call_timeout
            .clamp(Duration::from_secs(1), Duration::from_secs(3));
        crate::os::with_user_timeout(settings, timeout)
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

    #[test]
    fn b19_every_part_is_read() {
        let config =
            Config::from_url("redis://us%40er:p%40ss%3Aw%2Frd%23%25%26%3D%2B%20%C3%A9@h:7/3")
                .unwrap();
        assert_eq!(config.username.as_deref(), Some("us@er"));
        assert_eq!(
            config.password.as_ref().and_then(Password::as_fixed),
            Some("p@ss:w/rd#%&=+ é")
        );
        assert_eq!(config.to_string(), "redis://h:7/3");
        let config =
            Config::from_url("redis://h?prefix=app%3A&resp=3&replicas=prefer%3A2").unwrap();
        assert_eq!(config.replicas, Replicas::Prefer(2));
        assert_eq!(config.prefix.as_str(), "app:");
        assert_eq!(config.protocol, Protocol::Resp3);
    }

    #[test]
    fn b19_a_user_without_a_password_is_not_the_default_user() {
        let config = Config::from_url("redis://alice@h").unwrap();
        let failure = config.connection(ProtocolVersion::RESP3).unwrap_err();
        assert_eq!(failure.kind(), ErrorKind::Invalid);
        let config = config.with_password("secret");
        assert!(config.connection(ProtocolVersion::RESP3).is_ok());
    }
}
