//! Where the database is and how to talk to it.

use std::{fmt, net::SocketAddr, panic::AssertUnwindSafe, sync::Arc};

use sqlx::{ConnectOptions, MySqlConnection, MySqlPool, mysql::MySqlConnectOptions};

use crate::backend::{
    Failure,
    common::{
        net,
        setters::{config, setters},
        ssl,
        url::{Url, invalid_host, malformed, show},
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
        prefix: String = String::new(),
        machine: Option<String> = None,
    }
}

impl Config {
    /// The configuration that a URL describes: `mysql://[user[:password]@]HOST[:PORT]/DATABASE`.
    ///
    /// Options behind a `?`: `prefix`, and those of the connection: `ssl-mode`, `ssl-ca`,
    /// `ssl-cert`, `ssl-key` and `socket`.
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
            let modes = [
                "disabled",
                "preferred",
                "preferred",
                "required",
                "verify_ca",
                "verify_identity",
            ];
            let query = ssl::query(url, modes)?;
            let options = format!("mysql://{address}/{}?{query}", url.path()).parse();
            let mut options: MySqlConnectOptions = options.map_err(|_| invalid_host())?;
            if options.get_database().is_none() {
                return Err(malformed("has no database", form));
            }
            let (user, password) = url.login()?;
            if let Some(user) = user {
                options = options.username(&user);
            }
            if let Some(password) = password.filter(|it| !it.is_empty()) {
                options = options.password(&password);
            }
            if let Some(socket) = url.take("socket unix_socket")? {
                options = options.socket(socket);
            }
            Self::new(options).with_common(url)
        })
    }

    /// The database of `pool`. The store has a few connections of its own with the pool's settings,
    /// so that locks are renewed also while the pool is exhausted.
    ///
    /// It keeps a handle to the pool and reads the settings for each new connection, so it follows
    /// `set_connect_options`. The pool's `after_connect` hook does not run.
    #[must_use]
    pub fn from_pool(pool: &MySqlPool) -> Self {
        let mut config = Self::new((*pool.connect_options()).clone());
        config.pool = Some(Arc::new(AssertUnwindSafe(pool.clone())));
        config
    }

    setters!(prefix machine);

    /// Connects to the first address that answers. Whole handshakes are raced, because a bare probe
    /// would count towards the server's `max_connect_errors`.
    pub(super) async fn connect(&self) -> Result<MySqlConnection, sqlx::Error> {
        let current = self.pool.as_ref().map(|pool| pool.connect_options());
        let options = current.as_deref().unwrap_or(&self.options);
        if options.get_socket().is_some() {
            return options.connect().await;
        }
        let host = options.get_host().trim_matches(['[', ']']);
        let attempt = |address: SocketAddr| async move {
            let mut options = options.clone().host(&address.ip().to_string());
            // A pool may have a server name of its own, which has no getter.
            if !format!("{options:?}").contains("tls_sni_servername: Some") {
                options = options.tls_sni_servername(host);
            }
            match options.connect().await {
                Err(sqlx::Error::Io(error)) => Err(error),
                answer => Ok(answer),
            }
        };
        net::race(host, options.get_port(), attempt).await?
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
}
