//! Where the database is and how to talk to it.

use std::{fmt, panic::RefUnwindSafe, sync::Arc, time::Duration};

use leasehold_core::register::GracePeriod;

use super::connection::{Server, environment};
use crate::backend::{
    Failure,
    common::settings::{
        setters::{config, setters},
        url::{Url, show},
    },
};

/// Options of libpq, Prisma and SQLAlchemy that change nothing here. Locks are always taken on the
/// primary.
const IGNORED: &str = "channel_binding= client_encoding connection_limit fallback_application_name \
    gssencmode=disable gssencmode=prefer keepalives keepalives_count keepalives_idle \
    keepalives_interval load_balance_hosts max_connection_lifetime max_idle_connection_lifetime \
    min_protocol_version=3.0 pgbouncer pool_timeout prepared_statement_cache_size socket_timeout \
    sslcertmode=allow sslcompression ssl_max_protocol_version=tlsv1.3 \
    ssl_min_protocol_version=tlsv1.2 sslnegotiation=postgres sslsni=1 statement-cache-capacity \
    statement_cache_size supa target_session_attrs tcp_user_timeout";

/// The schema in Prisma's default URL.
pub(super) const PUBLIC: &str = "public";

/// Reads the current settings of an application's pool.
type PoolSettings = Arc<dyn Fn() -> Server + RefUnwindSafe + Send + Sync>;

config! {
    /// Where a PostgreSQL database is and how to talk to it.
    ///
    /// Made from a URL by [`Config::from_url`], or from a pool by `Config::from_pool`. Never prints
    /// the password.
    required {
        /// Of several, one takes locks: the others are standbys, or away.
        servers: Vec<Server>,
    }
    optional {
        pool: Option<PoolSettings> = None,
        schema: String = Self::SCHEMA.into(),
        /// Nobody has chosen the schema, so the lock table may be in the other default one.
        is_schema_implied: bool = true,
        grace: Duration = GracePeriod::LENGTH,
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
    /// Several hosts are dialed at once, and the writable one has the locks: after a failover, the
    /// one that took over.
    ///
    /// What it leaves out is taken from the environment, as by `psql` (`PGPASSWORD`, `PGSSLMODE`,
    /// `~/.pgpass` ...). Options behind a `?`: `prefix`, `grace`, and those of the connection, such as
    /// `sslmode` and `sslrootcert`. The schema is the first of the option `leasehold_schema`, the
    /// variable `LEASEHOLD_SCHEMA` and the option `schema`, which Prisma uses too. Without any, or
    /// with only Prisma's `schema=public`, it is `leasehold`, unless `public` has the table already.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) says which part is wrong.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "postgres postgresql", |url| {
            url.ignore(IGNORED);
            // Prisma's default is no choice, and a migration tool would drop the table there.
            let shared = url.take("schema")?.filter(|it| it != PUBLIC);
            let own = url.take("leasehold_schema")?.or_else(environment::schema);
            let has_timeout = url
                .options
                .iter()
                .any(|it| it.0.ends_with("connect_timeout"));
            let mut config = Self::new(Server::from_url(url)?).with_common(url)?;
            config.grace = url.grace()?.unwrap_or(config.grace);
            if !has_timeout
                && !url.parts.is_jdbc()
                && let Some(timeout) = environment::connect_timeout()
            {
                config.connect_timeout = timeout;
            }
            match own.or(shared) {
                Some(schema) => config.with_schema(&schema),
                None => Ok(config),
            }
        })
    }

    /// The other default schema, if nobody has chosen one. Clients with Prisma's URL and with the
    /// plain one must share their locks.
    pub(super) fn other_schema(&self) -> Option<&'static str> {
        let other = if self.schema == PUBLIC {
            Self::SCHEMA
        } else {
            PUBLIC
        };
        self.is_schema_implied.then_some(other)
    }

    /// The current settings for one of the servers.
    pub(super) fn server(&self, index: usize) -> Server {
        match &self.pool {
            Some(settings) => settings(),
            None => self.servers[index].clone(),
        }
    }

    /// The schema that has the table; by default `leasehold`. It is made if it is missing.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid): not 1 to 63 of `a-z`, `0-9` and `_`, beginning with
    /// a letter.
    pub fn with_schema(mut self, schema: &str) -> Result<Self, Failure> {
        check_schema(schema)?;
        (self.schema, self.is_schema_implied) = (schema.into(), false);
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

    setters!(machine password);
}

pub(super) fn check_schema(schema: &str) -> Result<(), Failure> {
    let begins = schema.starts_with(|c: char| c.is_ascii_lowercase());
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    if begins && schema.chars().all(is_plain) && schema.len() <= 63 {
        return Ok(());
    }
    Err(
        Failure::invalid("the schema is not 1 to 63 of a-z, 0-9 and _, beginning with a letter")
            .with_hint("choose another with LEASEHOLD_SCHEMA or ?leasehold_schema=NAME"),
    )
}

/// The address, without user and password.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts: Vec<String> = self.servers.iter().map(Server::to_string).collect();
        let database = self.servers[0].database.as_deref().unwrap_or("");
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
        assert_eq!(config.servers[0].user, "al");
        assert!(!format!("{config:?} {config}").contains("p@"), "{config:?}");
    }

    #[test]
    fn several_hosts_share_the_rest() {
        let config = Config::from_url("postgres://al:p%40,@a,b:6432/shop?schema=x").unwrap();
        assert_eq!(config.to_string(), "postgres://a:5432,b:6432/shop");
        assert!(config.servers.iter().all(|it| it.user == "al"));
    }
}
