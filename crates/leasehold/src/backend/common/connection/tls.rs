//! The TLS settings of all stores. Their files are read for each connection.

use std::{fmt, path::PathBuf};

#[cfg(feature = "kubernetes")]
pub(crate) use self::load::config_from_pem;
pub(crate) use self::refusal::{refusal, refusal_in};
#[cfg(feature = "tls")]
#[allow(unused_imports)] // each store uses its own subset
pub(crate) use self::{
    load::Pem,
    stream::{Alerting, handshake},
    verifier::signature_algorithm,
};
use crate::backend::{
    Failure,
    common::settings::url::{Url, malformed},
};

#[cfg(feature = "tls")]
mod load;
#[cfg(any(feature = "tls", feature = "bucket"))]
pub(crate) mod provider;
mod refusal;
#[cfg(feature = "tls")]
mod stream;
#[cfg(feature = "tls")]
mod verifier;

/// What is checked of the server's certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(dead_code)] // only the SQL stores offer the lower levels
pub(crate) enum Verify {
    /// Nothing: the connection is encrypted, and the server is not authenticated.
    None,
    /// That a trusted CA has signed it.
    Chain,
    /// That, and the host name.
    #[default]
    Full,
}

/// Whom to trust, and the client's certificate. PEM text can stand in for each path.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    /// The trust roots, in place of the system's.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    /// `None` if the key is in `cert`.
    pub(crate) key: Option<PathBuf>,
    pub(crate) verify: Verify,
    /// Whether the system's roots are trusted in addition to `ca`.
    pub(crate) system_roots: bool,
    /// Hosts that a certificate may name in place of the one that is dialed.
    pub(crate) aliases: Vec<String>,
    /// Saves a second hello with a server that accepts only this curve, as PostgreSQL before
    /// version 18 does by default.
    pub(crate) prefers_p256: bool,
    #[cfg(feature = "tls")]
    last: load::Cache,
}

impl Tls {
    /// Takes the options `ca`, `cert` and `key`, also as redis-py, libpq and curl spell them.
    pub(crate) fn from_url(url: &mut Url<'_>) -> Result<Self, Failure> {
        let mut path = |names| {
            // Absolute, for the program may change its working directory before it reconnects.
            let path = |it: &str| match it == "system" || it.contains("-----BEGIN") {
                true => Some(PathBuf::from(it)),
                false => std::path::absolute(it).ok(),
            };
            url.parsed(names, "the path of a PEM file", path)
        };
        let tls = Self {
            ca: path("ca ssl_ca_certs sslrootcert cacert")?.filter(|it| it.as_os_str() != "system"),
            cert: path("cert ssl_certfile sslcert")?,
            key: path("key ssl_keyfile sslkey")?,
            ..Self::default()
        };
        if tls.key.is_some() && tls.cert.is_none() {
            let form = "?cert=PATH&key=PATH";
            return Err(malformed("has a key but no client certificate", form));
        }
        Ok(tls)
    }

    /// Whether any file is named.
    pub(crate) const fn is_set(&self) -> bool {
        self.ca.is_some() || self.cert.is_some() || self.key.is_some()
    }
}

/// Shows no path: it may be a key itself.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("verify", &self.verify)
            .finish_non_exhaustive()
    }
}
