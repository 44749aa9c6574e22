//! Where the members are and how to talk to them.

use std::{fmt, time::Duration};

use super::keys::Prefix;
use crate::backend::{
    Failure,
    common::{
        connection::tls::Tls,
        login::password::Password,
        settings::{
            setters::{config, setters},
            url::{Url, check_login, malformed},
        },
    },
};

config! {
    /// Where the members of an etcd cluster are and how to talk to them.
    ///
    /// Made from a URL by [`Config::from_url`]; what a URL should not carry, the password above all,
    /// is set by the `with_` functions. Never prints the password.
    required {
        members: Vec<String>,
        tls: bool,
    }
    optional {
        username: Option<String> = None,
        certificates: Tls = Tls::default(),
        prefix: Prefix = Prefix::default(),
    }
}

impl Config {
    /// The default of [`Config::with_connect_timeout`]: 5 s.
    pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
    /// The default of [`Config::with_call_timeout`]: 5 s.
    pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

    /// The configuration that a URL describes.
    ///
    /// - `etcd://[user:password@]host[:port][,host[:port]...]`
    /// - `etcds://`: the same over TLS
    ///
    /// User and password are percent-decoded. Options behind a `?`: `prefix`, and for TLS the PEM
    /// files `ca`, `cert` and `key`. The servers' certificates are always verified, against the
    /// hosts as the URL has them.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) says which part is wrong, never what it holds.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "etcd etcds", |url| {
            if !url.path().is_empty() {
                return Err(malformed("has a path", "etcd://HOST?prefix=PREFIX"));
            }
            let mut config = Self::new(url.addresses(2379)?, url.parts.scheme == "etcds");
            let (username, password) = url.login()?;
            (config.username, config.password) = (username, password.map(Password::fixed));
            config.certificates = Tls::from_url(url)?;
            config.with_common(url)
        })
    }

    /// What every key begins with; by default `lock/`. May be empty.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid): a control character, more than 256 bytes.
    pub fn with_prefix(mut self, prefix: &str) -> Result<Self, Failure> {
        self.prefix = Prefix::new(prefix).map_err(Failure::invalid)?;
        Ok(self)
    }

    setters!(login);

    pub(crate) fn check(&self) -> Result<(), Failure> {
        if !self.tls && self.certificates.is_set() {
            let message = "the options ca, cert and key are for TLS: etcds://";
            return Err(Failure::invalid(message));
        }
        if self.tls && !cfg!(feature = "etcd-tls") {
            return Err(Failure::invalid(
                "this program was built without TLS for etcd (etcds://), which \
                 needs the Cargo feature \"etcd-tls\"",
            )
            .with_hint("build the crate leasehold with the feature \"etcd-tls\""));
        }
        check_login(self.username.as_ref(), self.password.as_ref())
    }

    /// The URL of a member, as etcd writes it.
    pub(super) fn origin(&self, member: &str) -> String {
        format!("{}://{member}/", if self.tls { "https" } else { "http" })
    }
}

/// The members' addresses without user and password.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "etcds" } else { "etcd" };
        write!(f, "{scheme}://{}", self.members.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn b19_every_part_is_read() {
        let config =
            Config::from_url("etcds://us%40er:p%40ss%3Aw%2Frd%2C@a:7,b,[::1]:9?prefix=x/&ca=/c")
                .unwrap();
        assert_eq!(config.username.as_deref(), Some("us@er"));
        let password = config.password.as_ref().and_then(Password::as_fixed);
        assert_eq!(password, Some("p@ss:w/rd,"));
        assert_eq!(config.to_string(), "etcds://a:7,b:2379,[::1]:9");
        assert_eq!(config.prefix, Prefix::new("x/").unwrap());
    }

    #[test]
    fn b19_a_user_without_a_password_is_refused_before_anything_is_sent() {
        let config = Config::from_url("etcd://alice@h").unwrap();
        assert_eq!(config.check().unwrap_err().kind(), ErrorKind::Invalid);
        let config = config.with_password("secret");
        assert!(config.check().is_ok());
        assert!(!format!("{config:?}").contains("secret"));
    }
}
