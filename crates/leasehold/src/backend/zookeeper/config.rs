//! Where the servers are and how to talk to them.

use std::{fmt, time::Duration};

use super::keys::{Layout, Tree};
use crate::backend::{
    Failure,
    common::{
        connection::tls::Tls,
        login::password::Password,
        settings::{
            prefix,
            setters::{config, setters},
            url::{Url, decoded, malformed, show},
        },
    },
};

config! {
    /// Where the servers of a ZooKeeper are and how to talk to them.
    ///
    /// Made from a URL by [`Config::from_url`]. Never prints the password.
    required {
        /// `host:port,host:port`, as the client library reads it.
        servers: String,
    }
    optional {
        chroot: String = String::new(),
        prefix: String = Self::PREFIX.into(),
        /// Of the digest scheme.
        username: Option<String> = None,
        tls: bool = false,
        certificates: Tls = Tls::default(),
        creator_only: bool = false,
        layout: Layout = Layout::Mutex,
        session_timeout: Duration = Self::SESSION_TIMEOUT,
        /// None: as the servers say.
        sync_window: Option<Duration> = None,
    }
}

impl Config {
    /// The default of [`Config::with_prefix`]: `/locks`.
    pub const PREFIX: &'static str = prefix::ZOOKEEPER;
    /// The default of [`Config::with_session_timeout`]: 40 s, the most that a server allows unless
    /// it is told otherwise.
    pub const SESSION_TIMEOUT: Duration = Duration::from_secs(40);
    /// The sync window of an ensemble whose settings are ZooKeeper's own: ticks of 2 s, a
    /// `syncLimit` of 5.
    pub const SYNC_WINDOW: Duration = Duration::from_secs(22);

    /// The configuration that a URL describes:
    /// `zookeeper://[user:password@]HOST[:PORT][,...][/CHROOT]`, or `zookeepers://` for TLS.
    ///
    /// User, password and path are percent-decoded. Options behind a `?`: `prefix`,
    /// `session_timeout` and `sync_window` (such as `30s` or `500ms`), `acl` (`open` or `creator`),
    /// `layout` (`mutex` or `read-write`), and for TLS the PEM files `ca`, `cert` and `key`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) says which part is wrong, never what it
    /// holds.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "zookeeper zookeepers", |url| {
            let mut config = Self::new(url.addresses(2181)?.join(","));
            let (username, password) = url.login()?;
            if username
                .as_ref()
                .map_or(password.is_some(), |it| it.contains(':'))
            {
                return Err(invalid_login());
            }
            (config.username, config.password) = (username, password.map(Password::fixed));
            config.tls = url.parts.scheme == "zookeepers";
            config.certificates = Tls::from_url(url)?;
            let chroot = decoded(url.parts.nodes[0].path)?;
            config.chroot = chroot.trim_end_matches('/').into();
            config.tree()?;
            let timeout = url.span("session_timeout", 100)?;
            config.session_timeout = timeout.unwrap_or(Self::SESSION_TIMEOUT);
            config.sync_window = url.span("sync_window", 0)?;
            let acl = url.choice("acl", &[("open", false), ("creator", true)])?;
            config.creator_only = acl.unwrap_or(false);
            let layouts = [("mutex", Layout::Mutex), ("read-write", Layout::ReadWrite)];
            config.layout = url.choice("layout", &layouts)?.unwrap_or(Layout::Mutex);
            config.with_common(url)
        })
    }

    /// The node under which the names are, within the URL's chroot; by default `/locks`. May be
    /// empty.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid): a part that is no name of a node.
    pub fn with_prefix(mut self, prefix: &str) -> Result<Self, Failure> {
        Tree::new(prefix).map_err(Failure::invalid)?;
        self.prefix = prefix.into();
        Ok(self)
    }

    /// How long a session is to live without a heartbeat; the servers may allow less or more.
    /// By default 40 s. A holder that died blocks the others for so long.
    #[must_use]
    pub const fn with_session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = timeout;
        self
    }

    /// For how long a server that is cut off from the others may go on answering:
    /// `(2 syncLimit + 1) tickTime`. By default none for a single server that is the only
    /// one named, and [`Config::SYNC_WINDOW`] for several.
    #[must_use]
    pub const fn with_sync_window(mut self, window: Duration) -> Self {
        self.sync_window = Some(window);
        self
    }

    /// The digest login, in place of the URL's.
    #[must_use]
    pub fn with_login(self, user: &str, password: &str) -> Self {
        self.with_username(user).with_password(password)
    }

    setters!(login);

    /// Whether only those who log in as this client does may see and touch its nodes.
    #[must_use]
    pub const fn with_creator_only(mut self, only: bool) -> Self {
        self.creator_only = only;
        self
    }

    /// The nodes of the names.
    pub(super) fn tree(&self) -> Result<Tree, Failure> {
        Tree::new(&format!("{}/{}", self.chroot, self.prefix)).map_err(Failure::invalid)
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.username.is_some() != self.password.is_some() {
            return Err(invalid_login());
        }
        if !self.tls && self.certificates.is_set() {
            let message = "the options ca, cert and key are for TLS: zookeepers://";
            return Err(Failure::invalid(message));
        }
        if self.tls && !cfg!(feature = "zookeeper-tls") {
            let message = "this program was built without TLS for ZooKeeper (zookeepers://), which \
                           needs the Cargo feature \"zookeeper-tls\"";
            return Err(Failure::invalid(message)
                .with_hint("build the crate leasehold with the feature \"zookeeper-tls\""));
        }
        if self.creator_only && self.username.is_none() && self.certificates.cert.is_none() {
            return Err(Failure::invalid(
                "acl=creator needs a login or a client certificate: without one, nodes have no creator",
            )
            .with_hint("zookeeper://user:password@host/?acl=creator"));
        }
        Ok(())
    }
}

