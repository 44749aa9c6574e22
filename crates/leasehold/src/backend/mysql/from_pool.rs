//! The settings of an application's `sqlx` pool.

use std::{panic::AssertUnwindSafe, path::PathBuf, sync::Arc};

use sqlx::{
    ConnectOptions, MySqlPool,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};

use super::{
    Config,
    endpoint::{Endpoint, KeySource, configure},
};
use crate::backend::common::{
    connection::tls::Tls, settings::url::decoded, sql::ssl::Mode, warnings::TLS,
};

impl Config {
    /// The database of `pool`. The store has a few connections of its own with the pool's settings,
    /// so that locks are renewed also while the pool is exhausted.
    ///
    /// It keeps a handle to the pool and reads the settings for each new connection, so it follows
    /// `set_connect_options`. The pool's `after_connect` hook does not run. The pool's CA file
    /// is the store's only trust root.
    #[must_use]
    pub fn from_pool(pool: &MySqlPool) -> Self {
        let mut config = Self::new(Endpoint::from_pool(&pool.connect_options(), Tls::default()));
        let pool = AssertUnwindSafe(pool.clone());
        config.pool = Some(Arc::new(move |tls| {
            Endpoint::from_pool(&pool.connect_options(), tls)
        }));
        if config.endpoint.mode == Mode::VerifyCa && config.endpoint.tls.ca.is_none() {
            let seen = "this pool's VERIFY_CA accepts any publicly trusted certificate";
            config.warnings.push(TLS.risk(seen));
        }
        config
    }
}

impl Endpoint {
    /// `tls` has the files that were last valid.
    pub(super) fn from_pool(options: &MySqlConnectOptions, tls: Tls) -> Self {
        let mode = match options.get_ssl_mode() {
            MySqlSslMode::Disabled => Mode::Disable,
            MySqlSslMode::Preferred => Mode::Prefer,
            MySqlSslMode::Required => Mode::Require,
            MySqlSslMode::VerifyCa => Mode::VerifyCa,
            MySqlSslMode::VerifyIdentity => Mode::VerifyFull,
        };
        // `to_url_lossy` panics on unusual hosts and users. Setting the mode detaches the copy from
        // the pool's TLS cache, which could change its `Debug` output.
        let copy = options.clone().host("h").username("u");
        let copy = copy.ssl_mode(MySqlSslMode::Disabled);
        let url = copy.to_url_lossy();
        let paths = ["ssl-ca", "ssl-cert", "ssl-key"].map(|name| {
            let (_, value) = url.query_pairs().find(|it| it.0 == name)?;
            // Without the prefix it is the PEM text itself.
            Some(PathBuf::from(value.trim_start_matches("file: ")))
        });
        let (host, shown) = (options.get_host(), format!("{copy:?}"));
        let marked = format!("{:?}", copy.clone().tls_sni_servername(MARKER));
        let has_cleartext = shown != format!("{:?}", copy.enable_cleartext_plugin(false));
        let password = url.password().and_then(|it| decoded(it).ok());
        let mode = mode.with_ca(paths[0].as_ref());
        let is_pinned = mode >= Mode::VerifyCa && paths[0].is_some();
        Self {
            host: host.into(),
            port: options.get_port(),
            socket: options.get_socket().cloned(),
            user: options.get_username().into(),
            password: password.unwrap_or_default(),
            database: options.get_database().unwrap_or_default().into(),
            mode,
            tls: configure(tls, mode, paths),
            server_name: server_name(&shown, &marked, host)
                .or((mode < Mode::VerifyFull).then_some(host))
                .map(Into::into),
            allows_cleartext: has_cleartext || is_pinned,
            public_key: KeySource::Unspecified,
        }
    }
}

const MARKER: &str = "marker.invalid";

/// A pool's TLS server name has no getter. `shown` is the `Debug` output of its options, and `marked`
/// the same with [`MARKER`] as that name. Returns `None` unless they differ exactly as expected.
fn server_name<'a>(shown: &'a str, marked: &str, host: &'a str) -> Option<&'a str> {
    let (before, after) = marked.split_once(&format!("{:?}", Some(MARKER)))?;
    match shown.strip_circumfix(before, after)? {
        "None" => Some(host),
        name => name.strip_circumfix("Some(\"", "\")"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_without_a_getter_are_those_of_the_pool() {
        let options = MySqlConnectOptions::new().host("::1").password("p@ %41");
        let read = |options: &MySqlConnectOptions| Endpoint::from_pool(options, Tls::default());
        assert_eq!(read(&options).password, "p@ %41");
        assert!(!read(&options).allows_cleartext);
        assert!(read(&options.clone().enable_cleartext_plugin(true)).allows_cleartext);
        assert_eq!(
            read(&options.clone().ssl_ca("/ca.pem")).mode,
            Mode::VerifyCa
        );

        let options = options.ssl_mode(MySqlSslMode::VerifyIdentity);
        assert_eq!(read(&options).server_name.as_deref(), Some("::1"));
        let named = read(
            &options
                .ssl_ca("/a b/ca.pem")
                .tls_sni_servername("db.internal"),
        );
        assert_eq!(named.tls.ca, Some("/a b/ca.pem".into()));
        assert_eq!(named.server_name.as_deref(), Some("db.internal"));
    }

    #[test]
    fn an_unknown_debug_format_yields_no_server_name() {
        for (format, expected) in [
            ("{ renamed: Some(\"$\") }", Some("db")),
            ("{ .. }", None),
            ("{ tls_sni_servername: Some(Name(\"$\")) }", None),
        ] {
            let [shown, marked] = ["db", MARKER].map(|it| format.replace('$', it));
            assert_eq!(server_name(&shown, &marked, "host"), expected, "{format}");
        }
    }
}
