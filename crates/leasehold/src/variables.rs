//! Refuses a client that would ignore the variables with which the CLI names its locks and tokens.

use crate::{
    backend::common::settings::{
        address::{Parts, options},
        prefix,
    },
    error::{Error, ErrorKind, Result},
};

const PREFIX: &str = "LEASEHOLD_PREFIX";
const TOKEN_BASE: &str = "LEASEHOLD_TOKEN_BASE";

/// The values of the variables, where they are set.
#[derive(Clone, Debug)]
pub(crate) struct Variables {
    pub(crate) prefix: Option<String>,
    pub(crate) token_base: Option<String>,
}

impl Variables {
    pub(crate) fn read(get: impl Fn(&str) -> Option<String>) -> Self {
        Self {
            prefix: get(PREFIX),
            token_base: get(TOKEN_BASE),
        }
    }

    /// Fails if a variable differs from what a client of `url` gets by default.
    pub(crate) fn check(&self, url: &str) -> Result<()> {
        let parts = Parts::of(url);
        let default = match parts.store() {
            "memory" => return Ok(()),
            "redis" | "rediss" | "valkey" | "valkeys" | "unix" | "redlock" | "redlocks" => {
                prefix::REDIS
            }
            "etcd" | "etcds" => prefix::ETCD,
            "zookeeper" | "zookeepers" => prefix::ZOOKEEPER,
            _ => "",
        };
        let has_own_prefix = options(parts.query).any(|(key, _)| key == "prefix");
        if !has_own_prefix && self.prefix.as_ref().is_some_and(|it| it != default) {
            return Err(ignored(PREFIX, "take other locks", "prefix"));
        }
        if (self.token_base.as_ref()).is_some_and(|it| !matches!(it.trim(), "" | "0")) {
            return Err(ignored(TOKEN_BASE, "get lower tokens", "token base"));
        }
        Ok(())
    }
}

fn ignored(variable: &str, effect: &str, setting: &str) -> Error {
    let reason = format!(
        "a client with its own URL ignores {variable}, and would {effect} than the CLI: connect \
         from the environment, or set the client's {setting}"
    );
    Error::new(ErrorKind::Invalid, reason)
}

#[cfg(test)]
mod tests {
    use crate::{Client, ClientBuilder};

    fn with(variable: &'static str, value: &'static str) -> ClientBuilder {
        Client::builder().variables(|name| (name == variable).then(|| value.into()))
    }

    #[tokio::test]
    async fn a_variable_that_would_be_ignored_is_refused() {
        for variable in [super::PREFIX, super::TOKEN_BASE] {
            for url in ["redis://host", "etcd://host", "postgres://host/db", "file:"] {
                let eager = with(variable, "7").connect(url).await.unwrap_err();
                let lazy = with(variable, "7").connect_lazy(url).unwrap_err();
                assert!(eager.to_string().contains(variable), "{url}: {eager}");
                assert!(lazy.to_string().contains(variable), "{url}: {lazy}");
            }
        }
    }

    #[cfg(all(feature = "redis", feature = "etcd", feature = "zookeeper"))]
    #[test]
    fn a_setting_of_its_own_or_a_variable_with_the_default_passes() {
        let prefix = |value| with(super::PREFIX, value);
        for (builder, url) in [
            (prefix("shop:").prefix(""), "redis://host"),
            (prefix("shop:"), "redis://host?prefix=other:"),
            (prefix("shop:"), "memory:"),
            (prefix("lock:"), "redis-sentinel://host/name"),
            (prefix("lock/"), "etcd://host"),
            (prefix("/locks"), "zookeeper://host"),
            (with(super::TOKEN_BASE, "7").token_base(0), "redis://host"),
            (with(super::TOKEN_BASE, "0"), "redis://host"),
        ] {
            builder.connect_lazy(url).expect(url);
        }
    }
}
