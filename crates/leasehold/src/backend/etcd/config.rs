//! Where the members are and how to talk to them.

use std::{fmt, path::PathBuf, time::Duration};

use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

use super::{keys::Prefix, tls, wire::LoginRequest};
use crate::backend::{
    Failure,
    common::{
        net,
        password::Password,
        setters::{config, setters},
        url::{Url, check_login, malformed},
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
        /// Certificates to trust in place of the system's.
        authorities: Option<PathBuf> = None,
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
    /// User and password are percent-decoded. Options behind a `?`: `prefix`, and `ca`, a file of
    /// the certificates (PEM) to trust over TLS in place of the system's. The servers' certificates
    /// are always verified, against the hosts as the URL has them.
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
            let path = |it: &str| (!it.is_empty()).then(|| it.into());
            config.authorities = url.parsed("ca", "the path of a PEM file", path)?;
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

    pub(super) fn login(&self) -> Option<LoginRequest> {
        Some(LoginRequest {
            name: self.username.clone()?,
            password: self.password.as_ref()?.as_fixed()?.into(),
        })
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        if !self.tls && self.authorities.is_some() {
            return Err(Failure::invalid("the option ca is for TLS: etcds://"));
        }
        check_login(self.username.as_ref(), self.password.as_ref())
    }

    /// The same in the terms of the client library.
    pub(super) fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        self.check()?;
        let scheme = if self.tls { "https" } else { "http" };
        let endpoint = |member: &String| {
            let endpoint = Endpoint::from_shared(format!("{scheme}://{member}"))
                .map_err(|_| Failure::invalid("the URL has an invalid host"))?
                .connect_timeout(self.connect_timeout)
                // Servers end connections that are asked for signs of life more often.
                .http2_keep_alive_interval(Duration::from_secs(10))
                .keep_alive_timeout(self.call_timeout.max(Duration::from_secs(1)));
            if self.tls {
                tls::secured(endpoint, self.authorities.as_deref())
            } else {
                Ok(endpoint)
            }
        };
        self.members.iter().map(endpoint).collect()
    }
}

/// A channel that connects on first use.
pub(super) fn channel(endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(|uri: http::Uri| async move {
        let (host, port) = (uri.host().unwrap_or(""), uri.port_u16().unwrap_or(2379));
        let stream = net::race(host, port, TcpStream::connect).await?;
        stream.set_nodelay(true).map(|()| TokioIo::new(stream))
    }))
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
        assert_eq!(config.login().unwrap().password, "p@ss:w/rd,");
        assert_eq!(config.to_string(), "etcds://a:7,b:2379,[::1]:9");
        assert_eq!(config.prefix, Prefix::new("x/").unwrap());
    }

    #[test]
    fn b19_a_user_without_a_password_is_refused_before_anything_is_sent() {
        let config = Config::from_url("etcd://alice@h").unwrap();
        assert_eq!(config.endpoints().unwrap_err().kind(), ErrorKind::Invalid);
        let config = config.with_password("secret");
        assert!(config.endpoints().is_ok());
        assert!(!format!("{config:?}").contains("secret"));
    }
}
