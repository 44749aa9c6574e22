//! Where the database is and how to talk to it.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sqlx::{PgPool, postgres::PgConnectOptions};

use crate::backend::{
    Failure,
    common::{
        address::{entries, host_and_port},
        files,
        setters::{config, setters},
        ssl,
        url::{Url, decoded, invalid_host, show},
    },
};

/// Options of libpq, Prisma and SQLAlchemy that change nothing here. Locks are always taken on the
/// primary.
const IGNORED: &str = "channel_binding= client_encoding connection_limit fallback_application_name \
    gssencmode=disable gssencmode=prefer keepalives keepalives_count keepalives_idle \
    keepalives_interval load_balance_hosts max_connection_lifetime max_idle_connection_lifetime \
    pgbouncer pool_timeout prepared_statement_cache_size socket_timeout sslcompression \
    ssl_min_protocol_version=tlsv1.2 sslnegotiation=postgres sslsni=1 statement-cache-capacity \
    statement_cache_size supa target_session_attrs tcp_user_timeout";

config! {
    /// Where a PostgreSQL database is and how to talk to it.
    ///
    /// Made from a URL by [`Config::from_url`], or from a pool by [`Config::from_pool`]. Never prints
    /// the password.
    required {
        /// Of several, one takes locks: the others are standbys, or away.
        servers: Vec<PgConnectOptions>,
    }
    optional {
        pool: Option<Arc<AssertUnwindSafe<PgPool>>> = None,
        schema: String = Self::SCHEMA.into(),
        prefix: String = String::new(),
        machine: Option<String> = None,
    }
}

impl Config {
    /// The default of [`Config::with_schema`]: `leasehold`.
    pub const SCHEMA: &'static str = "leasehold";

    /// The configuration that a URL describes:
    /// `postgres://[user[:password]@]HOST[:PORT][,HOST[:PORT]...]/DATABASE`.
    ///
    /// Of several hosts the first that is up and no standby has the locks: after a failover, the
    /// one that took over.
    ///
    /// What it leaves out is taken from the environment, as by `psql` (`PGPASSWORD`, `PGSSLMODE`,
    /// `~/.pgpass` ...). Options behind a `?`: `schema`, `prefix`, and those of the connection,
    /// such as `sslmode` and `sslrootcert`.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) says which part is wrong.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "postgres postgresql", |url| {
            files::check_variables("PGPASSFILE PGSSLCERT PGSSLKEY PGSSLROOTCERT")?;
            url.ignore(IGNORED);
            let schema = url.take("schema")?;
            let config = Self::new(servers(url)?).with_common(url)?;
            config.with_schema(schema.as_deref().unwrap_or(Self::SCHEMA))
        })
    }

    /// The database of `pool`. The store opens one connection of its own with the pool's settings,
    /// so that locks are renewed also while the pool is exhausted.
    ///
    /// It keeps a handle to the pool and reads the settings for each new connection, so it follows
    /// `set_connect_options`. The pool's `after_connect` hook does not run.
    #[must_use]
    pub fn from_pool(pool: &PgPool) -> Self {
        let mut config = Self::new(vec![
            (*pool.connect_options()).clone().extra_float_digits(None),
        ]);
        config.pool = Some(Arc::new(AssertUnwindSafe(pool.clone())));
        config
    }

    /// The current settings for one of the servers.
    pub(super) fn server(&self, index: usize) -> PgConnectOptions {
        let current = self.pool.as_ref().map(|pool| pool.connect_options());
        let options = current.as_deref().unwrap_or(&self.servers[index]);
        // Connection pools refuse settings that they do not know.
        options.clone().extra_float_digits(None)
    }

    /// The schema that has the table; by default `leasehold`. It is made if it is missing.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid): not 1 to 63 of `a-z`, `0-9` and `_`, beginning with
    /// a letter.
    pub fn with_schema(mut self, schema: &str) -> Result<Self, Failure> {
        let begins = schema.starts_with(|c: char| c.is_ascii_lowercase());
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        if !begins || !schema.chars().all(is_plain) || schema.len() > 63 {
            return Err(Failure::invalid(
                "the schema is not 1 to 63 of a-z, 0-9 and _, beginning with a letter",
            ));
        }
        self.schema = schema.into();
        Ok(self)
    }

    /// What the names begin with in the table; by default nothing.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid): it has a control character.
    pub fn with_prefix(mut self, prefix: &str) -> Result<Self, Failure> {
        if prefix.contains(char::is_control) {
            return Err(Failure::invalid("the prefix has a control character"));
        }
        self.prefix = prefix.into();
        Ok(self)
    }

    setters!(machine);
}

