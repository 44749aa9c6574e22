//! One connection, which runs statements as text.
//!
//! `sqlx` always trusts the system's roots in addition to a CA file, and takes no TLS settings of
//! ours. So a URL that asks for TLS, or a pool with a CA file, gets the small client in [`native`].
//! `mysql_async` is no alternative: it cannot verify a chain without the host name on current rustls.

use std::net::SocketAddr;

use sqlx::MySqlConnection;

use super::{config::Config, failure::Error, statement::ResultSet};

#[cfg(feature = "mysql-tls")]
mod login;
#[cfg(feature = "mysql-tls")]
mod native;
#[cfg(feature = "mysql-tls")]
mod packets;
#[cfg(feature = "mysql-tls")]
mod pinned;
mod with_sqlx;

#[derive(Debug)]
pub(super) enum Connection {
    Sqlx(MySqlConnection),
    #[cfg(feature = "mysql-tls")]
    Native(native::Native),
}

/// Where to log in, and how.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) config: &'a Config,
    pub(super) options: &'a sqlx::mysql::MySqlConnectOptions,
    /// `None` for the Unix socket of `options`.
    pub(super) address: Option<SocketAddr>,
    /// Overrides the password of `options`.
    pub(super) password: Option<&'a str>,
}

impl Connection {
    #[cfg(feature = "mysql-tls")]
    pub(super) async fn open(target: Target<'_>) -> Result<Self, Error> {
        use sqlx::mysql::MySqlSslMode::{Disabled, Preferred};

        let Target { config, .. } = target;
        let mode = target.options.get_ssl_mode();
        let sqlx =
            move || async move { Box::pin(with_sqlx::connect(target)).await.map(Self::Sqlx) };
        let pool = config.pool.as_ref();
        if let Some(pinned) =
            pool.and_then(|_| pinned::Pinned::of(target.options, config.tls.clone()))
        {
            let target = Target {
                options: &pinned.options,
                password: target.password.or(pinned.password.as_deref()),
                ..target
            };
            let native = Box::pin(native::Native::connect(target, &pinned.tls)).await?;
            return native.map(Self::Native).ok_or_else(Error::no_tls);
        }
        if pool.is_some() || matches!(mode, Disabled) {
            return sqlx().await;
        }
        let is_optional = matches!(mode, Preferred);
        if is_optional && config.tls.cert.is_none() {
            match sqlx().await {
                // It cannot parse X.509 v1, even where it verifies nothing.
                Err(error) if error.failure.message().contains("UnsupportedCertVersion") => {}
                connected => return connected,
            }
        }
        match native::Native::connect(target, &config.tls).await? {
            Some(native) => Ok(Self::Native(native)),
            None if is_optional => sqlx().await,
            None => Err(Error::no_tls()),
        }
    }

    /// The application may have enabled TLS in `sqlx`.
    #[cfg(not(feature = "mysql-tls"))]
    pub(super) async fn open(target: Target<'_>) -> Result<Self, Error> {
        use crate::backend::{Failure, common::tls::Verify};

        let tls = &target.config.tls;
        if tls.ca.is_some() && tls.verify != Verify::None {
            let failure = Failure::invalid("this build cannot verify TLS against a CA file");
            return Err(failure.with_hint("enable the feature mysql-tls").into());
        }
        with_sqlx::connect(target).await.map(Self::Sqlx)
    }

    /// Runs statements that are separated by `;`. The server stops at the first that fails.
    pub(super) async fn run(&mut self, script: String) -> Result<Vec<ResultSet>, Error> {
        let mut results = Vec::new();
        let ran = match self {
            Self::Sqlx(connection) => with_sqlx::run(connection, script, &mut results).await,
            #[cfg(feature = "mysql-tls")]
            Self::Native(connection) => connection.run(&script, &mut results).await,
        };
        let completed = results.len();
        ran.map_err(|error| Error { completed, ..error })?;
        Ok(results)
    }
}

/// Whether the pool of `config` gets its CA file as the only trust root.
#[cfg(feature = "mysql-tls")]
pub(super) fn pins_ca(config: &Config) -> bool {
    pinned::Pinned::of(&config.options, config.tls.clone()).is_some()
}

#[cfg(not(feature = "mysql-tls"))]
pub(super) const fn pins_ca(_: &Config) -> bool {
    false
}
