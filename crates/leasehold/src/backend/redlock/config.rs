//! Which nodes there are, and what is asked of them.

use std::{fmt, time::Duration};

use crate::{
    backend::{
        Failure,
        common::settings::{
            setters::{TIMEOUT, setters},
            url::{Url, malformed, unencoded},
        },
    },
    clock::Clock,
    random::Random,
};

/// What holds for all nodes together.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) max_ttl: Duration,
    pub(super) connect_timeout: Duration,
    pub(super) random: Random,
    pub(super) clock: Clock,
}

impl Settings {
    /// The default of [`Settings::with_max_ttl`]: a minute.
    pub const MAX_TTL: Duration = Duration::from_secs(60);

    /// The settings by default.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            max_ttl: Self::MAX_TTL,
            connect_timeout: TIMEOUT,
            random: Random::system(),
            clock: Clock::system(),
        }
    }

    /// The longest TTL that a lease may have: for that long a node that may have forgotten leases
    /// has no vote. By default a minute. Give all clients of these nodes the same: a lease that is
    /// longer than another client reckons with is not safe from that one when a node restarts.
    #[must_use]
    pub const fn with_max_ttl(mut self, max_ttl: Duration) -> Self {
        self.max_ttl = max_ttl;
        self
    }

    /// The clock of this process: for tests in virtual time.
    #[doc(hidden)]
    #[must_use]
    pub fn with_clock(mut self, clock: Clock) -> Self {
        self.clock = clock;
        self
    }

    setters!(connect_timeout random);
}

impl Default for Settings {
    fn default() -> Self {
        Self::new()
    }
}

/// What a URL says: the settings, and the URL of each node.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// What holds for all nodes together.
    pub settings: Settings,
    /// The URL of each node, for the kind of server that they are.
    pub nodes: Vec<String>,
}

/// Shows no node: their URLs may carry passwords.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("settings", &self.settings)
            .field("nodes", &self.nodes.len())
            .finish()
    }
}

impl Config {
    /// Reads `redlock://NODE,NODE,NODE[?OPTIONS]`, where each node is
    /// `[user[:password]@]host[:port][/database]`; also `redlocks://`, for TLS.
    ///
    /// The options are `max_ttl` (such as `60s` or `500ms`), and those of a `redis://` URL, which
    /// then hold for every node.
    ///
    /// # Errors
    ///
    /// [`Invalid`](crate::ErrorKind::Invalid) says which part is wrong, never what it holds.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "redlock redlocks", |url| {
            // Skipping the entry would give this client a smaller quorum than the others have.
            if url.parts.nodes.iter().any(|node| node.hosts.is_empty()) {
                let form = "every node: redlock://HOST:PORT,HOST:PORT,HOST:PORT";
                return Err(malformed("has an empty entry in its list of nodes", form));
            }
            if url.parts.is_ambiguous() {
                return Err(unencoded());
            }
            let mut settings = Settings::new();
            settings.max_ttl = url.span("max_ttl", 100)?.unwrap_or(Settings::MAX_TTL);
            let options = url
                .options
                .iter()
                .map(|(key, value)| format!("&{key}={value}"));
            let options = options.collect::<String>().replacen('&', "?", 1);
            settings.connect_timeout = url.connect_timeout()?.unwrap_or(TIMEOUT);
            url.options.clear();
            let scheme = url.parts.scheme.replace("redlock", "redis");
            let nodes = url.parts.nodes.iter();
            let nodes = nodes
                .map(|it| format!("{scheme}://{}{options}", it.text))
                .collect();
            Ok(Self { settings, nodes })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_and_options_are_told_apart() {
        let url = "redlock://a:1,u:p%2C@b:2/3,c?max_ttl=2m&prefix=x&db=4";
        let config = Config::from_url(url).unwrap();
        assert_eq!(
            config.nodes,
            [
                "redis://a:1?prefix=x&db=4",
                "redis://u:p%2C@b:2/3?prefix=x&db=4",
                "redis://c?prefix=x&db=4"
            ]
        );
        assert_eq!(config.settings.max_ttl, Duration::from_secs(120));
        assert!(!format!("{config:?}").contains("p%2C"));
        let plain = Config::from_url("redlocks://a").unwrap();
        assert_eq!(plain.nodes, ["rediss://a"]);
        assert_eq!(plain.settings.max_ttl, Settings::MAX_TTL);
    }
}
