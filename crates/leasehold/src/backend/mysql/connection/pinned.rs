//! Takes over the settings of a pool that verifies its server against a CA file.

use std::path::PathBuf;

use sqlx::{
    ConnectOptions,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};

use crate::backend::common::{
    tls::{Tls, Verify},
    url::decoded,
};

/// What our own client needs in order to log in as the pool does.
pub(super) struct Pinned {
    pub(super) tls: Tls,
    /// With the name to verify as its host.
    pub(super) options: MySqlConnectOptions,
    pub(super) password: Option<String>,
}

impl Pinned {
    /// `None` unless `options` verify against a CA file. `tls` has the files that were last valid.
    pub(super) fn of(options: &MySqlConnectOptions, mut tls: Tls) -> Option<Self> {
        tls.verify = match options.get_ssl_mode() {
            MySqlSslMode::VerifyCa => Verify::Chain,
            MySqlSslMode::VerifyIdentity => Verify::Full,
            _ => return None,
        };
        // These settings have no getter, and `to_url_lossy` panics on unusual hosts and users.
        let url = options.clone().host("h").username("u").to_url_lossy();
        [tls.ca, tls.cert, tls.key] = ["ssl-ca", "ssl-cert", "ssl-key"].map(|name| {
            let (_, value) = url.query_pairs().find(|it| it.0 == name)?;
            // Without the prefix it is the PEM text itself.
            Some(PathBuf::from(value.trim_start_matches("file: ")))
        });
        tls.ca.as_ref()?;
        let shown = format!("{options:?}");
        let server_name = shown.split_once("tls_sni_servername: Some(\"");
        let server_name = server_name.and_then(|(_, rest)| rest.split('"').next());
        Some(Self {
            tls,
            options: options
                .clone()
                .host(server_name.unwrap_or(options.get_host())),
            password: url.password().and_then(|it| decoded(it).ok()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_password_and_server_name_are_those_of_the_pool() {
        let options = MySqlConnectOptions::new().host("::1").password("p@ %41");
        let options = options.ssl_mode(MySqlSslMode::VerifyIdentity);
        assert!(Pinned::of(&options, Tls::default()).is_none());
        let options = options
            .ssl_ca("/a b/ca.pem")
            .tls_sni_servername("db.internal");
        let pinned = Pinned::of(&options, Tls::default()).unwrap();
        assert_eq!(pinned.tls.ca, Some("/a b/ca.pem".into()));
        assert_eq!(pinned.options.get_host(), "db.internal");
        assert_eq!(pinned.password.as_deref(), Some("p@ %41"));
    }
}
