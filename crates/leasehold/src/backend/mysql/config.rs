//! Where the database is and how to talk to it.

use std::{
    fmt,
    panic::AssertUnwindSafe,
    path::{self, PathBuf},
    sync::Arc,
};

use sqlx::{
    ConnectOptions, MySqlPool,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};

use super::{connection, option_files};
use crate::backend::{
    Failure, Finding,
    common::{
        password::Password,
        setters::{config, setters},
        ssl::{self, Mode},
        tls::{Tls, Verify},
        url::{Url, invalid_host, malformed, show},
        warnings,
    },
};

/// Options that only tune Prisma, SQLAlchemy, Rails or Go's driver.
const IGNORED: &str = "autocommit binary_prefix charset collation connection_limit encoding loc \
    max_connection_lifetime max_idle_connection_lifetime parseTime pool pool_timeout read_timeout \
    reconnect socket_timeout statement-cache-capacity statement_cache_size timezone use_unicode \
    write_timeout";

config! {
    /// Where a MySQL or MariaDB database is and how to talk to it.
    ///
    /// Made from a URL by [`Config::from_url`], or from a pool by [`Config::from_pool`]. Never prints
    /// the password.
    required {
        options: MySqlConnectOptions,
    }
    optional {
        pool: Option<Arc<AssertUnwindSafe<MySqlPool>>> = None,
        /// From a URL; a pool has its own settings.
        tls: Tls = Tls::default(),
        /// About a TLS setting that is not applied.
        warning: Option<Finding> = None,
        requires_semi_sync: bool = false,
        prefix: String = String::new(),
        machine: Option<String> = None,
    }
}

impl Config {
    /// The configuration that a URL describes: `mysql://[user[:password]@]HOST[:PORT]/DATABASE`.
    ///
    /// Options behind a `?`: `prefix`, `semi_sync`, and those of the connection: `ssl-mode`,
    /// `ssl-ca`, `ssl-cert`, `ssl-key` and `socket`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) says which part is wrong.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "mysql mariadb", |url| {
            let form = "mysql://USER@HOST:PORT/DATABASE";
            let [address] = &url.addresses(3306)?[..] else {
                return Err(malformed("has several hosts", form));
            };
            // The name, which may stand for `::1` too, is `sqlx`'s default.
            let address = if url.parts.nodes[0].hosts.is_empty() {
                "localhost"
            } else {
                address
            };
            url.ignore(IGNORED);
            let options = format!("mysql://{address}/{}", url.path()).parse();
            let mut options: MySqlConnectOptions = options.map_err(|_| invalid_host())?;
            if options.get_database().is_none() {
                return Err(malformed("has no database", form));
            }
            let (user, password) = url.login()?;
            if let Some(user) = user {
                options = options.username(&user);
            }
            if let Some(socket) = url.take("socket unix_socket")? {
                options = options.socket(socket);
            }
            let mut config = Self::new(options.disable_statement_logging());
            config.password = password.filter(|it| !it.is_empty()).map(Password::fixed);
            let choices = [("prefer", false), ("require", true)];
            config.requires_semi_sync = url.choice("semi_sync", &choices)? == Some(true);
            config.with_tls(url)?.with_common(url)
        })
    }

    /// The database of `pool`. The store has a few connections of its own with the pool's settings,
    /// so that locks are renewed also while the pool is exhausted.
    ///
    /// It keeps a handle to the pool and reads the settings for each new connection, so it follows
    /// `set_connect_options`. The pool's `after_connect` hook does not run. With the feature
    /// `mysql-tls`, the pool's CA file is the store's only trust root.
    #[must_use]
    pub fn from_pool(pool: &MySqlPool) -> Self {
        let mut config = Self::new((*pool.connect_options()).clone());
        config.pool = Some(Arc::new(AssertUnwindSafe(pool.clone())));
        let checks_chain_only = matches!(config.options.get_ssl_mode(), MySqlSslMode::VerifyCa);
        if checks_chain_only && !connection::pins_ca(&config) {
            let seen = "this pool's VERIFY_CA accepts any publicly trusted certificate";
            config.warning = Some(warnings::TLS.risk(seen));
        }
        config
    }

    setters!(prefix machine password);

    /// Counts a write only if a semi-synchronous replica has acknowledged it. By default the server
    /// decides: after `rpl_semi_sync_master_timeout` it goes on without one.
    #[must_use]
    pub const fn with_semi_sync_required(mut self, is_required: bool) -> Self {
        self.requires_semi_sync = is_required;
        self
    }

    /// Takes the TLS options. As in the `mysql` client, a CA file without a mode means `VERIFY_CA`.
    fn with_tls(mut self, url: &mut Url<'_>) -> Result<Self, Failure> {
        let ssl = ssl::options(url)?;
        let verifies = ssl.ca.is_some() && !ssl.is_lenient;
        let mode = ssl.mode_or(if verifies {
            Mode::VerifyCa
        } else {
            Mode::Prefer
        });
        if mode < Mode::VerifyCa && ssl.ca.is_some() {
            self.warning = Some(warnings::TLS.risk("the CA file is not used in this SSL mode"));
        } else if mode < Mode::VerifyCa && mode != Mode::Disable {
            self.warning = option_files::ignored(mode);
        }
        let (mode, verify) = match mode {
            Mode::Disable => (MySqlSslMode::Disabled, Verify::None),
            Mode::Allow | Mode::Prefer => (MySqlSslMode::Preferred, Verify::None),
            Mode::Require => (MySqlSslMode::Required, Verify::None),
            Mode::VerifyCa => (MySqlSslMode::VerifyCa, Verify::Chain),
            Mode::VerifyFull => (MySqlSslMode::VerifyIdentity, Verify::Full),
        };
        self.options = self.options.ssl_mode(mode);
        // The files are read again later, perhaps in another working directory.
        let absolute = |path: PathBuf| path::absolute(&path).unwrap_or(path);
        [self.tls.ca, self.tls.cert, self.tls.key] =
            [ssl.ca, ssl.cert, ssl.key].map(|it| it.map(absolute));
        self.tls.verify = verify;
        Ok(self)
    }
}

/// The address, without user and password.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = (self.options.get_host(), self.options.get_port());
        let database = self.options.get_database().unwrap_or("");
        show(f, "mysql", &format!("{host}:{port}/{database}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_read() {
        let url = "mysql://al:p%40@h:3307/shop?prefix=a%2F&ssl-mode=disabled";
        let config = Config::from_url(url).unwrap();
        assert_eq!(config.to_string(), "mysql://h:3307/shop");
        assert_eq!(config.prefix, "a/");
        assert!(!format!("{config:?} {config}").contains("p@"), "{config:?}");
    }

    #[test]
    fn a_ca_file_alone_verifies_and_stays_the_same_file() {
        let config = Config::from_url("mysql://h/shop?ssl-ca=Cargo.toml").unwrap();
        assert_eq!(config.tls.verify, Verify::Chain);
        assert!(config.tls.ca.unwrap().is_absolute());
    }
}
