//! Where the database is and how to talk to it.

use std::{fmt, panic::RefUnwindSafe, sync::Arc, time::Duration};

use leasehold_core::register::GracePeriod;

use super::{endpoint::Endpoint, jdbc, logins::Logins};
use crate::backend::{
    Failure, Finding,
    common::{
        connection::tls::Tls,
        login::password,
        settings::{
            setters::{config, setters},
            url::{Url, show},
        },
        sql::user::LoginUser,
        warnings::TLS,
    },
};

/// Options that only tune Prisma, SQLAlchemy, Rails or Go's driver.
const IGNORED: &str = "autocommit binary_prefix charset collation connection_limit encoding loc \
    max_connection_lifetime max_idle_connection_lifetime parseTime pool pool_timeout read_timeout \
    reconnect socket_timeout statement-cache-capacity statement_cache_size timezone use_unicode \
    write_timeout";

/// Reads the current settings of an application's pool, given the TLS files that were last valid.
type PoolSettings = Arc<dyn Fn(Tls) -> Endpoint + RefUnwindSafe + Send + Sync>;

config! {
    /// Where a MySQL or MariaDB database is and how to talk to it.
    ///
    /// Made from a URL by [`Config::from_url`], or from a pool by `Config::from_pool`. Never prints
    /// the password.
    required {
        endpoint: Endpoint,
    }
    optional {
        pool: Option<PoolSettings> = None,
        /// About settings that are not applied.
        warnings: Vec<Finding> = Vec::new(),
        logins: Arc<Logins> = Arc::default(),
        requires_semi_sync: bool = false,
        grace: Duration = GracePeriod::LENGTH,
        prefix: String = String::new(),
        machine: Option<String> = None,
    }
}

impl Config {
    /// The configuration that a URL describes: `mysql://[user[:password]@]HOST[:PORT]/DATABASE`.
    ///
    /// Options behind a `?`: `prefix`, `grace`, `semi_sync`, and those of the connection:
    /// `ssl-mode`, `ssl-ca`, `ssl-cert`, `ssl-key`, `server-public-key-path`, `get-server-public-key`,
    /// `enable-cleartext-plugin` and `socket`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) says which part is wrong.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "mysql mariadb", |url| {
            url.ignore(IGNORED);
            let mut config = Self::new(jdbc::endpoint(url)?);
            if config.endpoint.may_expose_password() {
                let seen = "the password may be sent in clear to another host";
                config.warnings.push(TLS.risk(seen));
            }
            let choices = [("prefer", false), ("require", true)];
            config.requires_semi_sync = url.choice("semi_sync", &choices)? == Some(true);
            config.grace = url.grace()?.unwrap_or(config.grace);
            config.with_common(url)
        })
    }

    setters!(prefix machine password);

    /// Counts a write only if a semi-synchronous replica has acknowledged it. By default the server
    /// decides: after `rpl_semi_sync_master_timeout` it goes on without one.
    #[must_use]
    pub const fn with_semi_sync_required(mut self, is_required: bool) -> Self {
        self.requires_semi_sync = is_required;
        self
    }

    /// The pool's settings and the password as they are now.
    pub(super) async fn current_endpoint(&self) -> Result<(Endpoint, LoginUser), Failure> {
        let (source, timeout) = (self.password.as_ref(), self.connect_timeout);
        let credentials = password::current_credentials(source, timeout, &self.activity).await?;
        let (mut endpoint, mut is_from_source) = (self.configured_endpoint(), false);
        if let Some(it) = credentials {
            is_from_source = it.user.is_some();
            endpoint.user = it.user.unwrap_or(endpoint.user);
            endpoint.password = it.password;
        }
        let name = endpoint.user.clone();
        Ok((
            endpoint,
            LoginUser {
                name,
                is_from_source,
            },
        ))
    }

    /// Whether a new connection would log in as another `user`.
    pub(super) async fn has_rotated(&self, user: &LoginUser) -> bool {
        let (configured, source) = (self.configured_endpoint().user, self.password.as_ref());
        user.is_rotated(configured, source, self.connect_timeout, &self.activity)
            .await
    }

    fn configured_endpoint(&self) -> Endpoint {
        match &self.pool {
            Some(settings) => settings(self.endpoint.tls.clone()),
            None => self.endpoint.clone(),
        }
    }
}

/// The address, without user and password.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Endpoint {
            host,
            port,
            database,
            ..
        } = &self.endpoint;
        show(f, "mysql", &format!("{host}:{port}/{database}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::common::connection::tls::Verify;

    #[test]
    fn every_part_is_read() {
        let url = "mysql://al:p%40@h:3307/shop?prefix=a%2F&ssl-mode=disabled";
        let config = Config::from_url(url).unwrap();
        assert_eq!(config.to_string(), "mysql://h:3307/shop");
        assert_eq!(config.prefix, "a/");
        assert!(!format!("{config:?} {config}").contains("p@"), "{config:?}");
    }

    #[test]
    fn a_named_ca_file_is_verified_and_stays_the_same_file() {
        for (options, verify) in [
            ("ssl-ca=Cargo.toml", Verify::Chain),
            ("ssl-ca=Cargo.toml&ssl-mode=PREFERRED", Verify::Chain),
            ("ssl-ca=Cargo.toml&ssl_verify_cert=false", Verify::Chain),
            ("sslcert=Cargo.toml", Verify::Chain),
            ("ssl-ca=Cargo.toml&ssl-mode=DISABLED", Verify::None),
        ] {
            let config = Config::from_url(&format!("mysql://h/shop?{options}")).unwrap();
            assert_eq!(config.endpoint.tls.verify, verify, "{options}");
            assert!(config.endpoint.tls.ca.unwrap().is_absolute());
        }
    }
}