fn invalid_login() -> Failure {
    malformed("has an invalid login", "USER:PASSWORD@HOST")
}

/// The servers' addresses without user and password.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "zookeepers" } else { "zookeeper" };
        show(f, scheme, &format!("{}{}", self.servers, self.chroot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(config: &Config) -> Option<(&str, &str)> {
        let password = config.password.as_ref().and_then(Password::as_fixed);
        config.username.as_deref().zip(password)
    }

    #[test]
    fn every_part_is_read() {
        let config = Config::from_url(
            "zookeeper://al:p%40%3Ass@a,b:2182,[::1]:3/x/y?prefix=l&session_timeout=30s\
             &sync_window=500ms&acl=creator&layout=read-write",
        )
        .unwrap();
        assert_eq!(config.servers, "a:2181,b:2182,[::1]:3");
        assert_eq!(config.tree().unwrap().node("n"), "/x/y/l/n");
        assert_eq!(login(&config), Some(("al", "p@:ss")));
        assert!(config.creator_only && config.layout == Layout::ReadWrite);
        assert_eq!(config.session_timeout, Duration::from_secs(30));
        assert_eq!(config.sync_window, Some(Duration::from_millis(500)));
        assert!(!format!("{config:?} {config}").contains("p@"), "{config:?}");
        let plain = Config::from_url("zookeeper://h").unwrap();
        assert_eq!(plain.tree().unwrap().node("n"), "/locks/n");
        assert_eq!(plain.to_string(), "zookeeper://h:2181");
    }

    #[test]
    fn what_is_set_is_checked_and_kept() {
        let config = Config::from_url("zookeeper://a?acl=creator").unwrap();
        assert!(config.check().is_err());
        let config = Config::new("host".into()).with_login("me", "secret");
        assert_eq!(login(&config), Some(("me", "secret")));
        let window = Duration::from_secs(7);
        let config = config.with_sync_window(window).with_creator_only(true);
        assert!(config.sync_window == Some(window) && config.creator_only);
        assert!(config.clone().with_prefix("a/../b").is_err());
        assert_eq!(config.with_prefix("/a").expect("a path").prefix, "/a");
    }
}