/// The settings for each host. They go through `sqlx`'s URL parser, which alone reads `.pgpass`.
fn servers(url: &mut Url<'_>) -> Result<Vec<PgConnectOptions>, Failure> {
    let pair = |name: &str, value: Option<&str>| match value {
        None | Some("") => String::new(),
        Some(value) => format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)),
    };
    let modes = [
        "disable",
        "allow",
        "prefer",
        "require",
        "verify-ca",
        "verify-full",
    ];
    let mut shared = ssl::query(url, modes)?;
    let (user, password) = url.login()?;
    shared += &(pair("user", user.as_deref()) + &pair("password", password.as_deref()));
    shared += &pair("dbname", url.take("dbname")?.as_deref());
    for name in ["application_name", "options"] {
        shared.extend(url.take_all(name).iter().map(|it| format!("&{name}={it}")));
    }
    let named = host_option(url)?;
    let addresses = url.take("hostaddr")?.unwrap_or_default();
    let ports = url.take("port")?.unwrap_or_default();
    let lists = [url.parts.nodes[0].hosts, &named, &addresses, &ports];
    let mut lists = lists.map(|list| entries(list).collect::<Vec<_>>());
    // As in libpq, an empty entry leaves that server at its default.
    let hosts = lists[0].len().max(lists[1].len());
    for (list, text) in [(2, &addresses), (3, &ports)] {
        if text.split(',').count() == hosts {
            lists[list] = text.split(',').map(str::trim).collect();
        }
    }
    let server = |index: usize| {
        // A list has one entry for all servers, or one for each.
        let entry = |list: usize| {
            lists[list]
                .get(if lists[list].len() == 1 { 0 } else { index })
                .copied()
        };
        let ((host, port), named, address) = (host_and_port(entry(0)?)?, entry(1)?, entry(2)?);
        let (named, own) = host_and_port(named)
            .filter(|_| !named.starts_with('/'))
            .unwrap_or((named, None));
        let host = decoded(host).ok()?;
        let is_odd = |c: char| c.is_whitespace() || "${}<>".contains(c);
        if !host.starts_with('/') && host.contains(is_odd) {
            return None;
        }
        // Without a host `sqlx` would prefer a local socket to `hostaddr`.
        let host = match host.is_empty() && std::env::var_os("PGHOST").is_none() {
            true => address,
            false => &host,
        };
        let port = own.or(port).map(|port| port.to_string());
        let query = [
            ("host", Some(host)),
            ("host", Some(named)),
            ("hostaddr", Some(address)),
            ("port", port.as_deref()),
            ("port", Some(entry(3)?)),
        ];
        let query = query.map(|(name, value)| pair(name, value)).concat();
        let options: PgConnectOptions = format!("postgres:///{}?{shared}{query}", url.path())
            .parse()
            .ok()?;
        Some(options.extra_float_digits(None))
    };
    let count = lists.iter().map(Vec::len).max().unwrap_or(1);
    (0..count)
        .map(|index| server(index).ok_or_else(invalid_host))
        .collect()
}

/// The list in `host`. SQLAlchemy repeats `host=HOST:PORT`; otherwise the last one counts.
fn host_option(url: &mut Url<'_>) -> Result<String, Failure> {
    let mut named = url.take_all("host");
    let has_port =
        |it: String| !it.starts_with('/') && host_and_port(&it).is_some_and(|it| it.1.is_some());
    if !named.iter().any(|it| decoded(it).is_ok_and(has_port)) {
        named.drain(..named.len().saturating_sub(1));
    }
    decoded(&named.join(","))
}

/// The address, without user and password.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = |options: &PgConnectOptions| match options.get_socket() {
            Some(socket) => socket.display().to_string(),
            None => format!("{}:{}", options.get_host(), options.get_port()),
        };
        let hosts: Vec<String> = self.servers.iter().map(host).collect();
        let database = self.servers[0].get_database().unwrap_or("");
        show(f, "postgres", &format!("{}/{database}", hosts.join(",")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_read() {
        let url = "postgres://al:p%40%3Ass@h:6432/shop?schema=locks_2&sslmode=disable&prefix=a%2F";
        let config = Config::from_url(url).unwrap();
        assert_eq!(config.to_string(), "postgres://h:6432/shop");
        assert_eq!((&*config.schema, &*config.prefix), ("locks_2", "a/"));
        assert_eq!(config.servers[0].get_username(), "al");
        assert!(!format!("{config:?} {config}").contains("p@"), "{config:?}");
    }

    #[test]
    fn several_hosts_share_the_rest() {
        let config = Config::from_url("postgres://al:p%40,@a,b:6432/shop?schema=x").unwrap();
        assert_eq!(config.to_string(), "postgres://a:5432,b:6432/shop");
        assert!(config.servers.iter().all(|it| it.get_username() == "al"));
    }
}
