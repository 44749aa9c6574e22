//! The settings of an application's `sqlx` pool.

use std::{panic::AssertUnwindSafe, path::PathBuf, sync::Arc};

use sqlx::{
    ConnectOptions, PgPool,
    postgres::{PgConnectOptions, PgSslMode},
};

use super::{Config, Security, Server, environment};
use crate::backend::common::{login::files::Retained, settings::url::decoded, sql::ssl::Mode};

impl Config {
    /// The database of `pool`. The store opens one connection of its own with the pool's settings,
    /// so that locks are renewed also while the pool is exhausted.
    ///
    /// It keeps a handle to the pool and reads the settings for each new connection, so it follows
    /// `set_connect_options`. The pool's `after_connect` hook does not run. The schema is that of
    /// `LEASEHOLD_SCHEMA`, if it is set.
    #[must_use]
    pub fn from_pool(pool: &PgPool) -> Self {
        let mut config = Self::new(vec![Server::from_pool(&pool.connect_options())]);
        let pool = AssertUnwindSafe(pool.clone());
        config.pool = Some(Arc::new(move || Server::from_pool(&pool.connect_options())));
        // `Postgres::connect` validates it.
        if let Some(schema) = environment::schema() {
            (config.schema, config.is_schema_implied) = (schema, false);
        }
        config
    }
}

impl Server {
    /// A pool reads no default files, and does not bind channels.
    fn from_pool(options: &PgConnectOptions) -> Self {
        // Several settings have no getter, and `to_url_lossy` panics on unusual hosts and users.
        let url = options.clone().socket("/s").username("u").to_url_lossy();
        let option = |name| Some(url.query_pairs().find(|it| it.0 == name)?.1);
        // Without the prefix it is the PEM text itself.
        let file = |name| option(name).map(|it| PathBuf::from(it.trim_start_matches("file: ")));
        let files = ["sslrootcert", "sslcert", "sslkey"].map(file);
        let socket = options.get_socket().map(|it| {
            let absolute = std::path::absolute(it);
            absolute.as_ref().unwrap_or(it).display().to_string()
        });
        let mode = match options.get_ssl_mode() {
            PgSslMode::Disable => Mode::Disable,
            PgSslMode::Allow => Mode::Allow,
            PgSslMode::Prefer => Mode::Prefer,
            PgSslMode::Require => Mode::Require,
            PgSslMode::VerifyCa => Mode::VerifyCa,
            PgSslMode::VerifyFull => Mode::VerifyFull,
        };
        Self {
            host: socket.unwrap_or_else(|| options.get_host().into()),
            address: option("hostaddr").and_then(|it| it.parse().ok()),
            port: options.get_port(),
            user: options.get_username().into(),
            password: Some(decoded(url.password().unwrap_or("")).unwrap_or_default()),
            files: Retained::default(),
            database: options.get_database().map(Into::into),
            application_name: options.get_application_name().map(Into::into),
            options: options.get_options().map(Into::into),
            security: Security::new(mode, files),
        }
    }
}
